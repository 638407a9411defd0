package planner

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// antiAffinityState holds the data that the planner needs to enforce place.avoid for one app. It is zero if no such rule
// concerns the app.
type antiAffinityState struct {
	rivals    []*appPlan         // apps that this app avoids or that avoid it, sorted by name
	dataHosts map[*hostPlan]bool // hosts that have the app's data, or are receiving it
}

// linkAntiAffinityApps records each place.avoid rule on both of its apps, which are then each other's rivals.
func (v *meshView) linkAntiAffinityApps() {
	byName := func(a *appPlan, name string) int { return cmp.Compare(a.Spec.Name, name) }
	add := func(a, rival *appPlan) {
		if i, has := slices.BinarySearchFunc(a.rivals, rival.Spec.Name, byName); !has {
			a.rivals = slices.Insert(a.rivals, i, rival)
		}
	}
	for _, a := range v.apps {
		for _, name := range a.Spec.Place.Avoid {
			if i, ok := slices.BinarySearchFunc(v.apps, name, byName); ok && v.apps[i] != a {
				add(a, v.apps[i])
				add(v.apps[i], a)
			}
		}
	}

	// place.avoid also applies to the hosts that store an app's volumes, or are receiving them.
	for _, a := range v.apps {
		if len(a.rivals) == 0 || !a.KeepsData() {
			continue
		}
		a.dataHosts = map[*hostPlan]bool{}
		for i, home := range a.Homes {
			a.dataHosts[v.hostStoringData(&a.Homes[i])] = true
			if x, ok := v.state.Transfer(topology.CopyKey{App: a.Spec.Name, N: home.N}); ok {
				a.dataHosts[v.byName[x.To]] = true
			}
		}
	}
}

// occupies reports whether an app has a copy or data on a host, for the anti-affinity rule place.avoid. Data counts even
// without a copy, because the copy can restart only where its data is.
func (a *appPlan) occupies(h *hostPlan) bool { return h.copiesByApp[a.Spec.Name] > 0 || a.dataHosts[h] }

// antiAffinityConflictOn returns an app on the host that must not share a host with this app, or nil if there is none.
func (a *appPlan) antiAffinityConflictOn(h *hostPlan) *appPlan {
	for _, rival := range a.rivals {
		if rival.occupies(h) {
			return rival
		}
	}
	return nil
}

// avoids reports whether this app's own place.avoid list names the rival app.
func (a *appPlan) avoids(rival *appPlan) bool {
	return slices.Contains(a.Spec.Place.Avoid, rival.Spec.Name)
}

// antiAffinityConflictText describes a place.avoid conflict on a host, as a phrase that follows "with" or "has".
func (a *appPlan) antiAffinityConflictText(rival *appPlan, h *hostPlan) string {
	what := "a copy of "
	if h.copiesByApp[rival.Spec.Name] == 0 {
		what = "the data of "
	}
	if a.avoids(rival) {
		return what + rival.Spec.Name + ", which " + a.Spec.Name + " avoids"
	}
	return what + rival.Spec.Name + ", which avoids " + a.Spec.Name
}

// antiAffinityAllows reports whether the anti-affinity rules (place.avoid) allow the copy on a host. Two cases are exempt,
// because running matters more than separation: a copy that must run where its data is, and a singleton that restarts on its
// current host.
func (r *placementRequest) antiAffinityAllows(h *hostPlan) bool {
	return len(r.app.rivals) == 0 || r.home != nil || r.mayStayOn == h || r.app.antiAffinityConflictOn(h) == nil
}

// appsInPlacementOrder returns the apps in the order in which they get new copies. The order is by name, unless apps
// avoid each other. Then an app that names its hosts chooses first, and an app that declares place.avoid chooses last.
func (v *meshView) appsInPlacementOrder() []*appPlan {
	priority := func(a *appPlan) int {
		switch {
		case len(a.rivals) > 0 && a.unnamedHostFit != nil:
			return -1
		case slices.ContainsFunc(a.rivals, a.avoids):
			return 1
		}
		return 0
	}
	if !slices.ContainsFunc(v.apps, func(a *appPlan) bool { return len(a.rivals) > 0 }) {
		return v.apps
	}
	return slices.SortedStableFunc(slices.Values(v.apps), func(x, y *appPlan) int { return cmp.Compare(priority(x), priority(y)) })
}

// mustLeaveForAntiAffinity reports whether a copy has to leave its host because of a place.avoid conflict with another app.
func (c *copyPlan) mustLeaveForAntiAffinity() bool {
	return c.yieldsTo != nil && c.yieldsTo.occupies(c.host)
}

// rolloutEndsSoon reports whether an app's rollout is about to end because it has no copy to change, as after an apply that
// only adds a place.avoid rule.
func (a *appPlan) rolloutEndsSoon(t *disruptionTally) bool {
	return a.isChanging() && !a.halted && a.Stable == a.Version && t.outdated+t.unhealthy+len(a.surge) == 0
}

// antiAffinityPlanner separates apps that share a host although place.avoid forbids it, as happens after a new rule. It only
// marks the copies that must leave; the other planners move them. A copy moves only to a host without conflicting
// apps, so each move ends one conflict and creates none.
type antiAffinityPlanner struct {
	view      *meshView
	scheduler *scheduler
	draft     *decisionBuilder
}

// conflictingAppOnHost is one of the two apps in a place.avoid conflict on a host.
type conflictingAppOnHost struct {
	app    *appPlan
	copies []*copyPlan // the app's copies on that host, not counting surge copies
}

func (p *antiAffinityPlanner) plan() {
	for _, a := range p.view.apps {
		for _, b := range a.rivals {
			if a.Spec.Name > b.Spec.Name {
				continue // handle each pair of apps only once
			}
			for _, h := range p.view.hosts {
				if a.occupies(h) && b.occupies(h) && h.Drain == topology.DrainNone {
					p.separate(h, a.conflictingCopiesOn(h), b.conflictingCopiesOn(h))
				}
			}
		}
	}
}

func (a *appPlan) conflictingCopiesOn(h *hostPlan) conflictingAppOnHost {
	x := conflictingAppOnHost{app: a}
	for _, c := range a.copies {
		if c.host == h && !c.runEnded {
			x.copies = append(x.copies, c)
		}
	}
	return x
}

// separate marks one of two conflicting apps to leave the host: the one that has begun to move, or else the first that
// can move. The app that declares the rule is tried first, then the one with fewer copies on the host.
func (p *antiAffinityPlanner) separate(h *hostPlan, x, y conflictingAppOnHost) {
	if xs, ys := x.app.avoids(y.app), y.app.avoids(x.app); ys && (!xs || len(y.copies) < len(x.copies)) {
		x, y = y, x
	}
	switch {
	case x.isMoving():
		x.yieldHostTo(y)
	case y.isMoving():
		y.yieldHostTo(x)
	case p.willLeaveHostAnyway(h, x) || p.willLeaveHostAnyway(h, y):
	case p.stayReason(x, y) == "":
		x.yieldHostTo(y)
	case p.stayReason(y, x) == "":
		y.yieldHostTo(x)
	case h.reporting:
		p.recordConflict(h, x, y)
		p.recordConflict(h, y, x)
	}
}

// yieldHostTo marks this app's copies for moving off the host, so that the other app can stay.
func (h conflictingAppOnHost) yieldHostTo(other conflictingAppOnHost) {
	for _, c := range h.copies {
		c.yieldsTo = cmp.Or(c.yieldsTo, other.app)
	}
}

// isMoving reports whether the app's copies have begun to leave the host, or are marked to leave.
func (h conflictingAppOnHost) isMoving() bool {
	return !h.app.KeepsData() && h.app.group == nil && !h.app.IsJob() && slices.ContainsFunc(h.copies, func(c *copyPlan) bool {
		return c.yieldsTo != nil || c.Leaving != "" ||
			slices.ContainsFunc(h.app.replacements, func(r *copyPlan) bool { return r.Relief.N == c.N })
	})
}

// willLeaveHostAnyway reports whether an app is expected to leave a host anyway. That applies to a running job, to a surge copy,
// and to a copy that a user is already moving.
func (p *antiAffinityPlanner) willLeaveHostAnyway(h *hostPlan, x conflictingAppOnHost) bool {
	return x.app.IsJob() && !x.app.dataHosts[h] || h.copiesByApp[x.app.Spec.Name] > len(x.copies) || slices.ContainsFunc(x.copies, p.view.isTransferring)
}

// stayReason returns why the first of two conflicting apps cannot move off their shared host, or "" if it can.
func (p *antiAffinityPlanner) stayReason(x, other conflictingAppOnHost) string {
	switch a := x.app; {
	case a.Spec.PerHost && (a.KeepsData() || !a.avoids(other.app)):
		return "it runs on each host (per_host)"
	case a.Spec.PerHost:
		return ""
	case a.group != nil:
		return "its " + a.group.String() + " is there, and only ganglion move takes that along"
	case a.KeepsData() || len(x.copies) == 0:
		return "its data is there, and only ganglion move takes it along"
	}

	c := x.copies[0]
	n := x.app.placementRequestFor(c.Key(), c.Version, c.Ports)
	n.moving = true
	if p.scheduler.choose(n) == nil {
		return "no other host will do: " + p.scheduler.whyOtherHostsRefuse(n, c.host)
	}
	return ""
}

// recordConflict records why an app's copies stay on a host although place.avoid forbids it.
func (p *antiAffinityPlanner) recordConflict(h *hostPlan, x, other conflictingAppOnHost) {
	why := "stays on " + h.Name + " although that has " + x.app.antiAffinityConflictText(other.app, h) + "; " + p.stayReason(x, other)
	for _, c := range x.copies {
		p.draft.recordUnplaced(c.Key(), why)
	}
}
