package planner

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// appGroup is a group of apps that must run on the same host. Normal scheduling keeps their copies on that host. Only
// groupPlanner moves them, all together.
type appGroup struct {
	*state.ColocationGroup
	apps  []*appPlan
	homes []state.CopyDataLocation
	moves []state.AppTransfer
	// currentHost is the host of the group's data, or else of its copies. It is nil while the group has neither, and if the
	// host of its data was removed.
	currentHost   *hostPlan
	requestedHost *hostPlan // the destination that a user asked for; set only if the apps have no data

	targetHost  *hostPlan // the host to which the group is moving
	waitReason  string    // the current step of the move, or why a due move cannot begin
	aboutToStop bool      // the group is about to stop, so no job run begins
	stopping    bool      // the group is stopping for a move, so no other planner changes its copies

	fits    map[*hostPlan]groupFit // by host: the cached reason why the host cannot take the group
	holders []string               // the hosts of the group's mirrors; see mirrorPlanner.groupHolders
}

// groupFit caches why a group does not fit on a host. It stays valid while the host's resource use
// matches the stored values.
type groupFit struct {
	copies int
	cpu    float64
	memory int64
	why    string
}

// findGroups collects the apps that must share a host into groups, and finds each group's current host.
func (v *meshView) findGroups() {
	plans := map[*state.ColocationGroup]*appGroup{}
	for _, a := range v.apps {
		group := v.state.ColocationGroup(a.Spec.Name)
		if group == nil {
			continue
		}
		if plans[group] == nil {
			plans[group] = &appGroup{ColocationGroup: group, homes: v.state.DataLocationsOf(group), moves: v.state.TransfersOf(group)}
			v.groups = append(v.groups, plans[group])
		}
		a.group = plans[group]
		a.group.apps = append(a.group.apps, a)
	}

	v.markReturningApps() // before the goals of groups are merged
	for _, g := range v.groups {
		for _, a := range g.apps {
			for _, owner := range []string{a.Spec.Run.NetworkApp(), a.Versions[a.Stable].Run.NetworkApp()} {
				if other := g.member(owner); other != nil {
					other.ownsNamespace = true
				}
			}
		}

		// A user's move of one member applies to the whole group.
		for _, c := range g.copies() {
			if len(g.homes) == 0 {
				g.requestedHost = cmp.Or(g.requestedHost, v.byName[c.Goal])
			}
			c.Goal, c.returnsAfterReboot = "", false
		}
		g.currentHost = g.findCurrentHost(v)
	}
}

// findCurrentHost returns the host on which a group runs. Apps without data that have only just formed a group may still run
// on several hosts. Of those, it prefers a host that fits the whole group, and then the one with the most copies.
func (g *appGroup) findCurrentHost(v *meshView) *hostPlan {
	if len(g.homes) > 0 {
		return v.hostStoringData(&g.homes[0].Home)
	}
	if c := g.copyWithMountHome(); c != nil {
		return c.host
	}

	var hosts []*hostPlan
	copies := map[*hostPlan]int{}
	for _, c := range g.copies() {
		if _, ok := copies[c.host]; !ok {
			hosts = append(hosts, c.host)
		}
		copies[c.host] += countIf(c.Leaving == "")
	}
	if len(hosts) == 0 {
		return g.lastHost(v)
	}

	return slices.MinFunc(hosts, func(x, y *hostPlan) int {
		return cmp.Or(cmp.Compare(countIf(g.whyDoesNotFitOnCached(x) != ""), countIf(g.whyDoesNotFitOnCached(y) != "")),
			cmp.Compare(copies[y], copies[x]), cmp.Compare(x.Name, y.Name))
	})
}

func (g *appGroup) member(name string) *appPlan {
	if i, ok := slices.BinarySearch(g.Apps, name); ok {
		return g.apps[i]
	}
	return nil
}

// copies returns the copies of all members, except finished runs.
func (g *appGroup) copies() (list []*copyPlan) {
	for _, a := range g.apps {
		list = append(list, slices.DeleteFunc(a.allCopies(), func(c *copyPlan) bool { return c.runEnded })...)
	}
	return list
}

// isGroupStopping reports whether the app's group is stopping for a move.
func (a *appPlan) isGroupStopping() bool { return a.group != nil && a.group.stopping }

// isGroupMoving reports whether the app's group is moving to another host.
func (a *appPlan) isGroupMoving() bool {
	return a.group != nil && (a.group.targetHost != nil || len(a.group.moves) > 0)
}

// isApartFromGroup reports whether a copy runs on a different host from the rest of its group. This
// happens when the requirement is added to a running app.
func (c *copyPlan) isApartFromGroup() bool {
	g := c.app.group
	return g != nil && g.currentHost != nil && g.currentHost != c.host
}

// groupAllows reports whether a host is the one where the copy's group runs, or could become that host.
func (r *placementRequest) groupAllows(h *hostPlan) bool {
	g := r.group
	return g == nil || g.currentHost == h || g.currentHost == nil && len(g.homes) == 0 && g.whyDoesNotFitOnCached(h) == ""
}

// groupRefusal returns why groupAllows refuses a host.
func (r *placementRequest) groupRefusal(h *hostPlan) string {
	switch g := r.group; {
	case len(g.homes) > 0:
		return "without the data of its " + g.String() + ", which is on " + g.homes[0].Host
	case g.currentHost != nil:
		return "not " + g.currentHost.Name + ", where its " + g.String() + " runs"
	}
	return r.group.whyDoesNotFitOnCached(h)
}

// whyDoesNotFitOnCached returns why a host cannot take all copies of the group, or "". The text is worded like that of filter.explain.
// Every member app checks every host, so the result is cached until the host's resource use changes.
func (g *appGroup) whyDoesNotFitOnCached(h *hostPlan) string {
	fit, ok := g.fits[h]
	if now := (groupFit{h.copies, h.cpu, h.memory, fit.why}); !ok || fit != now {
		if now.why = g.whyDoesNotFitOn(h, true); g.fits == nil {
			g.fits = map[*hostPlan]groupFit{}
		}
		fit, g.fits[h] = now, now
	}
	return fit.why
}

// whyDoesNotFitOn returns why a host cannot have the group's placed copies, or "". If includeUnplaced is set, the copies
// that are not placed yet must fit too.
func (g *appGroup) whyDoesNotFitOn(h *hostPlan, includeUnplaced bool) string {
	return g.findRefusal(h, includeUnplaced).String()
}

func (g *appGroup) findRefusal(h *hostPlan, includeUnplaced bool) hostRefusal {
	trial := *h
	trial.copiesByApp, trial.ports = map[string]int{}, maps.Clone(h.ports)

	for _, a := range g.apps {
		forMember := " for " + a.Spec.Name + " of " + g.String()
		n := a.placementRequestForGroupMove(0, a.Version, nil)
		if why := firstRefusal(hostFilters, n, h); why.text != "" {
			if a.fit(h).refused != "" {
				why.text += forMember
			}
			return why
		}

		var coming []state.Placement
		for _, c := range a.copies {
			if c.host != h && !c.runEnded {
				coming = append(coming, c.Placement)
			}
		}
		if includeUnplaced {
			for _, number := range a.copiesToPlace() {
				coming = append(coming, state.Placement{N: number, Version: a.Version})
			}
		}

		// Reserve each copy's resources on the scratch clone of the host, so that the next copy is checked against what is
		// left.
		for _, p := range coming {
			n := a.placementRequestForGroupMove(p.N, p.Version, p.Ports)
			if why := firstRefusal(capacityFilters, n, &trial); why.text != "" {
				why.text += forMember
				return why
			}
			trial.reserve(a, n.buildPlacement(&trial, p.Version))
		}
	}
	return hostRefusal{}
}

// copiesToPlace returns the numbers of the copies that an app lacks, or that a job will need for its next run.
func (a *appPlan) copiesToPlace() []int {
	switch {
	case a.Stopped && !a.AwaitsData:
		return nil
	case !a.IsJob():
		return a.missingCopyNumbers()
	case a.currentRunCopy() == nil && (a.Spec.Schedule != "" || a.Job.Active() || a.Job.Run.Version != a.Version):
		return []int{0}
	}
	return nil
}

// placementRequestForGroupMove returns a copy's requirements for a new host, when its app moves together with its
// group. It drops the constraints that pin the copy to one host, such as the location of its data.
func (a *appPlan) placementRequestForGroupMove(number int, version string, currentPorts map[string]int) *placementRequest {
	n := a.placementRequestFor(topology.CopyKey{App: a.Spec.Name, N: number}, version, currentPorts)
	n.unbind()
	n.group, n.requestedHost, n.moving = nil, "", true
	return n
}

// score returns the score of a host for the whole group.
func (g *appGroup) score(h *hostPlan) score {
	s := score{load: h.load(), name: h.Name}
	for _, a := range g.apps {
		s.emptyMounts, s.copiesHere = s.emptyMounts+a.countEmptyMounts(h), s.copiesHere-a.fit(h).prefer
	}
	s.copiesHere /= float64(len(g.apps))
	if i := slices.IndexFunc(g.apps, func(a *appPlan) bool { return a.composeSiblings != nil }); i >= 0 {
		s.separatedNeighbours = g.apps[i].countProjectAppsElsewhere(h)
	}
	return s
}

// bestOtherHost returns the best host for a group other than its current one, or nil. If no host has room for the group's
// unplaced copies too, it settles for one that fits the placed copies.
func (sc *scheduler) bestOtherHost(g *appGroup) (best *hostPlan) {
	for _, whole := range []bool{true, false} {
		var least score
		for _, h := range sc.view.hosts {
			s := g.score(h)
			if h != g.currentHost && (best == nil || s.compare(least) < 0) && g.whyDoesNotFitOn(h, whole) == "" {
				best, least = h, s
			}
		}
		if best != nil {
			break
		}
	}
	return best
}

// whyOtherHostsRefuseGroup summarizes why bestOtherHost has found no host.
func (sc *scheduler) whyOtherHostsRefuseGroup(g *appGroup) string {
	return sc.summarizeRefusals(g.currentHost, func(h *hostPlan) hostRefusal { return g.findRefusal(h, false) })
}

// groupWaitReason returns why a copy waits for the host of its group.
func (sc *scheduler) groupWaitReason(n *placementRequest) string {
	g := n.group
	switch {
	case g.currentHost == nil || len(g.homes) > 0 && !g.currentHost.obs.Alive:
		if n.home == nil {
			n = g.member(g.homes[0].App).placementRequestFor(g.homes[0].Key(), g.member(g.homes[0].App).Version, nil)
			return "needs the data of " + n.key.String() + " in its " + g.String() + ", and " + sc.dataWaitReason(n)
		}
		return sc.dataWaitReason(n)
	case g.waitReason != "":
		return "its " + g.String() + " " + g.waitReason
	}
	return "needs " + g.currentHost.Name + ", where its " + g.String() +
		" runs; that host is ruled out: " + cmp.Or(g.currentHost.refusal(n), "the copy is to leave it")
}

// isPinned reports whether a group is bound to a host: it runs there, or waits for its data there. g may be nil.
func (g *appGroup) isPinned() bool {
	return g != nil && (g.currentHost != nil || len(g.homes) > 0)
}

// mayRestartWithoutData reports whether all members with data may restart without that data when their host is lost.
func (g *appGroup) mayRestartWithoutData() bool {
	return g.copyWithMountHome() == nil &&
		!slices.ContainsFunc(g.homes, func(h state.CopyDataLocation) bool { return !g.member(h.App).MayStartWithoutData(h.Home) })
}

// groupStayReason returns why a group cannot leave its host without a user's request, or "" if it can.
func (sc *scheduler) groupStayReason(g *appGroup) string {
	alive := g.currentHost != nil && g.currentHost.obs.Alive
	switch c := g.copyWithMountHome(); {
	case c != nil:
		return c.mountHomeReason()
	case len(g.copies()) > 0 && g.whyAbsentMemberHolds(sc.view, nil) != "":
		return g.whyAbsentMemberHolds(sc.view, nil)
	case len(g.homes) > 0 && alive:
		return "the data of its " + g.String() + " is there; ganglion move " + g.homes[0].App + " HOST takes all"
	case !g.mayRestartWithoutData():
		return "the data of its " + g.String() + " is there"
	case alive && g.whyFilesCannotMove() != "":
		return g.whyFilesCannotMove()
	}
	for _, a := range g.apps {
		if !a.replacesLost && !a.Spec.Singleton && !alive && g.currentHost != nil {
			return "app " + a.Spec.Name + " of its group says disconnect = keep, so the group waits for its host"
		}
	}
	if slices.ContainsFunc(sc.view.hosts, func(h *hostPlan) bool {
		return h != g.currentHost && (g.whyDoesNotFitOn(h, false) == "" || g.mayFitSoon(h))
	}) {
		return ""
	}
	return sc.whyOtherHostsRefuseGroup(g)
}

// mayFitSoon reports whether the group's apps may shortly fit on a host that cannot take them now.
func (g *appGroup) mayFitSoon(h *hostPlan) bool {
	return !slices.ContainsFunc(g.apps, func(a *appPlan) bool { return !h.mayAcceptSoon(a.placementRequestForGroupMove(0, a.Version, nil)) })
}

// sortGroupsTogether reorders apps so that the members of each group follow its first member. One group then reserves all
// its capacity before the next chooses a host.
func (v *meshView) sortGroupsTogether(apps []*appPlan) []*appPlan {
	if len(v.groups) == 0 {
		return apps
	}
	order, seen := make([]*appPlan, 0, len(apps)), map[*appGroup]bool{}
	for _, a := range apps {
		if a.group == nil {
			order = append(order, a)
		} else if !seen[a.group] {
			seen[a.group], order = true, append(order, a.group.apps...)
		}
	}
	return order
}

// rollbackRefusal returns why an app's settings or its group forbid a rollback to the stable version, or "".
func (v *meshView) rollbackRefusal(a *appPlan) string {
	if err := a.CheckRollback(a.Stable); err != nil {
		return err.Error()
	}
	if a.group == nil {
		return ""
	}
	revert := state.SetRollout{App: a.Spec.Name, Rollout: a.Rollout, Revert: true}
	if _, result := v.state.Apply(v.state.Revision()+1, state.Command{SetRollout: &revert}); result.Err != nil {
		return result.Err.Why
	}
	return ""
}

// groupMemberNames returns the member names of each group that one of apps belongs to. It omits groups of a single app.
func groupMemberNames(s *state.State, apps []intent.App) (list [][]string) {
	seen := map[*state.ColocationGroup]bool{nil: true}
	for _, a := range apps {
		if g := s.ColocationGroup(a.Name); !seen[g] && len(g.Apps) > 1 {
			seen[g], list = true, append(list, g.Apps)
		}
	}
	return list
}
