package planner

import (
	"math"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// The reasons why the mesh does not act on a cordon.
const (
	cordonsOffWhy  = "the mesh has self_cordon=off"
	manyCordonsWhy = "too many hosts are out of service to do without it"
)

const (
	// cordonMoveDelay is how long a copy that works stays on a cordoned host. Its traffic is diverted at once, which can be
	// undone. A move cannot: it ends the copy's connections, and drops what it holds in memory.
	cordonMoveDelay = 5 * time.Minute
	forever         = time.Duration(math.MaxInt64)
)

// WhyCordonsAreIgnored returns why the mesh currently ignores cordons, or "" if it honours them. They are ignored if the feature
// is off or too many hosts are impaired. This limit is separate from the pause after a mass failure, so that hosts with full
// disks cannot block failover.
func WhyCordonsAreIgnored(s *state.State, obs state.Observations) string {
	if s.SelfCordon().Off {
		return cordonsOffWhy
	}

	hosts, impaired := 0, 0
	for h := range s.EachHost() {
		if hosts++; Unhealthy(obs.Hosts[h.Name]) || obs.Hosts[h.Name].Cordon != "" {
			impaired++
		}
	}
	if !state.ShouldHonourCordons(hosts, impaired) {
		return manyCordonsWhy
	}
	return ""
}

// markCordons sets hostPlan.cordon, and lists the hosts that cannot reach all others.
func (v *meshView) markCordons() {
	v.hasCordons = slices.ContainsFunc(v.hosts, func(h *hostPlan) bool { return h.obs.Cordon != "" }) && WhyCordonsAreIgnored(v.state, v.obs) == ""
	for _, h := range v.hosts {
		if v.hasCordons {
			h.cordon = h.obs.Cordon
		}
		if len(h.obs.Misses) == 0 || !h.obs.HasRecentReport() {
			continue
		}
		v.cutOffHosts = append(v.cutOffHosts, h)
		for _, m := range h.obs.Misses {
			if to := v.byName[m.Host]; to != nil {
				to.linkMissed, to.addressMissed = to.linkMissed || m.Link, to.addressMissed || !m.Link
			}
		}
	}
}

// cordonAllows reports whether a host's cordon lets a copy be placed there. A copy with no other choice may use a
// cordoned host, because a cordon must not cause an outage.
func (r *placementRequest) cordonAllows(h *hostPlan) bool {
	return h.cordon == "" || r.home != nil || r.group.isPinned() || r.mayStayOn == h || r.lastResort
}

// hasDiskCordon reports whether a host is cordoned for a failing disk, and so may be unable to stop a copy.
func (h *hostPlan) hasDiskCordon() bool { return h.cordon == topology.CordonDisk }

// shouldLeaveCordonedHost reports whether a copy should be moved off its cordoned host. It stays if it stores data there,
// belongs to a job, or is otherwise tied to the host.
func (c *copyPlan) shouldLeaveCordonedHost() bool {
	return c.mayLeaveCordonedHost() && !c.hasUndeclaredData()
}

// hasUndeclaredData reports whether the copy has much data outside of volumes, or has files that no other host can fetch.
func (c *copyPlan) hasUndeclaredData() bool {
	return slices.Contains(c.host.obs.Undeclared, c.App) || c.host.cordon == topology.CordonUnreachable && c.hasFiles()
}

func (c *copyPlan) mayLeaveCordonedHost() bool {
	a := c.app
	if c.host.cordon == "" || c.host.cordon == topology.CordonReturning {
		return false
	}
	return a.replacesLost && !a.Spec.PerHost && !a.IsJob() && !a.KeepsData() && !c.hasMountHome() && a.group == nil && !a.Stopped && !c.isStoppedByUser()
}

// timeUntilCordonMove returns how much longer a copy stays on its cordoned host before its move begins.
func (c *copyPlan) timeUntilCordonMove() time.Duration {
	obs, grace := c.host.obs, c.app.grace
	switch {
	case c.host.cordon == topology.CordonRule:
		return 0
	case c.host.cordon == topology.CordonDiskFull && (c.obs.Ready || obs.Unmeasured):
		return forever // the copy may be what has filled the disk
	case !obs.HasRecentReport() && obs.Alive && c.host.hasDiskCordon() && (!obs.Reported || c.reportCurrent && c.obs.Ready):
		// The host runs, so the copy is presumed to work as last reported. A new leader may have no report at all, because a
		// leader with a broken disk gives up its role.
		return max(grace-obs.ReportAge, cordonMoveDelay-obs.CordonedFor)
	case !obs.HasRecentReport():
		return grace - obs.ReportAge
	case !c.reportCurrent:
		return 0
	case !c.ready:
		return grace - c.unreadyFor()
	case c.host.cordon == topology.CordonUnreachable && c.isMissed():
		return grace - obs.CordonedFor
	}
	return cordonMoveDelay - obs.CordonedFor
}

// isMissed reports whether some host cannot connect to the copy.
func (c *copyPlan) isMissed() bool {
	if c.app.Versions[c.Version].Run.OwnNetwork() {
		return c.host.linkMissed
	}
	return c.host.addressMissed
}

// mustStopToLeaveCordonedHost reports whether a copy leaves its cordoned host by stopping before it starts elsewhere. This
// causes downtime, so it is normally done only to a copy that is not ready anyway. The exception is a copy that cannot
// overlap with a replacement, such as a singleton. It may be stopped while ready if a rule or a network fault caused the
// cordon.
func (c *copyPlan) mustStopToLeaveCordonedHost() bool {
	a := c.app
	switch {
	case !c.shouldLeaveCordonedHost():
		return false
	case c.Leaving != "":
		return true
	case a.usesStartFirstMoves() || c.host.hasDiskCordon() || c.timeUntilCordonMove() > 0:
		return false
	case !c.ready:
		return true
	}

	cannotOverlap := a.Spec.Singleton || a.hasPeers || a.stopsFirst() || !a.allowsExtraWriter() || c.hasFiles() || usesCopyNumber(a.Versions[c.Version])
	return cannotOverlap && (c.host.cordon == topology.CordonRule || c.host.cordon == topology.CordonUnreachable && c.shouldMoveForReachability())
}

// shouldMoveForReachability reports whether a ready copy should move because other hosts cannot reach it. Clients on its
// current host must not lose the service, so that host must be able to reach another ready copy. If no other copy is ready,
// it moves anyway: serving the rest of the cluster matters more than serving one host.
func (c *copyPlan) shouldMoveForReachability() bool {
	others := slices.DeleteFunc(slices.Clone(c.app.copies), func(o *copyPlan) bool { return o == c || !o.ready })
	return c.isMissed() && (len(others) == 0 || slices.ContainsFunc(others, c.host.canReach))
}

func (h *hostPlan) cordonReason() string {
	return "host " + h.Name + " is cordoned: " + h.cordon.Describe()
}

// canReach reports whether a host can connect to a copy, as far as is known.
func (h *hostPlan) canReach(c *copyPlan) bool {
	if c.host == h {
		return true
	}
	link := c.app.Versions[c.Version].Run.OwnNetwork()
	return !slices.ContainsFunc(h.obs.Misses, func(m state.MissedHost) bool {
		// A host probes only a few of the others. If it is marked as cut off from the cluster, assume that it cannot reach
		// the unprobed hosts either.
		return m.Link == link && (m.Host == c.Host || h.obs.Unreachable)
	})
}

// isLastReachableCopy reports whether some host can connect to this ready copy, but to no other ready copy of the app.
func (v *meshView) isLastReachableCopy(c *copyPlan) bool {
	if len(c.app.Spec.Ports) == 0 && c.app.Spec.Run.HostNetwork() || !c.reportCurrent || !c.obs.Ready {
		return false
	}
	all := c.app.allCopies()
	return slices.ContainsFunc(v.cutOffHosts, func(h *hostPlan) bool {
		return h.canReach(c) && !slices.ContainsFunc(all, func(other *copyPlan) bool { return other != c && other.ready && h.canReach(other) })
	})
}

// countActiveReplacements returns how many replacement copies count against the update.parallel limit. A healthy replacement
// for a copy on a cordoned host is left out, because it may wait for a long time and must not block a drain.
func (a *appPlan) countActiveReplacements() (n int) {
	for _, r := range a.replacements {
		if old := a.replacedCopy(r); old == nil || !r.healthy || r.Relief.Balance || old.isAskedToLeave() {
			n++
		}
	}
	return n
}

// chooseHostAllowingCordoned returns the best host for a copy that runs nowhere. It takes a cordoned host if there is no other.
func (sc *scheduler) chooseHostAllowingCordoned(n *placementRequest) *hostPlan {
	if h := sc.choose(n); h != nil || n.skippedBusyHost || !sc.view.hasCordons {
		return h
	}
	n.lastResort, n.ranking = true, nil
	return sc.choose(n)
}

// cordonPlanner replaces the copies on cordoned hosts. Copies that must stop first are left to movePlanner.
type cordonPlanner struct {
	view         *meshView
	gate         *massFailureGate
	scheduler    *scheduler
	draft        *decisionBuilder
	replacements *replacementPlanner
	moves        *movePlanner
}

func (p *cordonPlanner) plan(a *appPlan) {
	for _, c := range slices.Clone(a.copies) {
		if !c.mayLeaveCordonedHost() || c.mustStopToLeaveCordonedHost() || c.changed ||
			p.draft.reachedChangeLimit() || !c.host.obs.Alive && !c.host.obs.HasRecentReport() {
			continue
		}
		if slices.ContainsFunc(a.replacements, func(r *copyPlan) bool { return r.Relief.N == c.N }) {
			continue
		}

		switch wait := c.timeUntilCordonMove(); {
		case c.hasUndeclaredData():
			p.recordStayReason(c, "it has data outside of volumes, which a move would leave behind")
		case wait > 0:
			p.draft.wakeAfter(min(wait, cordonMoveDelay))
		case a.frozen:
			p.recordStayReason(c, frozenWhy)
		case p.gate.shut:
			p.recordStayReason(c, p.gate.whyMovesAreBlocked())
		case p.gate.mayShut: // a mass failure is suspected; this resolves quickly, so record no reason
		case a.usesStartFirstMoves():
			p.startReplacement(a, c)
		case c.host.hasDiskCordon() && !c.ready:
			p.abandonCopy(a, c)
		}
	}
}

// recordStayReason records why a copy stays on its cordoned host.
func (p *cordonPlanner) recordStayReason(c *copyPlan, why string) {
	p.draft.recordUnplaced(c.Key(), "stays on "+c.Host+" although "+c.host.cordonReason()+"; "+why)
}

// mayAddReplacement reports whether the state machine would accept another replacement within the app's surge limit.
func (a *appPlan) mayAddReplacement() bool { return len(a.replacements) < a.SurgeLimit(a.want) }

func (p *cordonPlanner) startReplacement(a *appPlan, c *copyPlan) {
	n, ok := p.replacements.newPlacementRequest(a)
	if !ok || len(a.replacements)+p.view.countOrphans(a) >= a.SurgeLimit(a.want) { // an old copy may still be stopping
		return
	}

	n.paced, n.avoidHosts = true, a.hostsClosedToReplacements()
	switch to := p.scheduler.choose(n); {
	case to != nil:
		p.replacements.startReplacement(a, n, to, state.Relief{N: c.N, From: c.Host, Why: c.host.cordonReason()}, nil)
		to.starting++
	case n.skippedBusyHost:
		p.draft.wakeAfter(startingPeriod / 10)
	default:
		p.recordStayReason(c, p.scheduler.whyOtherHostsRefuse(n, c.host))
	}
}

// abandonCopy reschedules a failing copy whose host cannot stop it, as if the host were lost. A singleton must never run
// twice, so it is only told to stop. It starts elsewhere once its lease has ended.
func (p *cordonPlanner) abandonCopy(a *appPlan, c *copyPlan) {
	version := c.versionAfterMove()
	n := a.placementRequestFor(c.Key(), version, c.Ports)
	n.moving = true
	switch to := p.scheduler.choose(n); {
	case to == nil:
		p.recordStayReason(c, p.scheduler.whyOtherHostsRefuse(n, c.host))
	case a.Spec.Singleton:
		p.moves.stopForMove(a, c, c.host.cordonReason(), c.Version)
	default:
		p.draft.updatePlacement(a, c, n.buildPlacement(to, version), c.host.cordonReason())
	}
}

// hostToReleaseIngressAddress returns the host that should give up the ingress's floating address, because it is cordoned and an
// uncordoned host wants the address. It returns "" if there is none.
func (v *meshView) hostToReleaseIngressAddress() string {
	addr := state.IngressAddress(v.state)
	lease, held := v.state.Lease(addr)
	holder := v.byName[lease.Host]
	if !held || holder == nil || holder.cordon == "" || holder.cordon == topology.CordonReturning || v.obs.Freeze.All {
		return ""
	}

	if !slices.ContainsFunc(v.hosts, func(h *hostPlan) bool {
		return h.cordon == "" && h.mayHoldAddress() && slices.Contains(h.obs.Wants, addr)
	}) {
		return ""
	}
	return holder.Name
}
