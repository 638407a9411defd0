package planner

import (
	"maps"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// withdrawTrafficFromNextCopies speeds up a rollout by draining connections from the next old copies ahead of time. They
// drain while the current batch is still becoming healthy, instead of afterwards. Enough copies keep serving for the app's
// update strategy, and at least one of them is healthy.
func (p *rolloutPlanner) withdrawTrafficFromNextCopies(a *appPlan) {
	delay := spec.StopDelay(a.Spec).Std()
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
				p.draft.wakeAfter(c.timeUntilHealthy() - delay)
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
			if spare--; c.newVersionCanTakeTraffic() && c.fitsInPlace(a.Version) {
				p.draft.out.Withdrawn = append(p.draft.out.Withdrawn, c.Key())
			}
		}
	}
}

// mayWithdrawTrafficEarly reports whether old copies may start draining connections before their turn in the rollout. That
// is safe only in a simple rolling update, where the time of the next batch is predictable. The app must also have surge
// copies, or accept reduced capacity through a stop-first update order.
func (a *appPlan) mayWithdrawTrafficEarly() bool {
	return a.isTestingNewVersion() && a.Rollout.Phase == topology.PhaseRolling && a.Rollout.Reason == "" &&
		(len(a.surge) > 0 || a.stopsFirst()) && !a.Spec.PerHost && a.traffic == nil && a.minReady == 0 && !a.hasSelectedCopy
}

func (a *appPlan) stopsFirst() bool { return a.Spec.Update.Order == intent.OrderStopFirst }

// becomesHealthyWithin reports whether a ready copy is on track to count as healthy within the given time. It returns false
// for a copy that has restarted or flapped.
func (c *copyPlan) becomesHealthyWithin(d time.Duration) bool {
	return c.countsForMinReady() && !c.hasFaltered() && c.timeUntilHealthy() <= d
}

// newVersionCanTakeTraffic reports whether copies of the new version, on any host, can take all connections of this copy: the network
// and the ports are unchanged, and no port is local.
func (c *copyPlan) newVersionCanTakeTraffic() bool {
	old, next := c.app.Versions[c.Version], c.app.Spec
	return (old.Run.Network == next.Run.Network || old.Run.HostNetwork() && next.Run.HostNetwork()) &&
		maps.EqualFunc(old.Ports, next.Ports, func(oldPort, newPort intent.Port) bool { return oldPort == newPort && !newPort.Local })
}
