package planner

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// rankPrimariesAboveReplicas sets roleRank for each copy, so that primaries can be stopped last. A health check can give a copy a role, such
// as primary or read replica. The fewer copies share a role, the higher it ranks. In a tie, the check that is declared first
// wins.
func (a *appPlan) rankPrimariesAboveReplicas() {
	checks := a.Spec.Checks
	if a.NewVersionNotYetStable() { // the new version may name the port differently
		checks = slices.Concat(a.Versions[a.Stable].Checks, checks)
	}
	for i, check := range checks {
		if check.Selects == "" {
			continue
		}
		holders := a.copiesPassingRoleCheck(check.Selects)
		for _, c := range holders {
			c.roleRank, a.hasSelectedCopy = max(c.roleRank, (intent.MaxCopies+1-len(holders))*len(checks)-i), true
		}
	}
}

// copiesPassingRoleCheck returns the ready copies that receive a port's traffic because they pass its role check, such as a test for
// being the database primary.
func (a *appPlan) copiesPassingRoleCheck(port string) []*copyPlan {
	return slices.DeleteFunc(a.allCopies(), func(c *copyPlan) bool { return !c.ready || !slices.Contains(c.obs.Selected.Ports(), port) })
}

// sortPrimariesLast sorts copies by rising roleRank, so that a primary comes last.
func (a *appPlan) sortPrimariesLast(copies []*copyPlan) []*copyPlan {
	if !a.hasSelectedCopy {
		return copies
	}
	return slices.SortedStableFunc(slices.Values(copies), func(x, y *copyPlan) int { return cmp.Compare(x.roleRank, y.roleRank) })
}

// mustDelayStoppingPrimary reports whether stopping a primary should be delayed, so that it fails over only once. It waits
// until the app's secondaries are healthy. If the optional callback is given, it also waits while any secondary has yet to
// be stopped itself.
func (c *copyPlan) mustDelayStoppingPrimary(hasPendingStop func(*copyPlan) bool) bool {
	return c.roleRank > 0 && slices.ContainsFunc(c.app.copies, func(x *copyPlan) bool {
		return x.roleRank < c.roleRank && !x.isIgnoredByBudget() && !x.isFailing() && (!x.healthy || hasPendingStop != nil && hasPendingStop(x))
	})
}

// maintenanceOrder sorts hosts for a rolling reboot or upgrade. The Raft leader is always last. For a reboot, the other
// hosts are sorted by how many primaries they run, fewest first.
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

// portsRoutedByRole lists the given apps' ports that route only to copies with a certain role, such as a database primary. If
// roleFilled is true, it returns the ports that currently have such a copy. Otherwise it returns those that have none. Each
// entry has the form APP.PORT.
func (v *meshView) portsRoutedByRole(readyByApp map[string]int, roleFilled bool) (ports []string) {
	for _, a := range v.apps {
		for _, port := range a.Spec.SelectedPorts() {
			if readyByApp[a.Spec.Name] > 0 && !a.Stopped && a.want+len(a.copies) > 0 && len(a.copiesPassingRoleCheck(port)) > 0 == roleFilled {
				ports = append(ports, a.Spec.Name+"."+port)
			}
		}
	}
	return ports
}
