package reflexer

import (
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/reflexes/senses"
)

// peerSense emits the vitals and round-trip times of other hosts. It runs only if a rule reads
// them, because a large mesh yields many facts.
type peerSense struct {
	self *mesh.Self
	pool *gossip.Pool
}

// Name implements senses.Sense.
func (s *peerSense) Name() string { return "peers" }

// Vars implements senses.Sense.
func (s *peerSense) Vars() []reflexes.VarID {
	return []reflexes.VarID{reflexes.PeerCPU, reflexes.PeerMemory, reflexes.PeerDisk, reflexes.PeerPressure, reflexes.PeerRTT}
}

// Run implements senses.Sense.
func (s *peerSense) Run(ctx context.Context, emit senses.Emit) error {
	tick := time.NewTicker(meshEvery)
	defer tick.Stop()
	emitted := map[string][2]reflexes.Boot{} // by host: the times of the vitals and round trip last emitted
	for {
		if facts := s.sample(emitted); len(facts) > 0 {
			emit(facts)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// sample returns the facts about other hosts that are newer than the times in emitted, and updates emitted.
func (s *peerSense) sample(emitted map[string][2]reflexes.Boot) (facts []reflexes.Fact) {
	now := s.self.Uptime()
	seen := map[string]bool{}
	for _, m := range s.pool.Members() {
		if m.Name == s.self.Name || m.Status != gossip.StatusAlive {
			continue
		}
		seen[m.Name] = true

		t, last := reflexes.Target{Scope: reflexes.ScopePeer, Name: m.Name}, emitted[m.Name]
		add := func(id reflexes.VarID, v float64, at reflexes.Boot) {
			value := reflexes.Value{} // stays unknown if the other host could not measure the value (v < 0)
			if v >= 0 {
				value = reflexes.Float(v)
			}
			facts = append(facts, reflexes.Fact{Var: id, Target: t, Value: value, At: at})
		}
		// The time of one sample jitters, because it is derived from an age. Samples within half a
		// second count as the same.
		if v, age, ok := s.pool.Vitals(m.Name); ok && now-age > last[0]+meshEvery/2 {
			last[0] = now - age
			add(reflexes.PeerCPU, v.CPU, last[0])
			add(reflexes.PeerMemory, v.Memory, last[0])
			add(reflexes.PeerDisk, v.Disk, last[0])
			add(reflexes.PeerPressure, v.Pressure, last[0])
		}
		if took, age, ok := s.pool.RTT(m.Name); ok && now-age > last[1]+meshEvery/2 {
			last[1] = now - age
			add(reflexes.PeerRTT, took.Seconds(), last[1])
		}
		emitted[m.Name] = last
	}

	for host := range emitted {
		if !seen[host] {
			delete(emitted, host)
			facts = append(facts, unknownPeerFacts(host, now, s.Vars())...)
		}
	}
	return facts
}

// unknownPeerFacts marks the variables of a host as unknown.
func unknownPeerFacts(host string, now reflexes.Boot, ids []reflexes.VarID) (facts []reflexes.Fact) {
	for _, id := range ids {
		facts = append(facts, reflexes.Fact{Var: id, Target: reflexes.Target{Scope: reflexes.ScopePeer, Name: host}, At: now})
	}
	return facts
}
