package planner

import (
	"maps"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// withdrawTrafficFromNextCopies lists the old copies that the rollout will change within stop.delay, unless a new copy
// fails. They get no new connections from now on, so that their delay overlaps with the new copy's healthy_for. As many
// copies keep serving as update.order promises, and at least one of them is healthy.
func (p *rolloutPlanner) withdrawTrafficFromNextCopies(a *appPlan) {
	delay := a.Spec.StopDelay().Std()
	if delay == 0 || !a.mayWithdrawTrafficEarly() {
		return
	}

	healthy, soon, late := 0, 0, 0
	for _, c := range a.allCopies() {
		switch {
		case c.healthy && c.countsForMinReady():
			healthy++
		case c.becomesHealthyWithin(delay):
			soon++
		default:
			if late++; c.ready {
				p.draft.wakeAfter(a.healthyFor - delay - c.obs.ReadyFor)
			}
		}
	}

	serving := a.want
	if a.stopsFirst() {
		serving -= a.parallel
	}
	spare := min(healthy+soon-serving, a.parallel-late, healthy-1)
	for _, c := range a.copies {
		if spare > 0 && c.ready && c.Version != a.Version && c.canChange() {
			if spare--; c.servedByOthers() && c.fitsInPlace(a.Version) {
				p.draft.out.Withdrawn = append(p.draft.out.Withdrawn, c.Key())
			}
		}
	}
}

// mayWithdrawTrafficEarly reports whether old copies may lose their traffic early. That requires a rolling update whose pace
// depends only on healthy_for, and which has surge copies or is declared stop-first.
func (a *appPlan) mayWithdrawTrafficEarly() bool {
	return a.trialActive() && a.Rollout.Phase == topology.PhaseRolling && a.Rollout.Reason == "" &&
		(len(a.surge) > 0 || a.stopsFirst()) && !a.Spec.PerHost && a.traffic == nil && a.minReady == 0 && !a.hasSelectedCopy
}

func (a *appPlan) stopsFirst() bool { return a.Spec.Update.Order == intent.OrderStopFirst }

// becomesHealthyWithin reports whether a copy is about to become healthy at its first attempt.
func (c *copyPlan) becomesHealthyWithin(d time.Duration) bool {
	return c.countsForMinReady() && c.obs.Restarts == 0 && c.obs.BestReady <= c.obs.ReadyFor && c.obs.ReadyFor+d >= c.app.healthyFor
}

// servedByOthers reports whether a new copy on any host can take all connections of an old one.
func (c *copyPlan) servedByOthers() bool {
	old, next := c.app.Versions[c.Version], c.app.Spec
	return old.Run.Network == next.Run.Network &&
		maps.EqualFunc(old.Ports, next.Ports, func(was, now intent.Port) bool { return was == now && !now.Local })
}
