package planner

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// groupPlan is a group with its members. The scheduler offers their copies only its site, so no
// planner but groupPlanner can take one elsewhere.
type groupPlan struct {
	*topology.Group
	apps  []*appPlan
	homes []topology.AppHome
	moves []topology.AppTransfer
	// site is the host of its data, or else of its copies. It is nil while the group has neither, and if
	// the host of its data was removed.
	site *hostPlan
	goal *hostPlan // to which a user moves a group without data

	to      *hostPlan // the host to which it moves
	waits   string    // the step of that move, or why a move that is due cannot begin
	closing bool      // it is about to stop, so no run of a job begins
	held    bool      // it stops for that move, so no other planner changes its copies

	fits    map[*hostPlan]groupFit // see refusal
	holders []string               // see mirrorPlanner.groupHolders
}

// groupFit is why a host refuses a group, with the use of the host for which that holds.
type groupFit struct {
	copies int
	cpu    float64
	memory int64
	why    string
}

// findGroups gives each member its group, and each group its site.
func (v *meshView) findGroups() {
	plans := map[*topology.Group]*groupPlan{}
	for _, a := range v.apps {
		group := v.state.Group(a.Spec.Name)
		if group == nil {
			continue
		}
		if plans[group] == nil {
			plans[group] = &groupPlan{Group: group, homes: v.state.HomesOf(group), moves: v.state.TransfersOf(group)}
			v.groups = append(v.groups, plans[group])
		}
		a.group = plans[group]
		a.group.apps = append(a.group.apps, a)
	}
	for _, g := range v.groups {
		for _, a := range g.apps {
			for _, owner := range []string{a.Spec.Run.NetworkApp(), a.Versions[a.Stable].Run.NetworkApp()} {
				if other := g.member(owner); other != nil {
					other.ownsNamespace = true
				}
			}
		}
		for _, c := range g.copies() {
			if len(g.homes) == 0 {
				g.goal = cmp.Or(g.goal, v.byName[c.Goal])
			}
			c.Goal, c.returns = "", false
		}
		g.site = g.findSite(v)
	}
}

// findSite returns the host on which a group runs. Apps without data that have just become a group
// may run on several. They gather on the one with the most copies that takes all.
func (g *groupPlan) findSite(v *meshView) *hostPlan {
	if len(g.homes) > 0 {
		return v.homeHost(&g.homes[0].Home)
	}
	var hosts []*hostPlan
	copies := map[*hostPlan]int{}
	for _, c := range g.copies() {
		if _, ok := copies[c.host]; !ok {
			hosts = append(hosts, c.host)
		}
		copies[c.host] += one(c.Leaving == "")
	}
	if len(hosts) == 0 {
		return nil
	}
	return slices.MinFunc(hosts, func(x, y *hostPlan) int {
		return cmp.Or(cmp.Compare(one(g.refusal(x) != ""), one(g.refusal(y) != "")), cmp.Compare(copies[y], copies[x]), cmp.Compare(x.Name, y.Name))
	})
}

func (g *groupPlan) member(name string) *appPlan {
	if i, ok := slices.BinarySearch(g.Apps, name); ok {
		return g.apps[i]
	}
	return nil
}

// copies returns the copies of all members, except finished runs.
func (g *groupPlan) copies() (list []*copyPlan) {
	for _, a := range g.apps {
		list = append(list, slices.DeleteFunc(a.all(), func(c *copyPlan) bool { return c.spent })...)
	}
	return list
}

// Surges reports whether the app may have surge copies. The owner of a network namespace may not,
// because the apps that have joined it would not follow.
func (a *appPlan) Surges() bool { return !a.ownsNamespace && a.App.Surges() }

// BlueGreen reports whether the app proves new versions in a second set of copies.
func (a *appPlan) BlueGreen() bool { return !a.ownsNamespace && a.App.BlueGreen() }

// held reports whether the app's group is stopping for a move.
func (a *appPlan) held() bool { return a.group != nil && a.group.held }

// groupMoves reports whether the app's group is on its way to another host.
func (a *appPlan) groupMoves() bool {
	return a.group != nil && (a.group.to != nil || len(a.group.moves) > 0)
}

// strays reports whether a copy is not on the host of its group, as after the app has joined that.
func (c *copyPlan) strays() bool {
	g := c.app.group
	return g != nil && g.site != nil && g.site != c.host
}

// groupAllows reports whether a host is the site of the copy's group, or could become it.
func (n *need) groupAllows(h *hostPlan) bool {
	g := n.group
	return g == nil || g.site == h || g.site == nil && len(g.homes) == 0 && g.refusal(h) == ""
}

// groupRefuses returns why groupAllows refuses a host.
func (n *need) groupRefuses(h *hostPlan) string {
	switch g := n.group; {
	case len(g.homes) > 0:
		return "without the data of its " + g.String() + ", which is on " + g.homes[0].Host
	case g.site != nil:
		return "not " + g.site.Name + ", where its " + g.String() + " runs"
	}
	return n.group.refusal(h)
}

// refusal returns why a host cannot have all copies that the group is to run, or "". The words are
// those of a filter. Each member asks about each host, so the result is kept until the host changes.
func (g *groupPlan) refusal(h *hostPlan) string {
	fit, ok := g.fits[h]
	if now := (groupFit{h.copies, h.cpu, h.memory, fit.why}); !ok || fit != now {
		if now.why = g.tryHost(h, true); g.fits == nil {
			g.fits = map[*hostPlan]groupFit{}
		}
		fit, g.fits[h] = now, now
	}
	return fit.why
}

// tryHost returns why a host cannot have the group's placed copies, or "". With whole, the copies that
// have no place yet must fit too.
func (g *groupPlan) tryHost(h *hostPlan, whole bool) string {
	trial := *h
	trial.perApp, trial.ports = map[string]int{}, maps.Clone(h.ports)
	for _, a := range g.apps {
		of := " for " + a.Spec.Name + " of " + g.String()
		n := a.looseNeed(0, a.Version, nil)
		if why := firstRefusal(hostFilters, n, h); why != "" {
			if a.fit(h).refused != "" {
				why += of
			}
			return why
		}
		var coming []topology.Placement
		for _, c := range a.copies {
			if c.host != h && !c.spent {
				coming = append(coming, c.Placement)
			}
		}
		if whole {
			for _, number := range a.awaitedCopies() {
				coming = append(coming, topology.Placement{N: number, Version: a.Version})
			}
		}
		for _, p := range coming {
			n := a.looseNeed(p.N, p.Version, p.Ports)
			if why := firstRefusal(capacityFilters, n, &trial); why != "" {
				return why + of
			}
			trial.take(a, n.placeOn(&trial, p.Version))
		}
	}
	return ""
}

// awaitedCopies returns the numbers of the copies that an app lacks, or will lack at its next run.
func (a *appPlan) awaitedCopies() []int {
	switch {
	case a.Stopped && !a.AwaitsData:
		return nil
	case !a.IsJob():
		return a.vacancies()
	case a.running() == nil && (a.Spec.Schedule != "" || a.Job.Active() || a.Job.Run.Version != a.Version):
		return []int{0}
	}
	return nil
}

// looseNeed returns the requirements of a member's copy for a host to which its whole group goes.
func (a *appPlan) looseNeed(number int, version string, keep map[string]int) *need {
	n := a.need(topology.CopyKey{App: a.Spec.Name, N: number}, version, keep)
	n.group, n.home, n.goal, n.moving = nil, nil, "", true
	return n
}

// score returns the score of a host for the whole group.
func (g *groupPlan) score(h *hostPlan) score {
	s := score{load: h.load(), name: h.Name}
	for _, a := range g.apps {
		s.bare, s.here = s.bare+a.emptyMounts(h), s.here-a.fit(h).prefer
	}
	s.here /= float64(len(g.apps))
	if i := slices.IndexFunc(g.apps, func(a *appPlan) bool { return a.neighbours != nil }); i >= 0 {
		s.apart = g.apps[i].apart(h)
	}
	return s
}

// otherHost returns the best host for a group apart from its site, or nil. A member that fits
// nowhere does not keep the others from moving.
func (sc *scheduler) otherHost(g *groupPlan) (best *hostPlan) {
	for _, whole := range []bool{true, false} {
		var least score
		for _, h := range sc.view.hosts {
			s := g.score(h)
			if h != g.site && (best == nil || s.compare(least) < 0) && g.tryHost(h, whole) == "" {
				best, least = h, s
			}
		}
		if best != nil {
			break
		}
	}
	return best
}

// otherHostRefusal sums up why otherHost has found none.
func (sc *scheduler) otherHostRefusal(g *groupPlan) string {
	return sc.sumUp(g.site, func(h *hostPlan) string { return g.tryHost(h, false) })
}

// groupWaitReason returns why a copy waits for the site of its group.
func (sc *scheduler) groupWaitReason(n *need) string {
	g := n.group
	switch {
	case g.site == nil || len(g.homes) > 0 && !g.site.obs.Alive:
		if n.home == nil {
			n = g.member(g.homes[0].App).need(g.homes[0].Key(), g.member(g.homes[0].App).Version, nil)
			return "needs the data of " + n.key.String() + " in its " + g.String() + ", and " + sc.dataWaitReason(n)
		}
		return sc.dataWaitReason(n)
	case g.waits != "":
		return "its " + g.String() + " " + g.waits
	}
	return "needs " + g.site.Name + ", where its " + g.String() + " runs; that host is ruled out: " + cmp.Or(g.site.refuses(n), "the copy is to leave it")
}

// pinned reports whether a group has a host, or waits for one.
func (g *groupPlan) pinned() bool { return g != nil && (g.site != nil || len(g.homes) > 0) }

// beginsEmpty reports whether all members with data begin without it when their host is lost.
func (g *groupPlan) beginsEmpty() bool {
	return !slices.ContainsFunc(g.homes, func(h topology.AppHome) bool { return !g.member(h.App).BeginsWithout(h.Home) })
}

// groupStayReason returns why a group cannot leave its site by itself, or "" if it can.
func (sc *scheduler) groupStayReason(g *groupPlan) string {
	alive := g.site != nil && g.site.obs.Alive
	switch {
	case len(g.homes) > 0 && alive:
		return "the data of its " + g.String() + " is there; ganglion move " + g.homes[0].App + " HOST takes all"
	case !g.beginsEmpty():
		return "the data of its " + g.String() + " is there"
	}
	for _, a := range g.apps {
		if !a.replace && !a.Spec.Singleton && !alive && g.site != nil {
			return "app " + a.Spec.Name + " of its group says disconnect = keep, so the group waits for its host"
		}
	}
	if slices.ContainsFunc(sc.view.hosts, func(h *hostPlan) bool { return h != g.site && (g.tryHost(h, false) == "" || g.soon(h)) }) {
		return ""
	}
	return sc.otherHostRefusal(g)
}

// soon reports whether a host that refuses a group may take it shortly.
func (g *groupPlan) soon(h *hostPlan) bool {
	return !slices.ContainsFunc(g.apps, func(a *appPlan) bool { return !h.soon(a.looseNeed(0, a.Version, nil)) })
}

// groupsTogether returns apps with the members of each group behind its first one. A group then
// takes its room before another one chooses its host.
func (v *meshView) groupsTogether(apps []*appPlan) []*appPlan {
	if len(v.groups) == 0 {
		return apps
	}
	order, seen := make([]*appPlan, 0, len(apps)), map[*groupPlan]bool{}
	for _, a := range apps {
		if a.group == nil {
			order = append(order, a)
		} else if !seen[a.group] {
			seen[a.group], order = true, append(order, a.group.apps...)
		}
	}
	return order
}

// revertRefusal returns why the settings or the group of an app do not allow its stable version back, or "".
func (v *meshView) revertRefusal(a *appPlan) string {
	if err := a.CheckRollback(a.Stable); err != nil {
		return err.Error()
	}
	if a.group == nil {
		return ""
	}
	revert := topology.SetRollout{App: a.Spec.Name, Rollout: a.Rollout, Revert: true}
	if _, result := v.state.Apply(v.state.Revision()+1, topology.Command{SetRollout: &revert}); result.Err != nil {
		return result.Err.Why
	}
	return ""
}

// groupsOf returns the members of the groups of apps, except for a group of one.
func groupsOf(s *topology.State, apps []intent.App) (list [][]string) {
	seen := map[*topology.Group]bool{nil: true}
	for _, a := range apps {
		if g := s.Group(a.Name); !seen[g] && len(g.Apps) > 1 {
			seen[g], list = true, append(list, g.Apps)
		}
	}
	return list
}
