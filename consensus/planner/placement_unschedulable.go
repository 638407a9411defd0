package planner

import (
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// This file finds unschedulable copies. Such a copy has lost its host to an outage, a drain or a removal. No other host can
// run it, not even with the app's last stable version. A new version is therefore not the cause, so its rollout skips the
// copy and finishes without it. When a host becomes available, the copy gets the version that is stable by then.

// silentHostTimeout is how long rollouts wait for a host that is alive in gossip but does not report
// to the leader.
const silentHostTimeout = time.Minute

// markCopiesWithNoHost marks the copies that no host can run, now or soon.
func (sc *scheduler) markCopiesWithNoHost() {
	for _, a := range sc.view.apps {
		for _, c := range a.copies {
			if !c.isStoppedByUser() && !c.runEnded {
				c.noPlaceReason = sc.noHostCanRunReason(a, c)
			}
		}
		sc.countUnplaceable(a)
		a.hostsLostDuringRollout = nil
		for _, c := range a.copies {
			if c.noPlaceReason != "" && a.NewVersionNotYetStable() && c.Version == a.Version &&
				!c.stayedReadyLongEnough() && !slices.Contains(a.hostsLostDuringRollout, c.Host) {
				a.hostsLostDuringRollout = append(a.hostsLostDuringRollout, c.Host)
			}
		}
	}
}

// noHostCanRunReason returns why no host can run a placed copy. It returns "" if its own host can, or another host will
// get it.
func (sc *scheduler) noHostCanRunReason(a *appPlan, c *copyPlan) string {
	away := "host " + c.Host + " is off"
	switch {
	case c.host.isAliveButNotReporting():
		return "host " + c.Host + " does not report to the leader"
	case a.Spec.PerHost && !c.host.obs.Alive:
		return away
	case !a.isHostLost(c.host) || a.Spec.Singleton && a.lease.live || sc.gate.mayShut:
		return ""
	case a.frozen:
		return away + "; " + frozenWhy
	case sc.gate.shut:
		return away + "; " + sc.gate.whyMovesAreBlocked()
	}

	// Copies of the same version normally have the same reason, so cache it. Bypass the cache for a copy that has its own
	// constraints: the copy's home or a requested destination.
	version := c.versionAfterMove()
	why, known := a.noHostReasons[version]
	if !known || a.hasHomes() || c.Goal != "" {
		why = sc.noOtherHostReason(a, c)
		if a.noHostReasons == nil {
			a.noHostReasons = map[string]string{}
		}
		a.noHostReasons[version] = why
	}
	if why != "" {
		return away + "; " + why
	}
	return ""
}

// isAliveButNotReporting reports whether a host is alive in gossip but has not reported for silentHostTimeout.
func (h *hostPlan) isAliveButNotReporting() bool {
	return h.obs.Alive && !h.reporting && h.obs.ReportAge >= silentHostTimeout
}

// noOtherHostReason returns why a copy cannot move to any other host, or "" if it can now or soon. The code for failover,
// drains and previews shares this check, so that they agree.
func (sc *scheduler) noOtherHostReason(a *appPlan, c *copyPlan) string {
	switch {
	case a.Spec.PerHost:
		return "it is the copy of host " + c.Host + " (per_host)"
	case a.group != nil && !c.isApartFromGroup():
		return sc.groupStayReason(a.group)
	case !a.replacesLost && !a.Spec.Singleton && !c.host.obs.Alive:
		return "its app says disconnect = keep, so it waits for its host"
	case c.hasMountHome():
		return c.mountHomeReason()
	case c.host.obs.Alive && c.whyFilesCannotMove() != "":
		return c.whyFilesCannotMove()
	}

	n := a.placementRequestFor(c.Key(), c.versionAfterMove(), c.Ports)
	n.moving = true
	if sc.unpinIfDataHostLost(n); n.home != nil && n.home.IsOn(c.host.Host) {
		if c.host.obs.Alive {
			return "its data is there; ganglion move " + c.Key().String() + " HOST takes both"
		}
		return "its data is there"
	}
	return sc.noHostReason(n, c.host)
}

// versionAfterMove returns the version for a copy that moves outside a rollout. The copy keeps its version unless a
// different one has since become the app's current, stable version.
func (c *copyPlan) versionAfterMove() string {
	if c.app.Rollout.Guarded && c.app.stableVersionHasData() { // the new host could not verify the data
		return c.Version
	}
	if c.app.isRollingBack() || c.app.Stable == c.app.Version {
		return c.app.Version
	}
	return c.Version
}

// noHostReason returns why no host can run a copy, or "" if one can now or soon. The search skips the copy's current host,
// if one is given.
func (sc *scheduler) noHostReason(n *placementRequest, currentHost *hostPlan) string {
	if g := n.group; g.isPinned() {
		away := g.currentHost == nil || !g.currentHost.obs.Alive || g.currentHost.Drain != topology.DrainNone
		if g.currentHost != nil && (g.currentHost.accepts(n) || g.currentHost.mayAcceptSoon(n)) || away && sc.groupStayReason(g) == "" {
			return ""
		}
		return sc.groupWaitReason(n)
	}
	if n.home != nil {
		if h := sc.view.hostStoringData(n.home); h != nil && (h.accepts(n) || h.mayAcceptSoon(n)) {
			return ""
		}
		return sc.dataWaitReason(n)
	}

	up, taken := 0, 0
	for _, h := range sc.view.hosts {
		switch {
		case h == currentHost:
		case h.accepts(n) || h.mayAcceptSoon(n):
			return ""
		case h.reporting && h.Drain == topology.DrainNone && n.app.fit(h).refused == "" && n.antiAffinityAllows(h):
			if up++; h.staticPortRefusal(n) != "" {
				taken++
			}
		}
	}

	if up > 0 && up == taken {
		every := "every other host"
		if currentHost == nil {
			every = "every host"
		}
		return "port " + n.staticPortsText() + " is taken on " + every + " that could have it"
	}
	return sc.whyOtherHostsRefuse(n, currentHost)
}

// mayAcceptSoon reports whether a host's refusal of a copy may be temporary. That is the case if the host's status report is
// late, or if processes that are shutting down still hold resources there.
func (h *hostPlan) mayAcceptSoon(n *placementRequest) bool {
	if !h.obs.Alive || h.Drain != topology.DrainNone || n.app.fit(h).refused != "" || !n.antiAffinityAllows(h) {
		return false
	}
	return !h.isAliveButNotReporting() && (!h.reporting || h.obs.Suspect || len(h.reservingOrphans) > 0)
}

// staticPortsText lists the static ports of a copy.
func (r *placementRequest) staticPortsText() (text string) {
	for _, name := range r.ports {
		if port := r.spec.Ports[name].Static; port != 0 {
			if text != "" {
				text += " or "
			}
			text += fmt.Sprint(port)
		}
	}
	return text
}

// countUnplaceable counts the unplaced copies that no host takes, for example after a host was removed or drained.
func (sc *scheduler) countUnplaceable(a *appPlan) {
	a.unplaceable, a.unplaceableWhy = 0, ""
	missing := a.want - len(a.copies)
	if a.Spec.PerHost || a.IsJob() || a.Stopped || missing <= 0 || a.Spec.Singleton && a.lease.live {
		return
	}
	if sc.view.countOrphans(a) > 0 {
		return // the copy may fit once the app's leftover processes have stopped
	}

	for _, n := range a.missingCopyNumbers() {
		why := sc.unplacedReason(a, n)
		switch {
		case a.hasHomes(): // each copy may have its data on a different host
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

// unplacedReason returns why a missing copy cannot be scheduled. It returns "" if some host can run it, or if a surge copy
// can take its place.
func (sc *scheduler) unplacedReason(a *appPlan, number int) string {
	if a.promotableSurgeIndex() >= 0 {
		return ""
	}
	n := a.placementRequestFor(topology.CopyKey{App: a.Spec.Name, N: number}, a.stableOrCurrentVersion(), nil)
	sc.unpinIfDataHostLost(n)
	return sc.noHostReason(n, nil)
}

// countCopiesWithNoHost counts the copies, placed or not, that no host can run.
func (a *appPlan) countCopiesWithNoHost() int {
	n := a.unplaceable
	for _, c := range a.copies {
		if c.noPlaceReason != "" {
			n++
		}
	}
	return n
}

// stableOrCurrentVersion returns the last version that was rolled out successfully, or the current version if there is none.
func (a *appPlan) stableOrCurrentVersion() string {
	if a.Stable != "" {
		return a.Stable
	}
	return a.Version
}

// isExemptFromRolloutLimit reports whether a copy that is stuck on an unavailable host gives up its slot in the rollout's
// batch. Normally it does, so that one dead host cannot stall the rollout. It keeps the slot if it never became healthy and
// the new version is suspect. A version is suspect once it has failed, or once two hosts were lost while trying it.
func (c *copyPlan) isExemptFromRolloutLimit() bool {
	failed := c.app.NewVersionNotYetStable() && !c.app.Rollout.Back && c.app.Rollout.Reason != ""
	return c.noPlaceReason != "" && (c.stayedReadyLongEnough() || len(c.app.hostsLostDuringRollout) < 2 && !failed)
}

// suitableUnavailableHost names a host that would take a copy if it were not down or drained, or returns "".
func (sc *scheduler) suitableUnavailableHost(n *placementRequest) string {
	if n.group != nil && len(n.group.homes) > 0 {
		n.home = &n.group.homes[0].Home
	}
	if n.home != nil {
		if h := sc.view.hostStoringData(n.home); h != nil && (!h.obs.Alive || h.Drain != topology.DrainNone) {
			return h.Name
		}
		return ""
	}

	for _, h := range sc.view.hosts {
		switch {
		case h.obs.Alive && h.Drain == topology.DrainNone, h.staticPortRefusal(n) != "", !n.antiAffinityAllows(h):
		case n.app.unnamedHostFit != nil && n.app.fit(h) == n.app.unnamedHostFit, h.Worker && n.app.workerFit != nil:
		case h.obs.Labels == nil, n.app.fit(h).refused == "" && h.hasCapacityFor(n): // a host that never reported may fit
			return h.Name
		}
	}
	return ""
}
