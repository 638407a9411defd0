package leader

import (
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// ageTracker measures elapsed time for the planner, which reads no clock. It tracks how long each host has been healthy in
// this term. It also tracks how long ago certain log entries appeared, such as a rebalancing move or the start of a rollout
// pause. Each voter times these entries on its own clock, from when it first sees them. A change of leader can therefore
// lengthen a wait but never shorten it. It is safe for concurrent use, and the zero value is ready.
type ageTracker struct {
	mu           sync.Mutex
	healthySince map[string]time.Time
	moves        map[uint64]time.Time // when each rebalancing move was first seen, by log index
	waits        map[uint64]time.Time

	stages map[uint64]time.Time // first-seen time of each step in a reflex rule's staged rollout, by log index
	// liveChanges holds, by log index, the first-seen time of each change made by a live program (a user's script that the
	// leader runs, such as an autoscaler).
	liveChanges map[uint64]time.Time

	maintenance map[uint64]time.Time // when the latest change of the running maintenance was first seen, by log index
}

// beginTerm forgets how long each host has been healthy, because a new leader has to observe that itself.
func (s *ageTracker) beginTerm() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.healthySince)
}

// track starts the clock for each new move, rollout pause or other wait in the state. Followers call it, so that they know
// the elapsed times if they become leader.
func (s *ageTracker) track(state *topology.State, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.trackLocked(state, now)
}

func (s *ageTracker) trackLocked(state *topology.State, now time.Time) {
	s.moves = firstSeen(s.moves, state.Rebalanced(), now)
	s.waits = firstSeen(s.waits, state.Waits(), now)
	s.stages = firstSeen(s.stages, state.StageSteps(), now)
	s.liveChanges = firstSeen(s.liveChanges, state.SpentChanges(), now)
	if m := state.Maintenance(); m.Active() {
		s.maintenance = firstSeen(s.maintenance, []uint64{m.Since}, now)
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

// agesAt returns how long ago each log index was first seen.
func agesAt(seen map[uint64]time.Time, now time.Time) map[uint64]time.Duration {
	out := make(map[uint64]time.Duration, len(seen))
	for index, at := range seen {
		out[index] = now.Sub(at)
	}
	return out
}

// observe fills in the elapsed times that the planner needs, such as how long each host has been healthy and how long ago
// each move began.
func (s *ageTracker) observe(obs *topology.Observations, state *topology.State, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.trackLocked(state, now)
	obs.Moved, obs.Waited, obs.Staged = agesAt(s.moves, now), agesAt(s.waits, now), agesAt(s.stages, now)
	obs.Spent = agesAt(s.liveChanges, now)

	if m := state.Maintenance(); m.Active() {
		if obs.Freeze.All && (m.Phase == "" || m.Phase == topology.HostMoving) { // these phases pause while the mesh is frozen, so restart their timeout
			s.maintenance[m.Since] = now
		}
		obs.Maintained = now.Sub(s.maintenance[m.Since])
	}

	if s.healthySince == nil {
		s.healthySince = map[string]time.Time{}
	}
	for host, o := range obs.Hosts {
		if !o.Alive || o.Suspect || !o.Reported || !mesh.Reports(o.ReportAge) {
			delete(s.healthySince, host)
			continue
		}
		if _, ok := s.healthySince[host]; !ok {
			s.healthySince[host] = now
		}
		o.WellFor = now.Sub(s.healthySince[host])
		obs.Hosts[host] = o
	}
}
