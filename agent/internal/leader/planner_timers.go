package leader

import (
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// plannerTimers measures elapsed time for the planner, which reads no clock. It tracks how long each host has been healthy in
// this term. It also tracks how long ago certain log entries appeared, such as a rebalancing move or the start of a rollout
// pause. Each voter times these entries on its own clock, from when it first sees them. A change of leader can therefore
// lengthen a wait but never shorten it. It is safe for concurrent use, and the zero value is ready.
type plannerTimers struct {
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
func (t *plannerTimers) beginTerm() {
	t.mu.Lock()
	defer t.mu.Unlock()
	clear(t.healthySince)
}

// startNewTimers starts the clock for each new move, rollout pause or other wait in the state. Followers call it, so that they know
// the elapsed times if they become leader.
func (t *plannerTimers) startNewTimers(state *state.State, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.startNewTimersLocked(state, now)
}

func (t *plannerTimers) startNewTimersLocked(state *state.State, now time.Time) {
	t.moves = firstSeen(t.moves, state.RebalanceMoveIndexes(), now)
	t.waits = firstSeen(t.waits, state.CapacityWaitStartIndexes(), now)
	t.stages = firstSeen(t.stages, state.RuleRolloutLogIndexes(), now)
	t.liveChanges = firstSeen(t.liveChanges, state.RateLimitedChangeIndexes(), now)
	if m := state.Maintenance(); m.Active() {
		t.maintenance = firstSeen(t.maintenance, []uint64{m.Since}, now)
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

// addElapsedTimes fills in the elapsed times that the planner needs, such as how long each host has been healthy and how long ago
// each move began.
func (t *plannerTimers) addElapsedTimes(obs *state.Observations, state *state.State, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.startNewTimersLocked(state, now)
	obs.Moved, obs.Waited, obs.Staged = agesAt(t.moves, now), agesAt(t.waits, now), agesAt(t.stages, now)
	obs.Spent = agesAt(t.liveChanges, now)

	if m := state.Maintenance(); m.Active() {
		if obs.Freeze.All && (m.Phase == "" || m.Phase == topology.HostMoving) { // these phases pause while the mesh is frozen, so restart their timeout
			t.maintenance[m.Since] = now
		}
		obs.Maintained = now.Sub(t.maintenance[m.Since])
	}

	if t.healthySince == nil {
		t.healthySince = map[string]time.Time{}
	}
	for host, o := range obs.Hosts {
		if !o.Alive || o.Suspect || !o.Reported || !mesh.IsReportRecent(o.ReportAge) {
			delete(t.healthySince, host)
			continue
		}
		if _, ok := t.healthySince[host]; !ok {
			t.healthySince[host] = now
		}
		o.WellFor = now.Sub(t.healthySince[host])
		obs.Hosts[host] = o
	}
}
