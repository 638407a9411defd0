package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// movePlanner moves copies stop-first: a copy stops on its host and is then placed on another.
type movePlanner struct {
	view         *meshView
	gate         *massFailureGate
	scheduler    *scheduler
	draft        *decisionBuilder
	replacements *replacementPlanner
}

// startMoves makes copies leave hosts they cannot stay on, within the update
// policy, and only if another host would take them.
func (p *movePlanner) startMoves(a *appPlan, t *disruptionTally) {
	if a.Spec.PerHost || a.isGroupMoving() {
		return
	}
	for _, c := range a.sortPrimariesLast(a.copies) {
		if c.changed || c.Leaving != "" || !c.host.reporting || p.draft.reachedChangeLimit() {
			continue
		}

		reason, excludedHosts := a.moveReason(c)
		if reason == "" || p.postponeIfBlocked(a, c, reason) {
			continue
		}

		if c.host.Drain != topology.DrainNone && !p.view.isTransferring(c) {
			c.stayReason = p.scheduler.noOtherHostReason(a, c)
		}
		if c.host.drainsForReboot && (c.stayReason != "" || c.isStoppedByUser()) {
			continue
		}
		if why := c.whyFilesCannotMove(); why != "" {
			p.draft.recordUnplaced(c.Key(), "stays on "+c.Host+" although "+reason+"; "+why)
			continue
		}
		if c.isStoppedByUser() {
			p.moveStoppedCopy(a, c, c.Version, reason)
			continue
		}
		if c.mustLeaveForAntiAffinity() && a.rolloutEndsSoon(t) {
			continue // wait for the rollout's end, after which the copy can move without stopping first
		}
		if p.replacements.startForDrain(a, c, reason, t) {
			continue
		}

		if why := a.failedMoveReason(); why != "" && c.host.Drain != topology.DrainNone && c.Goal == "" && !p.view.isTransferring(c) {
			c.stayReason = why
			continue
		}

		if p.copyFilesAhead(a, c, excludedHosts) {
			continue
		}

		// The copy has to stop first, so update.min_ready and the disruption budget apply.
		if p.draft.blockedByMinReady(c, "waits to leave "+c.Host) || c.mustDelayStoppingPrimary(nil) {
			continue
		}
		if !c.reportCurrent || t.leaving+a.countActiveReplacements() >= a.parallel || c.ready && !a.mayStopReadyCopy(t) {
			continue
		}

		wasHealthy := c.healthy
		if !p.stopForMove(a, c, reason, c.Version, excludedHosts...) {
			p.draft.recordUnplaced(c.Key(), "stays on "+c.Host+" although "+reason+"; "+p.scheduler.refusal(a.placementRequestFor(c.Key(), c.Version, c.Ports)))
			continue
		}
		if c.Evicted == "" && c.IsLeavingAfterFailures() && !p.view.state.MovedFailingCopiesFrom(c.Host, p.view.obs.Repaid) {
			p.draft.failingHost = c.Host
		}
		t.leaving++
		if wasHealthy {
			t.unhealthy++
		}
	}
}

// postponeIfBlocked reports whether a move has to wait, and records why. An operator's freeze postpones every move.
// Automatic moves also wait while many hosts look unhealthy, or when the rate limit on automatic actions is reached.
func (p *movePlanner) postponeIfBlocked(a *appPlan, c *copyPlan, reason string) bool {
	why := budgetWhy
	switch {
	case a.frozen:
		why = frozenWhy
	case c.host.Drain != topology.DrainNone || a.fit(c.host).refused != "" || c.Goal != "" || c.mustLeaveForAntiAffinity() || c.isApartFromGroup():
		return false // a user requested the move
	case p.gate.shut:
		why = p.gate.whyMovesAreBlocked()
	case p.gate.mayShut:
		return true // a mass failure is suspected; this resolves quickly, so record no reason
	// Only moves of failing copies need the rate limit check here. An eviction was counted when it was requested, and moves
	// off cordoned hosts are limited separately.
	case c.Evicted != "" || c.shouldLeaveCordonedHost() || p.mayMoveFailingCopies(c.Host):
		return false
	case p.draft.failingHost != "":
		return true // each planning pass moves failing copies off one host only; wait for the next pass
	}
	p.draft.recordUnplaced(c.Key(), "stays on "+c.Host+" although "+reason+"; "+why)
	return true
}

// stopForMove stops a copy so that it can be placed on another host, avoiding the excluded ones. It returns false and
// changes nothing if no host would take the copy.
func (p *movePlanner) stopForMove(a *appPlan, c *copyPlan, reason, version string, excludedHosts ...string) bool {
	if !p.scheduler.hasHostFor(c, version, excludedHosts...) {
		return false
	}
	next := c.Placement
	next.Leaving, next.Tried = state.Clip(reason), excludedHosts
	p.draft.updatePlacement(a, c, next, "")
	return true
}

// hasHostFor reports whether some host would take a leaving copy at a version, together with its files.
func (sc *scheduler) hasHostFor(c *copyPlan, version string, excludedHosts ...string) bool {
	n := c.app.placementRequestFor(c.Key(), version, c.Ports)
	n.moving, n.avoidHosts = true, excludedHosts
	to := sc.choose(n)
	if to == nil || to == c.host || !c.carriesFiles() {
		return to != nil
	}
	follow, _ := c.requestToFollowFiles(to)
	return c.whyFilesCannotMove() == "" && to.accepts(follow)
}

// moveStoppedCopy moves a copy that a user has stopped.
func (p *movePlanner) moveStoppedCopy(a *appPlan, c *copyPlan, version, reason string) {
	if x, _ := p.view.state.Transfer(c.Key()); a.Spec.PerHost || !c.isConfirmedStopped() || x.Files || c.whyFilesCannotMove() != "" {
		return
	}
	n := a.placementRequestFor(c.Key(), version, c.Ports)
	if target := p.scheduler.choose(n); target == nil || !p.draft.moveTo(c, n.buildPlacement(target, version), reason) {
		p.draft.recordUnplaced(c.Key(), "stays on "+c.Host+" although "+reason+"; "+p.scheduler.refusal(n))
	}
}

// finishMoves places each leaving copy on a new host once it has stopped on the old one. A copy restarts on its old host if
// the reason to leave is gone or no other host takes it.
func (p *movePlanner) finishMoves(a *appPlan) {
	if a.Spec.Singleton {
		return // leasePlanner places a singleton's copy once its old lease has ended
	}
	for _, c := range slices.Clone(a.copies) {
		if c.Leaving == "" || c.changed || !c.host.reporting || p.draft.reachedChangeLimit() || p.view.isTransferring(c) {
			continue
		}

		version := c.Version
		if a.mayAssignCurrentVersion(c) {
			version = a.Version
		}
		if c.leaveReason() == "" && c.fitsInPlace(version) {
			p.draft.restartInPlace(a, c, version)
			continue
		}
		if !c.isConfirmedStopped() {
			continue
		}
		if !p.placeOnNewHost(a, c, version) && (version == c.Version || !p.placeOnNewHost(a, c, c.Version)) {
			p.restartOnOldHost(a, c, a.placementRequestFor(c.Key(), version, c.Ports))
		}
	}
}

// placeOnNewHost places a copy that has left its host on another.
func (p *movePlanner) placeOnNewHost(a *appPlan, c *copyPlan, version string) bool {
	if c.whyFilesCannotMove() != "" {
		return false
	}
	n := a.placementRequestFor(c.Key(), version, c.Ports)
	if version == c.Version {
		n.avoidHosts = c.Tried
	}
	target := p.scheduler.choose(n)
	return target != nil && p.draft.moveTo(c, n.buildPlacement(target, version), c.Leaving)
}

// restartOnOldHost restarts a leaving copy on its old host, because no other host takes it.
func (p *movePlanner) restartOnOldHost(a *appPlan, c *copyPlan, n *placementRequest) {
	p.draft.recordUnplaced(c.Key(), "stays on "+c.Host+", which it should leave ("+c.Leaving+"); "+p.scheduler.refusal(n))
	p.draft.restartInPlace(a, c, c.Version)
}

// moveReason returns why a copy must leave its host, or "", and the hosts that it must avoid.
func (a *appPlan) moveReason(c *copyPlan) (reason string, excludedHosts []string) {
	if c.Evicted != "" {
		excludedHosts = c.hostsToAvoid()
	}
	if reason = c.leaveReason(); reason != "" || c.isStoppedByUser() {
		return reason, excludedHosts
	}
	if reason = a.failingCopyMoveReason(c); reason != "" {
		excludedHosts = append(slices.Clone(c.failedHosts()), c.Host)
	}
	return reason, excludedHosts
}

// leaveReason returns why a copy cannot stay on its host, or "".
func (c *copyPlan) leaveReason() string {
	if c.host.drainsForReboot {
		return "host " + c.Host + " is about to reboot"
	}
	if c.host.Drain != topology.DrainNone {
		return "host " + c.Host + " is being emptied"
	}
	if c.Evicted != "" {
		return c.Evicted
	}
	if c.IsLeavingAfterFailures() {
		return keepsFailingReason(c.Host)
	}
	if c.returnsAfterReboot {
		return "host " + c.Goal + " is back from its reboot"
	}
	if c.Goal != "" {
		return "a user moves it to host " + c.Goal
	}

	if c.host.reporting {
		if src := c.app.fit(c.host).refused; src != "" {
			return "host " + c.Host + " does not satisfy " + src
		}
	}
	if c.isApartFromGroup() {
		return "its " + c.app.group.String() + " runs on host " + c.app.group.currentHost.Name
	}
	if c.mustLeaveForAntiAffinity() {
		return "host " + c.Host + " has " + c.app.antiAffinityConflictText(c.yieldsTo, c.host)
	}
	if c.mustStopToLeaveCordonedHost() {
		return c.host.cordonReason()
	}
	return ""
}
