package planner

import "github.com/ganglion-mesh/ganglion/consensus/topology"

// A Compose project was written for one machine. This file has the two preferences of its services
// that follow from that. They order the hosts for a copy that needs one, and never move a copy.

// maxNeighbours bounds the work for each host in a large project.
const maxNeighbours = 16

func (a *appPlan) inProject() bool { return a.Spec.Service != "" && a.Set != "" }

// findNeighbours gives each service with data the first such services of its project. A service with
// peers spreads instead.
func (v *meshView) findNeighbours() {
	var projects map[string][]*appPlan
	for _, a := range v.apps {
		if !a.inProject() || !a.KeepsData() || a.Spec.PerHost || a.numbered {
			continue
		}
		if projects == nil {
			projects = map[string][]*appPlan{}
		}
		projects[a.Set] = append(projects[a.Set], a)
		if len(a.Homes) > 0 {
			x, _ := v.state.Transfer(topology.CopyKey{App: a.Spec.Name, N: a.Homes[0].N})
			a.bound = v.byName[x.To]
		}
	}
	for _, apps := range projects { // order does not matter
		for _, a := range apps {
			a.neighbours = apps[:min(len(apps), maxNeighbours)]
		}
	}
}

// apart counts the neighbours of an app that would not be with it on a host.
func (a *appPlan) apart(h *hostPlan) (count int) {
	for _, other := range a.neighbours {
		if other != a && (a.group == nil || other.group != a.group) && !other.joins(h) {
			count++
		}
	}
	return count
}

// joins reports whether an app has its data on a host, or needs a host and could have this one.
func (a *appPlan) joins(h *hostPlan) bool {
	switch {
	case a.bound != nil:
		return a.bound == h
	case a.group != nil && a.group.site != nil && a.group.site.Drain == topology.DrainNone:
		return a.group.site == h
	case len(a.copies) > 0 && a.copies[0].host.Drain == topology.DrainNone:
		return a.copies[0].host == h
	case len(a.copies) == 0 && len(a.Homes) > 0:
		return a.Homes[0].IsOn(h.Host)
	case a.emptyMounts(h) > 0:
		return false
	case a.group != nil:
		return a.group.refusal(h) == ""
	}
	return h.accepts(a.looseNeed(0, a.Version, nil))
}

// emptyMounts counts the directories that a service mounts, and that have no files on a host.
func (a *appPlan) emptyMounts(h *hostPlan) (count int) {
	if !a.inProject() {
		return 0
	}
	for _, m := range a.Spec.Mounts { // order does not matter
		if p, _ := h.obs.Paths.Find(m.Host); p.Empty {
			count++
		}
	}
	return count
}
