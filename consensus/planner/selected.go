package planner

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// rankRoles sets the rank of each copy that a check selects. The rarer its role, the higher the rank,
// so a primary outranks the replicas behind another port. In a tie the earlier check wins.
func (a *appPlan) rankRoles() {
	checks := a.Spec.Checks
	if a.OnTrial() { // the new version may name the port differently
		checks = slices.Concat(a.Versions[a.Stable].Checks, checks)
	}
	for i, check := range checks {
		if check.Selects == "" {
			continue
		}
		holders := a.selected(check.Selects)
		for _, c := range holders {
			c.rank, a.ranked = max(c.rank, (intent.MaxCopies+1-len(holders))*len(checks)-i), true
		}
	}
}

// selected returns the copies behind a port whose copies a check selects.
func (a *appPlan) selected(port string) []*copyPlan {
	return slices.DeleteFunc(a.all(), func(c *copyPlan) bool { return !c.ready || !slices.Contains(c.obs.Selected.Ports(), port) })
}

// selectedLast returns copies of the app by rising rank.
func (a *appPlan) selectedLast(copies []*copyPlan) []*copyPlan {
	if !a.ranked {
		return copies
	}
	return slices.SortedStableFunc(slices.Values(copies), func(x, y *copyPlan) int { return cmp.Compare(x.rank, y.rank) })
}

// goesLater reports whether a selected copy waits for a copy of lower rank that is due too, or is not
// healthy yet. The role then passes once, to a copy that stays. due may be nil.
func (c *copyPlan) goesLater(due func(*copyPlan) bool) bool {
	return c.rank > 0 && slices.ContainsFunc(c.app.copies, func(x *copyPlan) bool {
		return x.rank < c.rank && !x.absent() && !x.fails() && (!x.settled || due != nil && due(x))
	})
}

// sequence returns the order of hosts in a maintenance. A reboot takes a host the later, the more apps
// have their highest role there. The leader is last.
func (v *meshView) sequence(step topology.MaintenanceStep, hosts []string) []string {
	roles := map[string]int{}
	for _, a := range v.apps {
		if order := a.selectedLast(a.copies); a.ranked && step == topology.StepReboot {
			for _, c := range order {
				roles[c.Host] += one(c.rank == order[len(order)-1].rank)
			}
		}
	}
	return MaintenanceSequence(slices.SortedStableFunc(slices.Values(hosts), func(x, y string) int { return roles[x] - roles[y] }), v.obs.Leader)
}

// selectedPorts returns the ports of some apps, as APP.PORT, by whether they lead to a selected copy.
func (v *meshView) selectedPorts(apps map[string]int, filled bool) (ports []string) {
	for _, a := range v.apps {
		for _, port := range a.Spec.SelectedPorts() {
			if apps[a.Spec.Name] > 0 && !a.Stopped && a.want+len(a.copies) > 0 && len(a.selected(port)) > 0 == filled {
				ports = append(ports, a.Spec.Name+"."+port)
			}
		}
	}
	return ports
}
