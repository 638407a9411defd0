package planner

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// avoidance holds an app's part in the rules of place.avoid. It is zero for an app that no rule
// concerns.
type avoidance struct {
	rivals []*appPlan         // the apps that it avoids or that avoid it, by name
	data   map[*hostPlan]bool // hosts that have its data, or are receiving it
}

// findRivals applies each rule of place.avoid to both of its apps.
func (v *meshView) findRivals() {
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
	for _, a := range v.apps {
		if len(a.rivals) == 0 || !a.KeepsData() {
			continue
		}
		a.data = map[*hostPlan]bool{}
		for i, home := range a.Homes {
			a.data[v.homeHost(&a.Homes[i])] = true
			if x, ok := v.state.Transfer(topology.CopyKey{App: a.Spec.Name, N: home.N}); ok {
				a.data[v.byName[x.To]] = true
			}
		}
	}
}

// occupies reports whether an app keeps its rivals off a host. Its data counts too, because its
// copy can return to no other host.
func (a *appPlan) occupies(h *hostPlan) bool { return h.perApp[a.Spec.Name] > 0 || a.data[h] }

// rivalOn returns a rival that occupies a host, or nil.
func (a *appPlan) rivalOn(h *hostPlan) *appPlan {
	for _, rival := range a.rivals {
		if rival.occupies(h) {
			return rival
		}
	}
	return nil
}

// avoids reports whether the app itself declares the rule against a rival.
func (a *appPlan) avoids(rival *appPlan) bool {
	return slices.Contains(a.Spec.Place.Avoid, rival.Spec.Name)
}

// rivalText describes a rival on a host. The words follow "with" or "has".
func (a *appPlan) rivalText(rival *appPlan, h *hostPlan) string {
	what := "a copy of "
	if h.perApp[rival.Spec.Name] == 0 {
		what = "the data of "
	}
	if a.avoids(rival) {
		return what + rival.Spec.Name + ", which " + a.Spec.Name + " avoids"
	}
	return what + rival.Spec.Name + ", which avoids " + a.Spec.Name
}

// rivalsAllow reports whether place.avoid allows the copy on a host. A rule never keeps a copy from
// its data, or a singleton from renewing its place: if the two apps cannot part, both run.
func (n *need) rivalsAllow(h *hostPlan) bool {
	return len(n.app.rivals) == 0 || n.home != nil || n.stays == h || n.app.rivalOn(h) == nil
}

// fillOrder returns the apps in the order in which they get new copies: by name, unless some avoid
// each other. Then an app that names its hosts chooses first, and one that declares a rule last.
func (v *meshView) fillOrder() []*appPlan {
	turn := func(a *appPlan) int {
		switch {
		case len(a.rivals) > 0 && a.unnamed != nil:
			return -1
		case slices.ContainsFunc(a.rivals, a.avoids):
			return 1
		}
		return 0
	}
	if !slices.ContainsFunc(v.apps, func(a *appPlan) bool { return len(a.rivals) > 0 }) {
		return v.apps
	}
	return slices.SortedStableFunc(slices.Values(v.apps), func(x, y *appPlan) int { return cmp.Compare(turn(x), turn(y)) })
}

// mustYield reports whether a copy has to leave its host to a rival.
func (c *copyPlan) mustYield() bool { return c.yieldsTo != nil && c.yieldsTo.occupies(c.host) }

// restsSoon reports whether an app's rollout is about to end because it has no copy to change, as
// after an apply that only adds a rule.
func (a *appPlan) restsSoon(t *tally) bool {
	return a.changing() && !a.halted && a.Stable == a.Version && t.outdated+t.unsettled+len(a.surge) == 0
}

// avoidPlanner separates rivals that share a host, as they may after a new rule. It only marks the
// copies that yield; the other planners move them. A copy moves only to a host without rivals, so
// each move ends a conflict and begins none.
type avoidPlanner struct {
	view      *meshView
	scheduler *scheduler
	draft     *draft
}

// party is one of two rivals on a host.
type party struct {
	app    *appPlan
	copies []*copyPlan // its regular copies there
}

func (p *avoidPlanner) plan() {
	for _, a := range p.view.apps {
		for _, b := range a.rivals {
			if a.Spec.Name > b.Spec.Name {
				continue // each pair once
			}
			for _, h := range p.view.hosts {
				if a.occupies(h) && b.occupies(h) && h.Drain == topology.DrainNone {
					p.separate(h, a.partyOn(h), b.partyOn(h))
				}
			}
		}
	}
}

func (a *appPlan) partyOn(h *hostPlan) party {
	x := party{app: a}
	for _, c := range a.copies {
		if c.host == h && !c.spent {
			x.copies = append(x.copies, c)
		}
	}
	return x
}

// separate lets one of two rivals yield: the one that has begun to move, or else the first that can
// move. An app that declares the rule comes first, then the one with fewer copies on the host.
func (p *avoidPlanner) separate(h *hostPlan, x, y party) {
	if xs, ys := x.app.avoids(y.app), y.app.avoids(x.app); ys && (!xs || len(y.copies) < len(x.copies)) {
		x, y = y, x
	}
	switch {
	case x.moving():
		x.yield(y)
	case y.moving():
		y.yield(x)
	case p.passing(h, x) || p.passing(h, y):
	case p.stayReason(x, y) == "":
		x.yield(y)
	case p.stayReason(y, x) == "":
		y.yield(x)
	case h.fresh:
		p.report(h, x, y)
		p.report(h, y, x)
	}
}

func (x party) yield(to party) {
	for _, c := range x.copies {
		c.yieldsTo = cmp.Or(c.yieldsTo, to.app)
	}
}

// moving reports whether a party's copies have begun to leave the host, or are marked to.
func (x party) moving() bool {
	return !x.app.KeepsData() && x.app.group == nil && !x.app.IsJob() && slices.ContainsFunc(x.copies, func(c *copyPlan) bool {
		return c.yieldsTo != nil || c.Leaving != "" ||
			slices.ContainsFunc(x.app.replacements, func(r *copyPlan) bool { return r.Relief.N == c.N })
	})
}

// passing reports whether a party's stay on a host may end by itself: it is a run of a job, a surge
// copy, or a copy that a user moves with its data.
func (p *avoidPlanner) passing(h *hostPlan, x party) bool {
	return x.app.IsJob() && !x.app.data[h] || h.perApp[x.app.Spec.Name] > len(x.copies) || slices.ContainsFunc(x.copies, p.view.transferring)
}

// stayReason returns why a party cannot leave its host to another, or "" if it can.
func (p *avoidPlanner) stayReason(x, other party) string {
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
	n := x.app.need(c.Key(), c.Version, c.Ports)
	n.moving = true
	if p.scheduler.choose(n) == nil {
		return "no other host will do: " + p.scheduler.refusalExcept(n, c.host)
	}
	return ""
}

// report records why the copies of a party stay beside a rival.
func (p *avoidPlanner) report(h *hostPlan, x, other party) {
	why := "stays on " + h.Name + " although that has " + x.app.rivalText(other.app, h) + "; " + p.stayReason(x, other)
	for _, c := range x.copies {
		p.draft.unplaced(c.Key(), why)
	}
}
