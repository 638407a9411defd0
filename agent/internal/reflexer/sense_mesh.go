package reflexer

import (
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/reflexes/senses"
)

// meshEvery is how often the state of the mesh is sampled. A change in gossip triggers an extra sample.
const meshEvery = time.Second

// meshStatusSense is the sense for this host's view of the mesh: which hosts are up, and whether there is a leader. It also
// supplies this host's name and labels.
type meshStatusSense struct {
	self   *mesh.Self
	pool   *gossip.Pool
	raft   *mesh.LocalRaftServer
	router *mesh.Router
	labels map[string]string
}

// Name implements senses.Sense.
func (s *meshStatusSense) Name() string { return "mesh" }

// Vars implements senses.Sense.
func (s *meshStatusSense) Vars() []reflexes.VarID {
	return []reflexes.VarID{
		reflexes.HostName, reflexes.HostLabels,
		reflexes.PeersAlive, reflexes.PeersFailed, reflexes.PeersSick, reflexes.PeerState, reflexes.PeerFailures,
		reflexes.LeaderKnown, reflexes.LeaderSelf, reflexes.LeaderSilent, reflexes.LeaderChanges,
	}
}

// Run implements senses.Sense.
func (s *meshStatusSense) Run(ctx context.Context, emit senses.Emit) error {
	collector := meshReadingCollector{self: s.self.Name, known: map[peerVariableKey]reflexes.Value{}, peers: map[string]peerHistory{}}
	emit([]reflexes.Reading{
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
func (s *meshStatusSense) currentLeader() leaderView {
	if node := s.raft.Node(); node != nil {
		st := node.Status()
		return leaderView{addr: st.LeaderAddr, self: st.Leader, silent: st.LastContact}
	}
	addr, silent := s.router.Hint.LastKnownLeader()
	return leaderView{addr: addr, silent: s.router.Contact.DiscountReportInterval(silent)}
}

type peerVariableKey struct {
	id   reflexes.VarID
	peer string
}

type peerHistory struct {
	status   gossip.Status
	failures int64
}

// meshReadingCollector converts this host's view of the mesh into readings for the rule engine. It emits a value only when it has
// changed, except for the time since the last contact with the leader.
type meshReadingCollector struct {
	self     string
	known    map[peerVariableKey]reflexes.Value
	peers    map[string]peerHistory
	leader   string
	changes  int64
	readings []reflexes.Reading
	now      reflexes.Uptime
}

func (c *meshReadingCollector) collect(members []gossip.Member, leader leaderView, now reflexes.Uptime) []reflexes.Reading {
	c.readings, c.now = c.readings[:0], now
	count := map[gossip.Status]int{}
	seen := map[string]bool{}
	for _, m := range members {
		count[m.Status]++
		seen[m.Name] = true
		if m.Name == c.self {
			continue
		}
		p := c.peers[m.Name]
		if m.Status == gossip.StatusFailed && p.status != m.Status && p.status != "" {
			p.failures++
		}
		p.status = m.Status
		c.peers[m.Name] = p
		c.addIfChanged(reflexes.PeerState, m.Name, reflexes.Text(string(m.Status)))
		c.addIfChanged(reflexes.PeerFailures, m.Name, reflexes.Int(p.failures))
	}

	for name := range c.peers {
		if !seen[name] {
			delete(c.peers, name)
			c.addIfChanged(reflexes.PeerState, name, reflexes.Value{})
		}
	}

	alive, failed := count[gossip.StatusAlive], count[gossip.StatusFailed]
	c.addIfChanged(reflexes.PeersAlive, "", reflexes.Int(int64(alive)))
	c.addIfChanged(reflexes.PeersFailed, "", reflexes.Int(int64(failed)))
	if alive+failed > 0 {
		c.addIfChanged(reflexes.PeersSick, "", reflexes.Float(float64(failed)/float64(alive+failed)))
	}
	c.addLeaderReadings(leader)
	return c.readings
}

func (c *meshReadingCollector) addLeaderReadings(leader leaderView) {
	if leader.addr != "" && leader.addr != c.leader {
		if c.leader != "" {
			c.changes++
		}
		c.leader = leader.addr
	}
	c.addIfChanged(reflexes.LeaderKnown, "", reflexes.Bool(leader.addr != "" || leader.self))
	c.addIfChanged(reflexes.LeaderSelf, "", reflexes.Bool(leader.self))
	c.addIfChanged(reflexes.LeaderChanges, "", reflexes.Int(c.changes))
	silent := leader.silent
	if leader.self {
		silent = 0
	}
	c.readings = append(c.readings, reflexes.Reading{
		Var: reflexes.LeaderSilent, Target: reflexes.Host(), Value: reflexes.Float(min(silent, c.now).Seconds()), At: c.now,
	})
}

// addIfChanged queues a reading of a variable, unless its value is the same as last time.
func (c *meshReadingCollector) addIfChanged(id reflexes.VarID, peer string, v reflexes.Value) {
	key := peerVariableKey{id, peer}
	if was, ok := c.known[key]; ok && was == v {
		return
	}
	c.known[key] = v
	t := reflexes.Host()
	if peer != "" {
		t = reflexes.Target{Scope: reflexes.ScopePeer, Name: peer}
	}
	c.readings = append(c.readings, reflexes.Reading{Var: id, Target: t, Value: v, At: c.now})
}
