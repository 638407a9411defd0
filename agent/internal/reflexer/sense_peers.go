package reflexer

import (
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/reflexes/senses"
)

// peerMetricsSense is the sense for other hosts' resource usage and round-trip times, as known from gossip. It runs only if a rule
// needs it, because a large mesh yields many readings.
type peerMetricsSense struct {
	self *mesh.Self
	pool *gossip.Pool
}

// Name implements senses.Sense.
func (s *peerMetricsSense) Name() string { return "peers" }

// Vars implements senses.Sense.
func (s *peerMetricsSense) Vars() []reflexes.VarID {
	return []reflexes.VarID{reflexes.PeerCPU, reflexes.PeerMemory, reflexes.PeerDisk, reflexes.PeerPressure, reflexes.PeerRTT}
}

// Run implements senses.Sense.
func (s *peerMetricsSense) Run(ctx context.Context, emit senses.Emit) error {
	tick := time.NewTicker(meshEvery)
	defer tick.Stop()
	emitted := map[string][2]reflexes.Uptime{} // by host: the times of the vitals and round trip last emitted
	for {
		if facts := s.collectNewReadings(emitted); len(facts) > 0 {
			emit(facts)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// collectNewReadings returns the measurements of other hosts that have not been emitted yet. The map holds each host's last emitted
// timestamps, and is updated in place.
func (s *peerMetricsSense) collectNewReadings(lastEmittedAt map[string][2]reflexes.Uptime) (readings []reflexes.Reading) {
	now := s.self.Uptime()
	seen := map[string]bool{}
	for _, m := range s.pool.Members() {
		if m.Name == s.self.Name || m.Status != gossip.StatusAlive {
			continue
		}
		seen[m.Name] = true

		t, last := reflexes.Target{Scope: reflexes.ScopePeer, Name: m.Name}, lastEmittedAt[m.Name]
		add := func(id reflexes.VarID, v float64, at reflexes.Uptime) {
			value := reflexes.Value{} // stays unknown if the other host could not measure the value (v < 0)
			if v >= 0 {
				value = reflexes.Float(v)
			}
			readings = append(readings, reflexes.Reading{Var: id, Target: t, Value: value, At: at})
		}
		// Gossip gives only a sample's age, so the timestamp computed here varies slightly from call to call. Treat a sample
		// as new only if it is more than half a second later than the last one.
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
		lastEmittedAt[m.Name] = last
	}

	for host := range lastEmittedAt {
		if !seen[host] {
			delete(lastEmittedAt, host)
			readings = append(readings, emptyReadingsForPeer(host, now, s.Vars())...)
		}
	}
	return readings
}

// emptyReadingsForPeer returns an empty reading for each given variable. That makes the rule engine discard its values for a
// host that is gone.
func emptyReadingsForPeer(host string, now reflexes.Uptime, ids []reflexes.VarID) (readings []reflexes.Reading) {
	for _, id := range ids {
		readings = append(readings, reflexes.Reading{Var: id, Target: reflexes.Target{Scope: reflexes.ScopePeer, Name: host}, At: now})
	}
	return readings
}
