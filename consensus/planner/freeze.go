package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// frozenWhy is the reason shown for a change that a freeze blocks.
const frozenWhy = "frozen: ganglion thaw lets it go on"

// mayContinueRollout reports whether an app's rollout may continue. A freeze allows restarts and first placements, but no
// change of version.
func (a *appPlan) mayContinueRollout() bool {
	if a.awaitedJob != nil {
		return false
	}
	return !a.frozen || !a.NewVersionNotYetStable() && !a.isRollingBack() &&
		!slices.ContainsFunc(a.allCopies(), func(c *copyPlan) bool { return c.Version != a.Version })
}

// markFrozen marks the status of a frozen app, and adds the freeze to the reason if it blocks
// progress.
func (a *appPlan) markFrozen(st *topology.AppStatus) {
	st.Frozen = a.frozen
	if !a.frozen || st.State == topology.AppSteady || st.State == topology.AppStopped || st.State == topology.AppPending {
		return
	}
	if st.Why != "" {
		st.Why += "; "
	}
	st.Why += frozenWhy
}
