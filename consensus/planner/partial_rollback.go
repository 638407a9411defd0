package planner

import (
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// listAppsNotRolledBack warns of a partial rollback. If this app was rolled back, it lists in the status the apps that were
// deployed together with it and still run their new versions. One-shot jobs and apps without an earlier version are left
// out.
func (v *meshView) listAppsNotRolledBack(a *appPlan, st *topology.AppStatus) {
	left := a.LastApplied()
	if a.Set == "" || left.Version == a.Version || left.Index == 0 {
		return
	}
	for other := range v.state.EachAppOfProject(a.Set) {
		if h := other.LastApplied(); h.Index == left.Index &&
			h.Version == other.Version && !other.Spec.Once && other.DefaultRollbackVersion() != "" {
			st.Ahead = append(st.Ahead, other.Spec.Name)
		}
	}
	if len(st.Ahead) > 0 && a.Rollout.Failed != "" && st.State == topology.AppSteady {
		if st.Why != "" {
			st.Why += "; "
		}
		st.Why += state.DescribeAppsNotRolledBack(st.Ahead)
	}
}
