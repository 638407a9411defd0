package reflexer

import (
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/reflexes/senses"
)

// meshEvery is how often the mesh is sampled, besides each change in gossip.
const meshEvery = time.Second

// meshSense emits this host's name and labels, and its view of the mesh: peers from gossip, and the
// leader from Raft or the leader hint.
type meshSense struct {
	self   *mesh.Self
	pool   *gossip.Pool
	raft   *mesh.RaftSlot
	router *mesh.Router
	labels map[string]string
}

// Name implements senses.Sense.
func (s *meshSense) Name() string { return "mesh" }

// Vars implements senses.Sense.
func (s *meshSense) Vars() []reflexes.VarID {
	return []reflexes.VarID{
		reflexes.HostName, reflexes.HostLabels,
		reflexes.PeersAlive, reflexes.PeersFailed, reflexes.PeersSick, reflexes.PeerState, reflexes.PeerFailures,
		reflexes.LeaderKnown, reflexes.LeaderSelf, reflexes.LeaderSilent, reflexes.LeaderChanges,
	}
}

// Run implements senses.Sense.
func (s *meshSense) Run(ctx context.Context, emit senses.Emit) error {
	look := meshFacts{self: s.self.Name, known: map[meshFact]reflexes.Value{}, peers: map[string]peerSeen{}}
	emit([]reflexes.Fact{
		{Var: reflexes.HostName, Target: reflexes.Host(), Value: reflexes.Text(s.self.Name), At: s.self.Uptime()},
		{Var: reflexes.HostLabels, Target: reflexes.Host(), Value: reflexes.Labels(s.labels), At: s.self.Uptime()},
	})
	tick := time.NewTicker(meshEvery)
	defer tick.Stop()
	for {
		changed := s.pool.Changed()
		if facts := look.at(s.pool.Members(), s.leaderSeen(), s.self.Uptime()); len(facts) > 0 {
			emit(facts)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-tick.C:
		}
	}
}

// leaderSeen is this host's view of the leader.
type leaderSeen struct {
	addr   string // empty: none is known
	self   bool
	silent time.Duration
}

// leaderSeen reads Raft, or the leader hint on a host without a Raft server.
func (s *meshSense) leaderSeen() leaderSeen {
	if node := s.raft.Node(); node != nil {
		st := node.Status()
		return leaderSeen{addr: st.LeaderAddr, self: st.Leader, silent: st.LastContact}
	}
	addr, silent := s.router.Hint.Heard()
	return leaderSeen{addr: addr, silent: s.router.Contact.Overdue(silent)}
}

type meshFact struct {
	id   reflexes.VarID
	peer string
}

type peerSeen struct {
	status   gossip.Status
	failures int64
}

// meshFacts turns this host's view of the mesh into facts: changed values, and ages.
type meshFacts struct {
	self    string
	known   map[meshFact]reflexes.Value
	peers   map[string]peerSeen
	leader  string
	changes int64
	facts   []reflexes.Fact
	now     reflexes.Boot
}

func (l *meshFacts) at(members []gossip.Member, leader leaderSeen, now reflexes.Boot) []reflexes.Fact {
	l.facts, l.now = l.facts[:0], now
	count := map[gossip.Status]int{}
	seen := map[string]bool{}
	for _, m := range members {
		count[m.Status]++
		seen[m.Name] = true
		if m.Name == l.self {
			continue
		}
		p := l.peers[m.Name]
		if m.Status == gossip.StatusFailed && p.status != m.Status && p.status != "" {
			p.failures++
		}
		p.status = m.Status
		l.peers[m.Name] = p
		l.add(reflexes.PeerState, m.Name, reflexes.Text(string(m.Status)))
		l.add(reflexes.PeerFailures, m.Name, reflexes.Int(p.failures))
	}
	for name := range l.peers {
		if !seen[name] {
			delete(l.peers, name)
			l.add(reflexes.PeerState, name, reflexes.Value{})
		}
	}
	alive, failed := count[gossip.StatusAlive], count[gossip.StatusFailed]
	l.add(reflexes.PeersAlive, "", reflexes.Int(int64(alive)))
	l.add(reflexes.PeersFailed, "", reflexes.Int(int64(failed)))
	if alive+failed > 0 {
		l.add(reflexes.PeersSick, "", reflexes.Float(float64(failed)/float64(alive+failed)))
	}
	l.atLeader(leader)
	return l.facts
}

func (l *meshFacts) atLeader(leader leaderSeen) {
	if leader.addr != "" && leader.addr != l.leader {
		if l.leader != "" {
			l.changes++
		}
		l.leader = leader.addr
	}
	l.add(reflexes.LeaderKnown, "", reflexes.Bool(leader.addr != "" || leader.self))
	l.add(reflexes.LeaderSelf, "", reflexes.Bool(leader.self))
	l.add(reflexes.LeaderChanges, "", reflexes.Int(l.changes))
	silent := leader.silent
	if leader.self {
		silent = 0
	}
	l.facts = append(l.facts, reflexes.Fact{Var: reflexes.LeaderSilent, Target: reflexes.Host(), Value: reflexes.Float(min(silent, l.now).Seconds()), At: l.now})
}

// add adds a fact if its value has changed.
func (l *meshFacts) add(id reflexes.VarID, peer string, v reflexes.Value) {
	key := meshFact{id, peer}
	if was, ok := l.known[key]; ok && was == v {
		return
	}
	l.known[key] = v
	t := reflexes.Host()
	if peer != "" {
		t = reflexes.Target{Scope: reflexes.ScopePeer, Name: peer}
	}
	l.facts = append(l.facts, reflexes.Fact{Var: id, Target: t, Value: v, At: l.now})
}
