package planner

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// runSmokeChecks asks one copy's host to run the smoke checks, and handles the result. If that copy is
// lost, it picks another.
func (p *rolloutPlanner) runSmokeChecks(a *appPlan) {
	set := a.copies
	if a.isAwaitingBlueGreenCutover() {
		set = a.surge
	}

	r := a.Rollout
	if i, ok := findCopy(set, r.SmokeN); ok && r.SmokeID != 0 && set[i].Version == a.Version && set[i].host.obs.Alive && !set[i].Stopped && !set[i].done {
		c := set[i]
		if !c.reported || c.obs.Smoke != r.SmokeID {
			return
		}
		switch {
		case c.obs.SmokeEnd == state.SmokeFailed:
			p.fail(a, "the smoke check failed, run beside "+c.Key().String()+" on "+c.Host+": "+c.smokeFailure())
		case c.obs.SmokeEnd == state.SmokePassed &&
			(a.isAwaitingBlueGreenCutover() && a.greenSetHealthy() || !a.isAwaitingBlueGreenCutover() && a.allCopiesUpdatedAndHealthy()):
			p.continueAfterAllHealthy(a)
		}
		return
	}

	// No usable copy is running the smoke checks, so pick a healthy one.
	i := slices.IndexFunc(set, func(c *copyPlan) bool { return c.healthy && !c.done && c.Version == a.Version })
	if i < 0 {
		if (len(set) > 0 || a.want == 0) && !slices.ContainsFunc(set, func(c *copyPlan) bool { return !c.isStoppedByUser() && !c.done }) {
			p.continueAfterAllHealthy(a) // no copy should run, so there is nothing to check
		}
		return
	}
	// Use the current revision as the id of this smoke test. Every committed change raises the revision, so no later test
	// can get the same id.
	r.SmokeN, r.SmokeID = set[i].N, p.view.state.Revision()
	p.draft.setRollout(a, state.SetRollout{Rollout: r})
}

// smokeFailure returns the reason why the smoke checks failed. It is never empty.
func (c *copyPlan) smokeFailure() string { return cmp.Or(c.obs.SmokeWhy, "its host does not say why") }
