package planner

import (
	"cmp"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// upgradeGrace is how long a host keeps its copies while an upgrade has stopped its agent.
const upgradeGrace = 3 * time.Minute

// applyMaintenance makes an ongoing reboot or upgrade visible to the other planners. Before a reboot, it marks the host as
// draining. While the host is down, it extends the grace period before failover. After a reboot, it marks copies to move
// back.
func (v *meshView) applyMaintenance() {
	m := v.state.Maintenance()
	h := v.byName[m.Host]
	if !m.Active() || h == nil {
		return
	}
	if m.Vacates(h.Name) && h.Drain == topology.DrainNone {
		h.Drain, h.drainsForReboot = topology.DrainDraining, true
	}
	h.stoppingForReboot = m.Vacates(h.Name) && m.Phase != topology.HostMoving
	switch {
	case m.Step == topology.StepUpgrade:
		h.maintenanceGrace = upgradeGrace
	case m.Phase == topology.HostOrdered:
		h.maintenanceGrace = m.Timeout.Std()
	case m.Phase == topology.HostReturning:
		for _, a := range v.apps {
			a.markCopiesToMoveBack(h, m.Ready[a.Spec.Name])
		}
	}
}

// markCopiesToMoveBack marks copies to move back to a rebooted host, until the host has as many as before. An app's
// only copy stays where it is if the move would interrupt it.
func (a *appPlan) markCopiesToMoveBack(h *hostPlan, countBeforeReboot int) {
	var away []*copyPlan
	underWay := false
	for _, c := range a.copies {
		switch {
		case c.host == h:
			countBeforeReboot--
		case c.Goal == h.Name || slices.ContainsFunc(a.replacements, func(r *copyPlan) bool { return r.host == h && r.Relief.N == c.N }):
			c.Goal, c.returnsAfterReboot, underWay = h.Name, true, true
		case !c.isStoppedByUser() && c.Goal == "":
			away = append(away, c)
		}
	}

	free := a.isStableStatelessUngrouped() && (a.hasPeers || !a.stopsFirst() && !a.Spec.RunsOnce()) && !a.hasMountHomes()
	if underWay || countBeforeReboot <= 0 || len(away) == 0 || a.frozen || !free ||
		a.want < 2 && !a.usesStartFirstMoves() || slices.Contains(a.excludedHosts(), h.Name) {
		return
	}

	// Choose which copies return to the rebooted host. Take them first from the host that runs the most copies of the app.
	// Break ties by preferring non-primary copies, and then the newest.
	slices.SortStableFunc(away, func(x, y *copyPlan) int {
		return cmp.Or(cmp.Compare(y.host.copiesByApp[y.App], x.host.copiesByApp[x.App]), cmp.Compare(x.roleRank, y.roleRank), cmp.Compare(y.Generation, x.Generation))
	})
	if h.accepts(a.placementRequestForMove(away[0])) {
		for _, c := range away[:min(countBeforeReboot, a.parallel, len(away))] {
			c.Goal, c.returnsAfterReboot = h.Name, true
		}
	}
}

// copiesOn lists the copies on a host, except finished runs.
func (v *meshView) copiesOn(h *hostPlan) (list []*copyPlan) {
	for _, a := range v.apps {
		if h.copiesByApp[a.Spec.Name] > 0 {
			list = append(list, slices.DeleteFunc(a.allCopies(), func(c *copyPlan) bool { return c.host != h || c.runEnded })...)
		}
	}
	return list
}

// nextAppsToStop returns the names of the running apps that no other running app depends on. Apps that depend on each other
// stop together. Per-host apps stop as late as possible, as in a drain.
func (v *meshView) nextAppsToStop(running []*appPlan) []string {
	needs := map[*appPlan]map[string]bool{}
	for _, a := range running {
		needs[a] = map[string]bool{}
		v.addDependencies(needs[a], a.AppEntry)
	}

	var first, perHost []string
	for _, a := range running {
		switch name := a.Spec.Name; {
		case slices.ContainsFunc(running, func(b *appPlan) bool { return needs[b][name] && !needs[a][b.Spec.Name] }):
		case a.Spec.PerHost:
			perHost = append(perHost, name)
		default:
			first = append(first, name)
		}
	}
	if len(first) == 0 {
		return perHost
	}
	return first
}

// addDependencies adds the apps that an app starts after or refers to, directly or through others.
func (v *meshView) addDependencies(dependencies map[string]bool, a *state.AppEntry) {
	names := slices.Clone(a.Spec.After)
	for _, ref := range a.Spec.References() {
		names = append(names, ref.App)
	}
	for _, name := range names {
		if next, ok := v.state.AppEntry(name); ok && !dependencies[name] {
			dependencies[name] = true
			v.addDependencies(dependencies, next)
		}
	}
}
