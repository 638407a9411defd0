package reflexer

import (
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/reflexes/senses"
)

// meshEvery is how often the state of the mesh is sampled. A change in gossip triggers an extra sample.
const meshEvery = time.Second

// meshSense is the sensor for this host's view of the mesh: which hosts are up, and whether there is a leader. It also
// supplies this host's name and labels.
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
	collector := meshFacts{self: s.self.Name, known: map[meshFactKey]reflexes.Value{}, peers: map[string]peerHistory{}}
	emit([]reflexes.Fact{
		{Var: reflexes.HostName, Target: reflexes.Host(), Value: reflexes.Text(s.self.Name), At: s.self.Uptime()},
		{Var: reflexes.HostLabels, Target: reflexes.Host(), Value: reflexes.Labels(s.labels), At: s.self.Uptime()},
	})
	tick := time.NewTicker(meshEvery)
	defer tick.Stop()
	for {
		changed := s.pool.Changed()
		if facts := collector.collect(s.pool.Members(), s.currentLeader(), s.self.Uptime()); len(facts) > 0 {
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

// leaderView is this host's view of the leader.
type leaderView struct {
	addr   string // empty: none is known
	self   bool
	silent time.Duration
}

// currentLeader returns this host's view of the leader. A host without a Raft server goes by the leader that last answered
// it.
func (s *meshSense) currentLeader() leaderView {
	if node := s.raft.Node(); node != nil {
		st := node.Status()
		return leaderView{addr: st.LeaderAddr, self: st.Leader, silent: st.LastContact}
	}
	addr, silent := s.router.Hint.Heard()
	return leaderView{addr: addr, silent: s.router.Contact.Overdue(silent)}
}

type meshFactKey struct {
	id   reflexes.VarID
	peer string
}

type peerHistory struct {
	status   gossip.Status
	failures int64
}

// meshFacts converts this host's view of the mesh into readings for the rule engine. It emits a value only when it has
// changed, except for the time since the last contact with the leader.
type meshFacts struct {
	self    string
	known   map[meshFactKey]reflexes.Value
	peers   map[string]peerHistory
	leader  string
	changes int64
	facts   []reflexes.Fact
	now     reflexes.Boot
}

func (f *meshFacts) collect(members []gossip.Member, leader leaderView, now reflexes.Boot) []reflexes.Fact {
	f.facts, f.now = f.facts[:0], now
	count := map[gossip.Status]int{}
	seen := map[string]bool{}
	for _, m := range members {
		count[m.Status]++
		seen[m.Name] = true
		if m.Name == f.self {
			continue
		}
		p := f.peers[m.Name]
		if m.Status == gossip.StatusFailed && p.status != m.Status && p.status != "" {
			p.failures++
		}
		p.status = m.Status
		f.peers[m.Name] = p
		f.addIfChanged(reflexes.PeerState, m.Name, reflexes.Text(string(m.Status)))
		f.addIfChanged(reflexes.PeerFailures, m.Name, reflexes.Int(p.failures))
	}

	for name := range f.peers {
		if !seen[name] {
			delete(f.peers, name)
			f.addIfChanged(reflexes.PeerState, name, reflexes.Value{})
		}
	}

	alive, failed := count[gossip.StatusAlive], count[gossip.StatusFailed]
	f.addIfChanged(reflexes.PeersAlive, "", reflexes.Int(int64(alive)))
	f.addIfChanged(reflexes.PeersFailed, "", reflexes.Int(int64(failed)))
	if alive+failed > 0 {
		f.addIfChanged(reflexes.PeersSick, "", reflexes.Float(float64(failed)/float64(alive+failed)))
	}
	f.addLeaderFacts(leader)
	return f.facts
}

func (f *meshFacts) addLeaderFacts(leader leaderView) {
	if leader.addr != "" && leader.addr != f.leader {
		if f.leader != "" {
			f.changes++
		}
		f.leader = leader.addr
	}
	f.addIfChanged(reflexes.LeaderKnown, "", reflexes.Bool(leader.addr != "" || leader.self))
	f.addIfChanged(reflexes.LeaderSelf, "", reflexes.Bool(leader.self))
	f.addIfChanged(reflexes.LeaderChanges, "", reflexes.Int(f.changes))
	silent := leader.silent
	if leader.self {
		silent = 0
	}
	f.facts = append(f.facts, reflexes.Fact{Var: reflexes.LeaderSilent, Target: reflexes.Host(), Value: reflexes.Float(min(silent, f.now).Seconds()), At: f.now})
}

// addIfChanged queues a reading of a variable, unless its value is the same as last time.
func (f *meshFacts) addIfChanged(id reflexes.VarID, peer string, v reflexes.Value) {
	key := meshFactKey{id, peer}
	if was, ok := f.known[key]; ok && was == v {
		return
	}
	f.known[key] = v
	t := reflexes.Host()
	if peer != "" {
		t = reflexes.Target{Scope: reflexes.ScopePeer, Name: peer}
	}
	f.facts = append(f.facts, reflexes.Fact{Var: id, Target: t, Value: v, At: f.now})
}
