package planner

import (
	"cmp"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// upgradeGrace is how long a host keeps its copies while an upgrade has stopped its agent.
const upgradeGrace = 3 * time.Minute

// markMaintained shows a maintenance to the other planners: its host drains before a reboot, is not
// lost during the step, and gets its copies back afterwards.
func (v *meshView) markMaintained() {
	m := v.state.Maintenance()
	h := v.byName[m.Host]
	if !m.Active() || h == nil {
		return
	}
	if m.Vacates(h.Name) && h.Drain == topology.DrainNone {
		h.Drain, h.reboots = topology.DrainDraining, true
	}
	h.goesDown = m.Vacates(h.Name) && m.Phase != topology.HostMoving
	switch {
	case m.Step == topology.StepUpgrade:
		h.expected = upgradeGrace
	case m.Phase == topology.HostOrdered:
		h.expected = m.Timeout.Std()
	case m.Phase == topology.HostReturning:
		for _, a := range v.apps {
			a.markReturning(h, m.Ready[a.Spec.Name])
		}
	}
}

// markReturning gives copies the goal of a rebooted host, until that has as many as it had. An app's
// only copy stays where it is if the move would interrupt it.
func (a *appPlan) markReturning(h *hostPlan, had int) {
	var away []*copyPlan
	underWay := false
	for _, c := range a.copies {
		switch {
		case c.host == h:
			had--
		case c.Goal == h.Name || slices.ContainsFunc(a.replacements, func(r *copyPlan) bool { return r.host == h && r.Relief.N == c.N }):
			c.Goal, c.returns, underWay = h.Name, true, true
		case !c.idle() && c.Goal == "":
			away = append(away, c)
		}
	}
	free := a.atRest() || a.numbered && a.unbound()
	if underWay || had <= 0 || len(away) == 0 || a.frozen || !free || a.want < 2 && !a.startsFirst() || slices.Contains(a.excludedHosts(), h.Name) {
		return
	}
	// The fullest host gives first, and of its copies the unselected one that came last.
	slices.SortStableFunc(away, func(x, y *copyPlan) int {
		return cmp.Or(cmp.Compare(y.host.perApp[y.App], x.host.perApp[x.App]), cmp.Compare(x.rank, y.rank), cmp.Compare(y.Generation, x.Generation))
	})
	if h.accepts(a.freeNeed(away[0])) {
		for _, c := range away[:min(had, a.parallel, len(away))] {
			c.Goal, c.returns = h.Name, true
		}
	}
}

// copiesOn lists the copies on a host, except finished runs.
func (v *meshView) copiesOn(h *hostPlan) (list []*copyPlan) {
	for _, a := range v.apps {
		if h.perApp[a.Spec.Name] > 0 {
			list = append(list, slices.DeleteFunc(a.all(), func(c *copyPlan) bool { return c.host != h || c.spent })...)
		}
	}
	return list
}

// stopFirst names the apps among running that no other of them needs. Apps that need each other
// stop together. Per-host apps stop as late as possible, as in a drain.
func (v *meshView) stopFirst(running []*appPlan) []string {
	needs := map[*appPlan]map[string]bool{}
	for _, a := range running {
		needs[a] = map[string]bool{}
		v.addNeeds(needs[a], a.AppEntry)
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

// addNeeds adds the apps that an app starts after or refers to, directly or through others.
func (v *meshView) addNeeds(to map[string]bool, a *topology.AppEntry) {
	names := slices.Clone(a.Spec.After)
	for _, ref := range a.Spec.References() {
		names = append(names, ref.App)
	}
	for _, name := range names {
		if next, ok := v.state.AppEntry(name); ok && !to[name] {
			to[name] = true
			v.addNeeds(to, next)
		}
	}
}
