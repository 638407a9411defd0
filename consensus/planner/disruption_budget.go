package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// tally holds the counts that the disruption budget (S5) limits.
type tally struct {
	unsettled int // copies that are missing or not yet healthy; the planner causes at most parallel of them
	trying    int // changed copies that are not healthy yet
	exposed   int // copies that have or will get the current version and are not healthy
	outdated  int // copies still to be changed, except those that a user stopped
	leaving   int
	helping   int // healthy surge copies that serve
}

func (a *appPlan) tally() (t tally) {
	if !a.Spec.PerHost { // a per-host copy that no host takes does not count as missing
		t.unsettled = max(0, a.want-len(a.copies)-a.unplaceable)
	}
	for _, c := range a.copies {
		outdated, absent := c.outdated(), c.absent()
		if outdated && !absent {
			t.outdated++
		}
		if c.Leaving != "" && c.noPlace == "" {
			t.leaving++
		}
		if c.settled || c.idle() {
			continue
		}
		if !absent {
			t.unsettled++
			if !outdated {
				t.trying++
			}
		}
		if (c.Version == a.Version || c.Leaving != "") && !c.excused() { // a leaving copy gets the current version on its next host
			t.exposed++
		}
	}
	for _, c := range a.surge {
		switch {
		case c.settled && !a.BlueGreen():
			t.helping++
		case !c.settled && c.Version == a.Version && !c.absent():
			t.exposed++
		}
	}
	if a.Rollout.Phase == topology.PhaseCanary { // proved canaries count too; a copy that a user stopped does not
		t.exposed = 0
		for _, c := range a.all() {
			if !c.idle() && !c.excused() && (c.Version == a.Version || c.Leaving != "" && !c.settled) {
				t.exposed++
			}
		}
	}
	return t
}

// limit returns how many copies may have the version without having proved it.
func (a *appPlan) limit() int {
	if a.Rollout.Phase == topology.PhaseCanary {
		return a.canaries()
	}
	return a.parallel
}

// mayTake reports whether the planner may stop a ready copy. Healthy surge copies offset
// unhealthy regular ones. Where surge copies are possible, the planner never takes the app
// below its count.
func (a *appPlan) mayTake(t *tally) bool {
	return t.unsettled-t.helping < a.allowance()
}

// allowance returns how many copies may be unavailable without a surge copy to offset them.
func (a *appPlan) allowance() int {
	switch {
	case a.Spec.PerHost || a.BlueGreen() || !a.Surges() || a.Rollout.InPlace:
		return a.parallel
	case a.rollingBack() && slices.ContainsFunc(a.surge, func(c *copyPlan) bool { return c.settled }):
		return 0
	case !a.trialActive() || a.awaited != nil || a.surgeSlots() <= 0:
		return a.parallel
	case a.noRoom:
		return max(0, a.parallel-len(a.surge))
	default:
		return 0
	}
}

// absent reports whether the disruption budget ignores a copy, because a user stopped it or it
// has no place. Such a copy must not block a rollout. It may still count as exposed to the
// version on trial; see excused.
func (c *copyPlan) absent() bool {
	return c.idle() || c.noPlace != "" || c.app.Spec.PerHost && !c.host.obs.Alive
}

// mayExpose reports whether a copy may get the current version. c is a leaving copy, which the
// tally already counts, or nil for a new copy.
func (a *appPlan) mayExpose(c *copyPlan) bool {
	if a.awaited != nil {
		return false
	}
	if a.Stable == "" || a.Stable == a.Version {
		return true
	}
	allowed := a.limit()
	if c != nil {
		allowed++
	}
	return !a.halted && !a.usesSecondSet() && a.tally().exposed < allowed
}

// fillVersion returns the version for a new copy: the current one, or the stable one if the
// trial has reached its limit or waits for a job.
func (a *appPlan) fillVersion() string {
	if a.AwaitsData || a.mayExpose(nil) {
		return a.Version
	}
	return a.Stable
}
