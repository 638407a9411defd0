package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// A copy of an app that is never restarted (intent.App.RunsOnce) gets one run for each version, start and restart. A new
// placement would give it another. So the placement carries the end of the run, and a host starts no such copy.

// endOfRunFor returns the end of the run that the copy's next placement must carry, or nil if the copy may start.
func (c *copyPlan) endOfRunFor(next state.Placement) *state.RunEnd {
	a := c.app
	switch {
	case !a.Spec.RunsOnce() || next.Surge:
		return nil
	case c.Version == "": // a new placement; the earlier one of this copy may have been removed with its host
		if a.Spec.PerHost || a.isChanging() || a.Placed < a.want {
			return nil
		}
		return &state.RunEnd{Why: "it has lost its place since it was started"}
	case next.Version != c.Version || c.Generation < a.RestartAt && !c.changed:
		return nil
	case c.reportedEnd() != nil:
		return c.reportedEnd()
	case c.Ended != nil && !c.ready:
		return c.Ended
	case c.isStoppedByUser(), c.host.reporting && len(a.Spec.Ports) > 0: // a server that is moved goes on at its new place
		return nil
	case !c.host.reporting:
		return &state.RunEnd{Why: "host " + c.Host + " was lost, and it may have run there"}
	}
	return &state.RunEnd{Why: "it was stopped on host " + c.Host + " to be moved"}
}

// reportedEnd returns how the copy's run has ended according to its host, or nil.
func (c *copyPlan) reportedEnd() *state.RunEnd {
	switch {
	case !c.reportCurrent || !c.done && !c.obs.GaveUp:
		return nil
	case c.Ended != nil && c.Ended.Done == c.done:
		return c.Ended
	}
	return &state.RunEnd{Done: c.done, Why: state.Clip(c.obs.Why)}
}

// recordEndedRuns stores the ends that hosts report, so that the mesh still knows them after the loss of a host.
func (p *placementPlanner) recordEndedRuns(a *appPlan) {
	if !a.Spec.RunsOnce() {
		return
	}
	for _, c := range slices.Clone(a.copies) {
		end := c.reportedEnd()
		if end != nil && end != c.Ended && c.Generation >= a.RestartAt && !c.changed && !c.Stopped && !p.draft.reachedChangeLimit() {
			p.draft.updatePlacement(a, c, c.Placement, "")
		}
	}
}
