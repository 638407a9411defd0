package leader

import (
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// ageTracker measures, on this host's clock, the durations that decisions wait for: how long
// each host has been healthy in this term, and the age of each rebalancing move, rollout wait,
// stage of a reflex and change of a live program. Every voter tracks those while another leads. An age counts
// from when this host first sees the entry, so a change of leader can lengthen a wait but never
// shorten it. It is safe for concurrent use; the zero value is ready.
type ageTracker struct {
	mu    sync.Mutex
	well  map[string]time.Time
	seen  map[uint64]time.Time // moves
	waits map[uint64]time.Time

	stages map[uint64]time.Time // steps of staged reflexes, and acts in them
	spent  map[uint64]time.Time // changes of live programs

	maintained map[uint64]time.Time // the last change of a maintenance that is under way
}

// takeOffice forgets the health of hosts: a new leader observes it afresh.
func (s *ageTracker) takeOffice() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.well)
}

// watch notes which moves have been begun, and which rollouts wait.
func (s *ageTracker) watch(state *topology.State, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.note(state, now)
}

func (s *ageTracker) note(state *topology.State, now time.Time) {
	s.seen = firstSeen(s.seen, state.Rebalanced(), now)
	s.waits = firstSeen(s.waits, state.Waits(), now)
	s.stages = firstSeen(s.stages, state.StageSteps(), now)
	s.spent = firstSeen(s.spent, state.SpentChanges(), now)
	if m := state.Maintenance(); m.Active() {
		s.maintained = firstSeen(s.maintained, []uint64{m.Since}, now)
	}
}

// firstSeen returns when each of the indexes was first seen.
func firstSeen(before map[uint64]time.Time, list []uint64, now time.Time) map[uint64]time.Time {
	after := make(map[uint64]time.Time, len(list))
	for _, index := range list {
		at, ok := before[index]
		if !ok {
			at = now
		}
		after[index] = at
	}
	return after
}

// ages is how long ago each index was first seen.
func ages(seen map[uint64]time.Time, now time.Time) map[uint64]time.Duration {
	out := make(map[uint64]time.Duration, len(seen))
	for index, at := range seen {
		out[index] = now.Sub(at)
	}
	return out
}

// observe adds the ages to obs.
func (s *ageTracker) observe(obs *topology.Observations, state *topology.State, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.note(state, now)
	obs.Moved, obs.Waited, obs.Staged = ages(s.seen, now), ages(s.waits, now), ages(s.stages, now)
	obs.Spent = ages(s.spent, now)
	if m := state.Maintenance(); m.Active() {
		if obs.Freeze.All && (m.Phase == "" || m.Phase == topology.HostMoving) { // the freeze holds these phases
			s.maintained[m.Since] = now
		}
		obs.Maintained = now.Sub(s.maintained[m.Since])
	}
	if s.well == nil {
		s.well = map[string]time.Time{}
	}
	for host, o := range obs.Hosts {
		if !o.Alive || o.Suspect || !o.Reported || !mesh.Reports(o.ReportAge) {
			delete(s.well, host)
			continue
		}
		if _, ok := s.well[host]; !ok {
			s.well[host] = now
		}
		o.WellFor = now.Sub(s.well[host])
		obs.Hosts[host] = o
	}
}
