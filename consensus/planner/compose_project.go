package planner

import "github.com/ganglion-mesh/ganglion/consensus/topology"

// A Compose project was written for one machine, so its services prefer hosts that have the project's other data, and
// hosts where their mounted directories have files. These preferences only order the hosts for a copy that needs one;
// they never move a copy.

// maxNeighbours limits how many services of a Compose project affect a host's score, to bound the work in a large
// project.
const maxNeighbours = 16

func (a *appPlan) inComposeProject() bool { return a.Spec.Service != "" && a.Set != "" }

// linkStatefulComposeServices links the stateful services of each Compose project, so that the scheduler can try to keep them on
// one host. Only the first maxNeighbours services of a project attract the others. Clustered services (peers = true) are
// left out, because they should be spread across hosts.
func (v *meshView) linkStatefulComposeServices() {
	var projects map[string][]*appPlan
	for _, a := range v.apps {
		if !a.inComposeProject() || !a.KeepsData() || a.Spec.PerHost || a.hasPeers {
			continue
		}
		if projects == nil {
			projects = map[string][]*appPlan{}
		}
		projects[a.Set] = append(projects[a.Set], a)
		if len(a.Homes) > 0 {
			x, _ := v.state.Transfer(topology.CopyKey{App: a.Spec.Name, N: a.Homes[0].N})
			a.dataTarget = v.byName[x.To]
		}
	}
	for _, apps := range projects { // order does not matter
		for _, a := range apps {
			a.composeSiblings = apps[:min(len(apps), maxNeighbours)]
		}
	}
}

// countProjectAppsElsewhere counts the services of the app's Compose project that would be on another host if the app
// were on h.
func (a *appPlan) countProjectAppsElsewhere(h *hostPlan) (count int) {
	for _, other := range a.composeSiblings {
		if other != a && (a.group == nil || other.group != a.group) && !other.isOrCouldBePlacedOn(h) {
			count++
		}
	}
	return count
}

// isOrCouldBePlacedOn reports whether an app has its data on a host, or still needs a host and could use this one.
func (a *appPlan) isOrCouldBePlacedOn(h *hostPlan) bool {
	switch {
	case a.dataTarget != nil:
		return a.dataTarget == h
	case a.group != nil && a.group.currentHost != nil && a.group.currentHost.Drain == topology.DrainNone:
		return a.group.currentHost == h
	case len(a.copies) > 0 && a.copies[0].host.Drain == topology.DrainNone:
		return a.copies[0].host == h
	case len(a.copies) == 0 && len(a.Homes) > 0:
		return a.Homes[0].IsOn(h.Host)
	case a.countEmptyMounts(h) > 0:
		return false
	case a.group != nil:
		return a.group.whyDoesNotFitOnCached(h) == ""
	}
	return h.accepts(a.placementRequestForGroupMove(0, a.Version, nil))
}

// countEmptyMounts counts the directories that a service mounts, and that have no files on a host.
func (a *appPlan) countEmptyMounts(h *hostPlan) (count int) {
	if !a.inComposeProject() {
		return 0
	}
	for _, m := range a.Spec.Mounts { // order does not matter
		if p, _ := h.obs.Paths.Find(m.Host); p.Empty {
			count++
		}
	}
	return count
}
