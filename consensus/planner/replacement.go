package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// replacementPlanner handles start-first moves: it starts a replacement on the new host, and lets it take over once it
// is healthy.
type replacementPlanner struct {
	view      *meshView
	gate      *massFailureGate
	scheduler *scheduler
	draft     *decisionBuilder
}

// plan lets healthy replacements take over, and drops those that fail or are obsolete.
func (p *replacementPlanner) plan(a *appPlan) {
	for _, c := range slices.Clone(a.replacements) {
		if len(p.draft.ops)+2 > maxOps { // removing the old copy and promoting the new one must fit in one command
			return
		}
		old := a.replacedCopy(c)
		switch {
		case old == nil && canFillInForMissingCopy(a, c):
			p.promoteToPermanentCopy(a, c)
		case old == nil || c.Stopped || !p.stillWanted(c, old):
			p.draft.removePlacement(a, c)
		case c.host.Drain != topology.DrainNone, c.host.reporting && a.fit(c.host).refused != "", c.hasPortConflict():
			p.draft.removePlacement(a, c)
		case !c.host.obs.Alive:
			p.dropIfLost(a, c)
		case c.isFailing():
			p.draft.unfit = append(p.draft.unfit, p.unfitHostOf(c, old))
			p.draft.removePlacement(a, c)
		case p.mayTakeOver(a, c, old):
			p.takeOver(a, c, old)
		case c.ready && !c.healthy:
			p.draft.wakeAfter(a.healthyFor - c.obs.ReadyFor)
		case c.reportCurrent && c.host.reporting && !c.ready:
			p.draft.wakeAfter(a.deadline - c.unreadyFor())
		}
	}
}

// unfitHostOf returns the record of a replacement that has failed. It has the cause if a user waits for that move.
func (p *replacementPlanner) unfitHostOf(c, old *copyPlan) state.UnfitHost {
	unfit := state.UnfitHost{App: c.App, Host: c.Host}
	if p.view.isMovedOnRequest(old) {
		unfit.Why = state.Clip(c.app.failureReason(c))
	}
	return unfit
}

// stillWanted reports whether the reason for a replacement still holds: rebalancing, a drain,
// an eviction, a user's move or a cordon.
func (p *replacementPlanner) stillWanted(c, old *copyPlan) bool {
	if c.Relief.Balance {
		return p.view.state.RebalanceSetting().Moves > 0
	}
	// Check the cordon that the host reports, even if the mesh now ignores cordons: the old copy may still be unusable.
	return old.isAskedToLeave() || old.host.obs.Cordon != "" || old.host.obs.Unreachable
}

// replacedCopy returns the copy that a replacement takes over from. It returns nil if that copy
// has moved or the app is changing.
func (a *appPlan) replacedCopy(c *copyPlan) *copyPlan {
	i, ok := findCopy(a.copies, c.Relief.N)
	if !ok || !a.allowsReplacements() || c.Version != a.Version {
		return nil
	}
	old := a.copies[i]
	if old.Host != c.Relief.From || old.Leaving != "" || old.isStoppedByUser() {
		return nil
	}
	return old
}

// allowsReplacements reports whether a copy of the app may move by starting its successor before it stops. The app must be
// stateless and free to change hosts, with no rollout under way. Clustered apps, apps that run once and apps with a
// stop-first update order are excluded, and so are those with files that the successor would lack.
func (a *appPlan) allowsReplacements() bool {
	return a.isStableStatelessUngrouped() && !a.hasPeers && !a.Spec.RunsOnce() && !a.stopsFirst() &&
		a.allowsExtraWriter() && !a.hasFiles() && !a.hasMountHomes()
}

// isStableStatelessUngrouped reports whether a replicated app without volumes or a group runs as declared, with no
// change under way.
func (a *appPlan) isStableStatelessUngrouped() bool {
	return a.Spec.Kind() == intent.KindReplicated && !a.KeepsData() && a.group == nil && !a.Stopped && !a.isChanging() && !a.halted &&
		a.Stable == a.Version && len(a.copies) == a.want && len(a.surge) == 0
}

// dropIfLost removes a replacement copy once its host is lost. It need not fail over, because the copy that it was meant to
// replace still exists.
func (p *replacementPlanner) dropIfLost(a *appPlan, c *copyPlan) {
	switch {
	case !a.isHostLost(c.host):
		p.draft.wakeAfter(a.timeUntilLost(c.host))
	case p.gate.blocksMoves():
		p.draft.recordBlockedByMassFailure(c.host, c)
	default:
		p.draft.removePlacement(a, c)
	}
}

// mayTakeOver reports whether a replacement is healthy and the old copy may stop. A ready copy stops only while all others
// are healthy. The switch also waits while many hosts look unhealthy. A drain is exempt from that wait, because a user
// requested it and the replacement is known to work.
func (p *replacementPlanner) mayTakeOver(a *appPlan, c, old *copyPlan) bool {
	held := p.gate.blocksMoves() && old.host.Drain == topology.DrainNone
	if !c.healthy || c.host.obs.Suspect || held {
		return false
	}
	if !c.Relief.Balance && !old.isAskedToLeave() { // the only reason for this replacement is a cordon on the old copy's host
		if !old.shouldLeaveCordonedHost() && !a.isHostLost(old.host) || p.view.isLastReachableCopy(old) {
			return false
		}
	} else if !old.host.reporting && !(a.replacesLost && a.isHostLost(old.host)) {
		return false
	}
	return !old.ready || !slices.ContainsFunc(a.copies, func(x *copyPlan) bool {
		return x != old && !x.healthy && !x.isStoppedByUser()
	}) && (c.countsForMinReady() || p.view.minReadyRefusal(old) == "")
}

// canFillInForMissingCopy reports whether a surge copy can be kept although the move that it was started for is obsolete. It can if
// it is ready and the app is below its desired count.
func canFillInForMissingCopy(a *appPlan, replacement *copyPlan) bool {
	return replacement.ready && replacement.host.Drain == topology.DrainNone && replacement.Version == a.Version && a.Stable == a.Version &&
		!a.Stopped && !a.halted && a.AllowsSurgeCopies() && !a.Spec.PerHost && len(a.copies) < a.want
}

// promoteToPermanentCopy turns a temporary replacement into a permanent copy that counts toward the app's desired count.
func (p *replacementPlanner) promoteToPermanentCopy(a *appPlan, c *copyPlan) {
	a.replacements = slices.DeleteFunc(a.replacements, func(x *copyPlan) bool { return x == c })
	at, _ := findCopy(a.copies, c.N)
	a.copies = slices.Insert(a.copies, at, c)
	c.Surge, c.Relief, c.changed = false, nil, true
	next := c.Placement
	p.draft.ops = append(p.draft.ops, placementOp{put: &next})
}

// takeOver removes the old copy and makes its replacement permanent.
func (p *replacementPlanner) takeOver(a *appPlan, c, old *copyPlan) {
	key := c.Key()
	move := &topology.Move{Copy: old.Key(), From: old.Host, To: c.Host, Reason: c.Relief.Why, As: &key}
	p.draft.removePlacement(a, old)
	p.promoteToPermanentCopy(a, c)
	p.draft.ops[len(p.draft.ops)-1].move = move
}

// startReplacement places a replacement copy on the target host. The new copy remembers hostsToAvoid, so that it is not moved to those
// hosts for a while.
func (p *replacementPlanner) startReplacement(a *appPlan, n *placementRequest, target *hostPlan, replaces state.Relief, hostsToAvoid []string) {
	next := n.buildPlacement(target, a.Version)
	replaces.Why = state.Clip(replaces.Why)
	next.Surge, next.Relief, next.Tried = true, &replaces, hostsToAvoid
	p.draft.addPlacement(a, next)
}

// findUnusedCopyNumber returns the lowest copy number that is unused, even by a leftover process (an orphan). Taking the lowest keeps
// numbers from rising with every move.
func (p *replacementPlanner) findUnusedCopyNumber(a *appPlan) (int, bool) {
	for n := range intent.MaxCopies {
		if a.isNumberFreeForSurge(n) {
			return n, true
		}
	}
	return 0, false
}

// excludedHosts returns the hosts that a new replacement should avoid: those that the app's copies recently left after
// failures or an eviction, and those that hostsClosedToReplacements lists.
func (a *appPlan) excludedHosts() []string {
	hosts := a.hostsClosedToReplacements()
	for _, c := range a.copies {
		hosts = append(hosts, c.failedHosts()...)
	}
	return hosts
}

// hostsClosedToReplacements returns the hosts that get no replacement, because replacements of the version
// failed there or copies are being evicted from there.
func (a *appPlan) hostsClosedToReplacements() []string {
	var hosts []string
	for _, u := range a.HostsToAvoid() {
		hosts = append(hosts, u.Host)
	}
	for _, c := range a.copies {
		if c.Evicted != "" {
			hosts = append(hosts, c.Host)
		}
	}
	return hosts
}

// newPlacementRequest returns the requirements of a new replacement, and false if no copy number is free.
func (p *replacementPlanner) newPlacementRequest(a *appPlan) (*placementRequest, bool) {
	number, ok := p.findUnusedCopyNumber(a)
	if !ok {
		return nil, false
	}
	n := a.placementRequestFor(topology.CopyKey{App: a.Spec.Name, N: number}, a.Version, nil)
	n.avoidHosts = a.excludedHosts()
	return n, true
}
