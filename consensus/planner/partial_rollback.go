package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// lastApply returns the entry of the last apply that changed the app's version.
func (a *appPlan) lastApply() state.Applied {
	for _, h := range slices.Backward(a.History) {
		if !h.Back {
			return h
		}
	}
	return state.Applied{}
}

// listAppsNotRolledBack warns of a partial rollback. If this app was rolled back, it lists in the status the apps that were
// deployed together with it and still run their new versions. One-shot jobs and apps without an earlier version are left
// out.
func (v *meshView) listAppsNotRolledBack(a *appPlan, st *topology.AppStatus) {
	left := a.lastApply()
	if a.Set == "" || left.Version == a.Version || left.Index == 0 {
		return
	}
	for _, other := range v.apps {
		if h := other.lastApply(); other.Set == a.Set && h.Index == left.Index &&
			h.Version == other.Version && !other.Spec.Once && other.DefaultRollbackVersion() != "" {
			st.Ahead = append(st.Ahead, other.Spec.Name)
		}
	}
	if len(st.Ahead) > 0 && a.Rollout.Failed != "" && st.State == topology.AppSteady {
		st.Why += "; " + state.DescribeAppsNotRolledBack(st.Ahead)
	}
}
