package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// lastApply returns the entry of the last apply that changed the app's version.
func (a *appPlan) lastApply() topology.Applied {
	for _, h := range slices.Backward(a.History) {
		if !h.Back {
			return h
		}
	}
	return topology.Applied{}
}

// listAppsNotRolledBack fills in st.Ahead for an app that was rolled back. It lists the other apps of its set that were
// updated by the same apply and still run their new versions. It omits one-shot jobs, which have already run, and apps
// without an earlier version.
func (v *meshView) listAppsNotRolledBack(a *appPlan, st *topology.AppStatus) {
	left := a.lastApply()
	if a.Set == "" || left.Version == a.Version || left.Index == 0 {
		return
	}
	for _, other := range v.apps {
		if h := other.lastApply(); other.Set == a.Set && h.Index == left.Index && h.Version == other.Version && !other.Spec.Once && other.Earlier() != "" {
			st.Ahead = append(st.Ahead, other.Spec.Name)
		}
	}
	if len(st.Ahead) > 0 && a.Rollout.Failed != "" && st.State == topology.AppSteady {
		st.Why += "; " + topology.AheadReason(st.Ahead)
	}
}
