package planner

import (
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// isEachCopyStopped reports whether users or reflexes have stopped all copies of the app one by one. A stop by a reflex
// does not count during the rollout of a new version, which either ends that stop or fails by it.
func (a *appPlan) isEachCopyStopped() bool {
	if len(a.StoppedCopies)+len(a.RuleStops) == 0 {
		return false
	}
	var numbers []int
	if !a.Spec.PerHost {
		numbers = a.missingCopyNumbers()
	}
	for _, c := range a.allCopies() {
		numbers = append(numbers, c.N)
	}
	shouldRun := func(n int) bool {
		return !slices.Contains(a.StoppedCopies, n) && (a.RuleStops[n].Version != a.Version || a.Stable != a.Version)
	}
	return len(numbers) > 0 && !slices.ContainsFunc(numbers, shouldRun)
}

// stopState returns CopyStatus.Stop. A copy that stops only for a move has none.
func (c *copyPlan) stopState() topology.StopState {
	switch a := c.app; {
	case !c.isStoppedByUser() && !a.Stopped && !slices.Contains(a.StoppedCopies, c.N):
		return ""
	case c.wasReportedStopped(), c.runEnded && a.Job.Run.Outcome == topology.RunDone:
		return topology.StopConfirmed
	}
	return c.app.unreportedStopState(c.host)
}

// unreportedStopState returns the state of a stop that a host has not reported. A singleton needs no report, because it ends
// with its lease.
func (a *appPlan) unreportedStopState(h *hostPlan) topology.StopState {
	silent := !h.obs.Alive && !h.obs.HasRecentReport() || h.isAliveButNotReporting()
	switch {
	case !silent, a.holdsLease(h):
		return topology.StopUnderWay
	case a.lease.exists:
		return topology.StopConfirmed
	}
	return topology.StopUnconfirmed
}

// orphanStatuses returns AppStatus.Orphans, by app.
func (v *meshView) orphanStatuses() map[string][]topology.CopyStatus {
	byApp := map[string][]topology.CopyStatus{}
	for _, key := range slices.SortedFunc(maps.Keys(v.orphans), state.CompareKeys) {
		a := v.app(key.App)
		if a == nil {
			continue
		}
		runsNothing := a.Stopped || a.want == 0 && !a.Spec.PerHost || slices.Contains(a.StoppedCopies, key.N)

		for _, h := range v.orphans[key] {
			cs := topology.CopyStatus{ID: key.String(), Host: h.Name, State: topology.CopyStopping, Ports: map[string]int{}, Stop: a.unreportedStopState(h)}
			if cs.Stop == topology.StopUnconfirmed {
				cs.State = topology.CopyLost
			} else if cs.Stop == topology.StopConfirmed || !runsNothing {
				continue
			}
			byApp[key.App] = append(byApp[key.App], cs)
		}
	}
	return byApp
}
