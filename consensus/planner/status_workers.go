package planner

import (
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// addWorkersToStatus names a worker that may get a stored app's secrets or volumes. It also explains why a per-host app has
// no copy on a worker, because no copy counts as missing there.
func (a *appPlan) addWorkersToStatus(st *topology.AppStatus) {
	if !a.view.hasWorkers {
		return
	}
	exposed, skipsHosts := a.ExposedToWorkers(a.view.state), a.Spec.PerHost && a.WithheldFromWorkers(a.view.state)
	if !exposed && !skipsHosts {
		return
	}

	for _, h := range a.view.hosts {
		if !h.Worker || h.copiesByApp[a.Spec.Name] == 0 && a.FirstUnmetConstraint(h.obs.Labels) != "" {
			continue
		}
		if exposed {
			st.ExposedTo = h.Name
		} else {
			st.Why = strings.TrimPrefix(st.Why+"; host "+h.Name+" is refused by "+a.workerFit.refused, "; ")
		}
		return
	}
}
