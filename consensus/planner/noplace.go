package planner

import (
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// A copy has no place while its host is off, drained or removed and no other host takes it,
// even at the stable version. This is not a failure of the version on trial: a rollout ignores
// the copy and ends without it. When a place appears, the copy gets the version that is stable
// by then.

// silentLong is how long rollouts wait for a host that is alive in gossip but does not report
// to the leader.
const silentLong = time.Minute

// findPlaceless marks the copies that have no place.
func (sc *scheduler) findPlaceless() {
	for _, a := range sc.view.apps {
		for _, c := range a.copies {
			if !c.idle() && !c.spent {
				c.noPlace = sc.placelessReason(a, c)
			}
		}
		sc.countUnplaceable(a)
		a.lostOnTrial = nil
		for _, c := range a.copies {
			if c.noPlace != "" && a.OnTrial() && c.Version == a.Version && !c.wasProved() && !slices.Contains(a.lostOnTrial, c.Host) {
				a.lostOnTrial = append(a.lostOnTrial, c.Host)
			}
		}
	}
}

// placelessReason returns why a placed copy has no place; empty if it has one, or is to get
// one.
func (sc *scheduler) placelessReason(a *appPlan, c *copyPlan) string {
	away := "host " + c.Host + " is off"
	switch {
	case c.host.silent():
		return "host " + c.Host + " does not report to the leader"
	case a.Spec.PerHost && !c.host.obs.Alive:
		return away
	case !a.lost(c.host) || a.Spec.Singleton && a.lease.live || sc.gate.wary:
		return ""
	case a.frozen:
		return away + "; " + frozenWhy
	case sc.gate.shut:
		return away + "; " + sc.gate.why()
	}
	version := c.versionElsewhere()
	why, known := a.nowhere[version]
	if !known || a.KeepsData() || c.Goal != "" {
		why = sc.noOtherHostReason(a, c)
		if a.nowhere == nil {
			a.nowhere = map[string]string{}
		}
		a.nowhere[version] = why
	}
	if why != "" {
		return away + "; " + why
	}
	return ""
}

// silent reports whether a host is alive in gossip but has not reported for silentLong.
func (h *hostPlan) silent() bool { return h.obs.Alive && !h.fresh && h.obs.ReportAge >= silentLong }

// noOtherHostReason returns why no other host can run a placed copy, or "" if one can now or
// soon. Lost hosts, drains and their previews all use this answer.
func (sc *scheduler) noOtherHostReason(a *appPlan, c *copyPlan) string {
	switch {
	case a.Spec.PerHost:
		return "it is the copy of host " + c.Host + " (per_host)"
	case a.group != nil && !c.strays():
		return sc.groupStayReason(a.group)
	case !a.replace && !a.Spec.Singleton && !c.host.obs.Alive:
		return "its app says disconnect = keep, so it waits for its host"
	}
	n := a.need(c.Key(), c.versionElsewhere(), c.Ports)
	n.moving = true
	if sc.releaseHome(n); n.home != nil && n.home.IsOn(c.host.Host) {
		if c.host.obs.Alive {
			return "its data is there; ganglion move " + c.Key().String() + " HOST takes both"
		}
		return "its data is there"
	}
	return sc.noHostReason(n, c.host)
}

// versionElsewhere returns the version for a copy that moves outside a rollout. The copy keeps
// its version unless another has been proved since.
func (c *copyPlan) versionElsewhere() string {
	if c.app.rollingBack() || c.app.Stable == c.app.Version {
		return c.app.Version
	}
	return c.Version
}

// noHostReason returns why no host other than own takes a copy, or "" if one does now or soon.
// own may be nil.
func (sc *scheduler) noHostReason(n *need, own *hostPlan) string {
	if g := n.group; g.pinned() {
		away := g.site == nil || !g.site.obs.Alive || g.site.Drain != topology.DrainNone
		if g.site != nil && (g.site.accepts(n) || g.site.soon(n)) || away && sc.groupStayReason(g) == "" {
			return ""
		}
		return sc.groupWaitReason(n)
	}
	if n.home != nil {
		if h := sc.view.homeHost(n.home); h != nil && (h.accepts(n) || h.soon(n)) {
			return ""
		}
		return sc.dataWaitReason(n)
	}
	up, taken := 0, 0
	for _, h := range sc.view.hosts {
		switch {
		case h == own:
		case h.accepts(n) || h.soon(n):
			return ""
		case h.fresh && h.Drain == topology.DrainNone && n.app.fit(h).refused == "" && n.rivalsAllow(h):
			if up++; h.staticTaken(n) != "" {
				taken++
			}
		}
	}
	if up > 0 && up == taken {
		every := "every other host"
		if own == nil {
			every = "every host"
		}
		return "port " + n.staticText() + " is taken on " + every + " that could have it"
	}
	return sc.refusalExcept(n, own)
}

// soon reports whether a host that refuses a copy may take it shortly: its report is pending,
// or its orphans have yet to stop.
func (h *hostPlan) soon(n *need) bool {
	if !h.obs.Alive || h.Drain != topology.DrainNone || n.app.fit(h).refused != "" || !n.rivalsAllow(h) {
		return false
	}
	return !h.silent() && (!h.fresh || h.obs.Suspect || len(h.kept) > 0)
}

// staticText lists the static ports of a copy.
func (n *need) staticText() (text string) {
	for _, name := range n.ports {
		if port := n.spec.Ports[name].Static; port != 0 {
			if text != "" {
				text += " or "
			}
			text += fmt.Sprint(port)
		}
	}
	return text
}

// countUnplaceable counts the copies without a placement that no host takes, for example after
// a host was removed or drained.
func (sc *scheduler) countUnplaceable(a *appPlan) {
	a.unplaceable, a.unplaceableWhy = 0, ""
	missing := a.want - len(a.copies)
	if a.Spec.PerHost || a.IsJob() || a.Stopped || missing <= 0 || a.Spec.Singleton && a.lease.live {
		return
	}
	if sc.view.countOrphans(a) > 0 {
		return // the copy may fit once the orphan has stopped
	}
	for _, n := range a.vacancies() {
		why := sc.unplacedReason(a, n)
		switch {
		case a.KeepsData(): // each may have its data elsewhere
			if why != "" {
				a.unplaceable, a.unplaceableWhy = a.unplaceable+1, why
			}
		case why != "":
			a.unplaceable, a.unplaceableWhy = missing, why
			return
		default:
			return
		}
	}
}

// unplacedReason returns why no host takes a copy without a placement. It returns "" if a host
// does, or a surge copy can be promoted.
func (sc *scheduler) unplacedReason(a *appPlan, number int) string {
	if a.promotable() >= 0 {
		return ""
	}
	n := a.need(topology.CopyKey{App: a.Spec.Name, N: number}, a.provedVersion(), nil)
	sc.releaseHome(n)
	return sc.noHostReason(n, nil)
}

// missing counts the copies that have no place.
func (a *appPlan) missing() int {
	n := a.unplaceable
	for _, c := range a.copies {
		if c.noPlace != "" {
			n++
		}
	}
	return n
}

// provedVersion returns the stable version, or the current one if none was proved yet.
func (a *appPlan) provedVersion() string {
	if a.Stable != "" {
		return a.Stable
	}
	return a.Version
}

// excused reports whether a copy on a missing host is exempt from counting as exposed to the
// version on trial. One missing host counts as chance, unless the version has already failed.
// With two, the version may be the cause.
func (c *copyPlan) excused() bool {
	failed := c.app.OnTrial() && !c.app.Rollout.Back && c.app.Rollout.Reason != ""
	return c.noPlace != "" && (c.wasProved() || len(c.app.lostOnTrial) < 2 && !failed)
}

// awaitedHost names a host that is off or drained and would take a copy if it were not;
// empty if there is none.
func (sc *scheduler) awaitedHost(n *need) string {
	if n.group != nil && len(n.group.homes) > 0 {
		n.home = &n.group.homes[0].Home
	}
	if n.home != nil {
		if h := sc.view.homeHost(n.home); h != nil && (!h.obs.Alive || h.Drain != topology.DrainNone) {
			return h.Name
		}
		return ""
	}
	for _, h := range sc.view.hosts {
		switch {
		case h.obs.Alive && h.Drain == topology.DrainNone, h.staticTaken(n) != "", !n.rivalsAllow(h):
		case n.app.unnamed != nil && n.app.fit(h) == n.app.unnamed, h.Worker && n.app.onWorker != nil:
		case h.obs.Labels == nil, n.app.fit(h).refused == "" && h.hasRoomFor(n): // a host that never reported may fit
			return h.Name
		}
	}
	return ""
}
