package leader

import (
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/events"
)

// rolloutEvent returns the event for one step of a rollout.
func (t *publisher) rolloutEvent(entry state.OutboxEvent, st *state.State) events.Payload {
	r, begun := entry.Rollout, "rollout/"+entry.Rollout.App
	switch r.What {
	case state.RolloutBegan:
		t.begun[begun] = entry.At
		return events.RolloutStarted{Version: r.Version, Previous: r.Other, Copies: r.Want}
	case state.RolloutFailed:
		return events.RolloutFailed{Version: r.Version, Reason: r.Why}
	case state.RolloutHeld:
		advice := "; apply a version that works or this one again"
		if a, _ := st.App(r.App); a.DefaultRollbackVersion() != "" {
			advice += ", or go back: ganglion rollback " + r.App
		}
		return events.RolloutHeld{Version: r.Version, Reason: r.Why + advice}
	case state.RolloutBack:
		delete(t.begun, begun)
		return events.RolloutRolledback{Version: r.Version, To: r.Other, Reason: r.Why}
	case state.RolloutFinished:
		return events.RolloutDone{Version: r.Version, TookMS: t.stopOperationTimerMS(begun, entry.At)}
	}
	return events.RolloutProgressed{Version: r.Version, Phase: string(r.Phase), Updated: r.Updated, Ready: t.countReady(*r, st), Want: r.Want}
}

// countReady counts the ready copies of the new version, according to the latest observations.
func (t *publisher) countReady(r state.RolloutEvent, state *state.State) (n int) {
	for _, p := range state.PlacementsOf(r.App) {
		c := t.obs.Hosts[p.Host].Copies[p.Key()]
		if p.Version == r.Version && c.Ready && c.Generation == p.Generation {
			n++
		}
	}
	return min(n, r.Updated)
}

// stopOperationTimerMS returns the milliseconds since a rollout or drain began, 0 if this leader did not
// publish its start.
func (t *publisher) stopOperationTimerMS(operation string, endMS int64) int64 {
	began, ok := t.begun[operation]
	delete(t.begun, operation)
	if !ok {
		return 0
	}
	return max(0, endMS-began)
}
