package planner

import (
	"cmp"
	"slices"
	"strings"
)

// step moves copies off hosts they cannot stay on, and changes the next copies
// to the current version, as many as the update policy allows.
func (p *rolloutPlanner) step(a *appPlan) {
	p.shortenProofs(a)
	t := a.countDisruptions()
	p.moves.startMoves(a, &t)
	if !a.mayContinueRollout() || a.halted || a.Stopped || a.isAwaitingBlueGreenCutover() {
		return
	}

	p.withdrawTrafficFromNextCopies(a)
	for _, turn := range []changePriority{priorityBroken, priorityUnready, priorityReady} {
		for _, c := range a.sortPrimariesLast(a.copiesInUpdateOrder()) {
			if c.changePriority() == turn && c.canChange() && (!c.isStoppedByUser() || c.startsWithNewVersion()) {
				p.changeCopy(a, c, &t)
			}
		}
	}

	// Copies that a user has stopped are updated last, once all others are healthy at the new version.
	if t.tryingNewVersion == 0 && t.unhealthy == 0 && t.outdated == 0 {
		for _, c := range a.copies {
			if !c.isStoppedByUser() || c.startsWithNewVersion() || !c.canChange() || p.draft.reachedChangeLimit() {
				continue
			}
			if c.fitsInPlace(a.Version) {
				p.draft.restartInPlace(a, c, a.Version)
			} else {
				p.moves.moveStoppedCopy(a, c, a.Version, cannotTakeVersionReason(a, c))
			}
		}
	}
}

// changePriority orders the copies in a rollout. Copies that are not ready go first, because changing them costs no
// availability.
type changePriority int

const (
	// priorityBroken is for an unready copy that runs an abandoned version, as after a rollback. It goes first, because
	// other copies may need it to become ready.
	priorityBroken  changePriority = iota
	priorityUnready                // not ready
	priorityReady
)

func (c *copyPlan) changePriority() changePriority {
	switch {
	case c.ready:
		return priorityReady
	case c.Version != c.app.Version && c.Version != c.app.Stable:
		return priorityBroken
	}
	return priorityUnready
}

// copiesInUpdateOrder returns the copies in update order: by number, or by host for a per-host app.
func (a *appPlan) copiesInUpdateOrder() []*copyPlan {
	if !a.Spec.PerHost {
		return slices.Clone(a.copies)
	}
	return slices.SortedStableFunc(slices.Values(a.copies), func(x, y *copyPlan) int { return cmp.Compare(x.Host, y.Host) })
}

func (c *copyPlan) canChange() bool {
	return !c.changed && c.Leaving == "" && c.host.reporting && c.isOutdated() && !c.lacksLease()
}

// changeCopy updates one copy to the current version if the limits allow: in place if its host can run the version, or
// else by a move.
func (p *rolloutPlanner) changeCopy(a *appPlan, c *copyPlan, t *disruptionTally) {
	versionChanges := c.Version != a.Version
	if versionChanges && t.tryingNewVersion >= a.rolloutBatchSize() && len(a.hostsLostDuringRollout) > 1 {
		a.capacityWaitReason = "hosts " + strings.Join(a.hostsLostDuringRollout, ", ") + " were lost with it before it had proved itself there"
		p.draft.recordUnplaced(c.Key(), "not changed to version "+a.Version+": "+a.capacityWaitReason)
		return
	}

	if why := p.view.minReadyRefusal(c); why != "" {
		if !slices.ContainsFunc(a.copies, (*copyPlan).isDownForStartOrMove) { // waiting for a copy that is starting or moving is normal, and is not reported
			p.draft.recordMinReadyWait(c, "waits to be changed", why)
			p.draft.out.updateWaits = append(p.draft.out.updateWaits, c.Key())
		}
		return
	}
	if c.mustDelayStoppingPrimary((*copyPlan).isOutdated) {
		return
	}

	// Reverting a broken copy to the stable version ignores the limit on concurrent updates. Other copies may be unhealthy
	// only because this one is broken, so waiting for them could deadlock.
	repairs := c.changePriority() == priorityBroken && a.Version == a.Stable
	if !repairs && (t.changedUnhealthy >= a.parallel || versionChanges && t.tryingNewVersion >= a.rolloutBatchSize()) ||
		p.draft.reachedChangeLimit() || c.ready && !a.mayStopReadyCopy(t) {
		return
	}

	wasHealthy := c.healthy
	if c.isPeerIndexOutOfRange() {
		p.draft.removePlacement(a, c) // placeMissing adds a copy with a free number
	} else if c.fitsInPlace(a.Version) {
		p.draft.restartInPlace(a, c, a.Version)
	} else if p.surge.switchToInPlace(a, c.host) {
		return
	} else if a.Spec.PerHost || !p.moves.stopForMove(a, c, cannotTakeVersionReason(a, c), a.Version) {
		n := a.placementRequestFor(c.Key(), a.Version, c.Ports)
		p.draft.recordNoCapacity(a, n, "cannot be changed to version "+a.Version+" on "+c.Host+": "+
			currentHostRefusal(a, c, n)+"; no other host will do: "+p.scheduler.whyOtherHostsRefuse(n, c.host))
		return
	} else {
		t.leaving++
	}

	t.changedUnhealthy++
	if versionChanges || wasHealthy {
		t.tryingNewVersion++
	}
	if wasHealthy {
		t.unhealthy++
	}
}

func cannotTakeVersionReason(a *appPlan, c *copyPlan) string {
	return "host " + c.Host + " cannot take version " + a.Version
}
