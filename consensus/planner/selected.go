package planner

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// rankRoles ranks each copy that a check selects for a port, such as a database primary. The fewer copies share a
// role, the higher the rank, so a primary outranks the replicas behind another port. In a tie the earlier check wins.
func (a *appPlan) rankRoles() {
	checks := a.Spec.Checks
	if a.OnTrial() { // the new version may name the port differently
		checks = slices.Concat(a.Versions[a.Stable].Checks, checks)
	}
	for i, check := range checks {
		if check.Selects == "" {
			continue
		}
		holders := a.selectedCopies(check.Selects)
		for _, c := range holders {
			c.roleRank, a.hasSelectedCopy = max(c.roleRank, (intent.MaxCopies+1-len(holders))*len(checks)-i), true
		}
	}
}

// selectedCopies returns the ready copies that a check selects to serve a port.
func (a *appPlan) selectedCopies(port string) []*copyPlan {
	return slices.DeleteFunc(a.allCopies(), func(c *copyPlan) bool { return !c.ready || !slices.Contains(c.obs.Selected.Ports(), port) })
}

// sortPrimariesLast sorts copies by rising roleRank, so that a primary comes last.
func (a *appPlan) sortPrimariesLast(copies []*copyPlan) []*copyPlan {
	if !a.hasSelectedCopy {
		return copies
	}
	return slices.SortedStableFunc(slices.Values(copies), func(x, y *copyPlan) int { return cmp.Compare(x.roleRank, y.roleRank) })
}

// mustWaitForSecondaries reports whether a copy with a role, such as a primary, must wait before it is stopped. It waits
// while a lower-ranked copy is not healthy yet, or is itself due to be stopped. The role then fails over only once, to a
// copy that keeps running. The predicate due may be nil.
func (c *copyPlan) mustWaitForSecondaries(due func(*copyPlan) bool) bool {
	return c.roleRank > 0 && slices.ContainsFunc(c.app.copies, func(x *copyPlan) bool {
		return x.roleRank < c.roleRank && !x.isIgnoredByBudget() && !x.isFailing() && (!x.healthy || due != nil && due(x))
	})
}

// maintenanceOrder sorts hosts for a maintenance. In a reboot, the more apps have their highest-ranked copy (such as a
// primary) on a host, the later that host comes. The leader is last.
func (v *meshView) maintenanceOrder(step topology.MaintenanceStep, hosts []string) []string {
	roles := map[string]int{}
	for _, a := range v.apps {
		if order := a.sortPrimariesLast(a.copies); a.hasSelectedCopy && step == topology.StepReboot {
			for _, c := range order {
				roles[c.Host] += countIf(c.roleRank == order[len(order)-1].roleRank)
			}
		}
	}
	return MaintenanceSequence(slices.SortedStableFunc(slices.Values(hosts), func(x, y string) int { return roles[x] - roles[y] }), v.obs.Leader)
}

// selectedPorts lists, as APP.PORT, the ports of the given apps whose serving copy is selected by a check, as for a database
// primary. hasSelectedCopy chooses between the ports that have such a copy now and those that have none.
func (v *meshView) selectedPorts(apps map[string]int, hasSelectedCopy bool) (ports []string) {
	for _, a := range v.apps {
		for _, port := range a.Spec.SelectedPorts() {
			if apps[a.Spec.Name] > 0 && !a.Stopped && a.want+len(a.copies) > 0 && len(a.selectedCopies(port)) > 0 == hasSelectedCopy {
				ports = append(ports, a.Spec.Name+"."+port)
			}
		}
	}
	return ports
}
