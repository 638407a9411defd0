package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// Surge copies are copies beyond an app's count. In a rolling update they start before a
// regular copy stops, and stand in for it. In a blue-green update they are the second set,
// which does not serve until it takes over. They never move: one that cannot stay is dropped,
// and another starts elsewhere.

// surgePlanner adds and removes the surge copies of rollouts.
type surgePlanner struct {
	view      *meshView
	gate      *massFailureGate
	scheduler *scheduler
	draft     *decisionBuilder
}

// removeObsoleteCopies drops the surge copies that are obsolete or cannot stay.
func (p *surgePlanner) removeObsoleteCopies(a *appPlan) {
	if a.Stopped {
		return
	}
	for _, c := range slices.Clone(a.surge) {
		if p.draft.reachedChangeLimit() {
			return
		}
		if c.hasFiles() && !a.halted && a.isTestingNewVersion() && a.Spec.Update.Order != intent.OrderStartFirst {
			p.switchToInPlace(a, c.host) // the new version writes data, although the old one did not
		}
		if p.cannotStay(a, c) || !a.halted && isSurgeObsolete(a, c) {
			p.draft.removePlacement(a, c)
		}
	}
}

// cannotStay reports whether a surge copy must be dropped from its host. On a lost host the rules for regular copies
// apply. On a draining or unsuitable host, the copy stays as long as it stands in for an unhealthy copy.
func (p *surgePlanner) cannotStay(a *appPlan, c *copyPlan) bool {
	switch {
	case !c.host.obs.Alive:
		if !a.isHostLost(c.host) {
			p.draft.wakeAfter(a.grace - c.host.obs.ReportAge)
			return false
		}
		// An app with disconnect = keep normally waits for a lost host to return. During a rollout, drop the surge copy
		// anyway, or the rollout would stall.
		if !a.replacesLost && !a.isChanging() {
			return false
		}
		if p.gate.blocksMoves() {
			p.draft.recordBlockedByMassFailure(c.host, c)
			return false
		}
		return true
	case c.host.Drain != topology.DrainNone, c.host.reporting && a.fit(c.host).refused != "":
		return !isSurgeNeeded(a, c)
	}
	return false
}

// isSurgeObsolete reports whether a surge copy has lost its purpose.
func isSurgeObsolete(a *appPlan, c *copyPlan) bool {
	old := c.Version != a.Version
	switch {
	case !a.isChanging():
		return true
	case a.BlueGreen() && (!a.NewVersionNotYetStable() || old || c.isOutdated()):
		return true // the copy is of the replaced (blue) set, or of a green set that is now outdated
	case a.BlueGreen():
		return len(a.surge) > a.greenSetSize() || a.Spec.PerHost && !a.needsGreenCopyOn(c.host) || c.hasPortConflict()
	case c.isStoppedByUser() || a.Spec.PerHost || !a.AllowsSurgeCopies():
		return true
	case a.Stable == a.Version && old: // in a rollback, a ready surge copy keeps serving until the regular copies are back
		return c.host.reporting && !c.ready
	case old, a.Rollout.InPlace, c.isOutdated(), c.hasPortConflict(), len(a.surge) > a.SurgeLimit(a.want):
		return c.host.reporting && !isSurgeNeeded(a, c)
	}
	return false
}

// isSurgeNeeded reports whether a surge copy stands in for a regular copy that is not healthy.
func isSurgeNeeded(a *appPlan, c *copyPlan) bool {
	if !c.ready || a.BlueGreen() {
		return false
	}
	t := a.countDisruptions()
	if c.healthy {
		t.healthySurge--
	}
	return t.unhealthy > t.healthySurge
}

// hasPortConflict reports whether the host found a port of the copy taken by
// something else.
func (c *copyPlan) hasPortConflict() bool {
	if c.ready || !c.reportCurrent || !c.host.reporting {
		return false
	}
	for name, port := range c.app.HostPorts(c.Placement) {
		if c.app.Versions[c.Version].Ports[name].Static == 0 && c.host.portTaken(port) {
			return true
		}
	}
	return false
}

// addMissingCopies starts as many surge copies as the rollout needs.
func (p *surgePlanner) addMissingCopies(a *appPlan) {
	switch {
	case !a.isTestingNewVersion() || a.Stopped || a.awaitedJob != nil:
	case a.isAwaitingBlueGreenCutover() && a.Spec.PerHost:
		p.addPerHostGreenCopies(a)
	case a.isAwaitingBlueGreenCutover():
		p.addCopiesUpTo(a, a.greenSetSize(), true)
	case !a.Spec.PerHost && a.AllowsSurgeCopies() && !a.Rollout.InPlace:
		p.addCopiesUpTo(a, a.wantedSurgeCopies(), false)
	}
}

// wantedSurgeCopies returns how many surge copies a rolling update should have. In the canary phase, it is the canary count
// minus the copies already updated in place. Afterwards it is the number of ready copies left to update, capped at
// update.parallel.
func (a *appPlan) wantedSurgeCopies() int {
	// Use no surge copies for an app that does its work and then exits. An extra copy would repeat that work, and there is
	// no traffic to keep serving.
	if spec.MayEnd(a.Spec) && len(a.Spec.Ports) == 0 || slices.ContainsFunc(a.copies, func(c *copyPlan) bool { return c.done || c.Ended != nil }) {
		return 0
	}

	if a.Rollout.Phase == topology.PhaseCanary {
		others := 0
		for _, c := range a.copies {
			if c.Version == a.Version {
				others++
			}
		}
		return a.canaryCount() - others
	}

	ready := 0
	for _, c := range a.copies {
		if c.ready && c.isOutdated() {
			ready++
		}
	}
	return min(a.parallel, ready)
}

// addCopiesUpTo adds surge copies until the app has targetCount of them. A rolling update stops early when its current batch is
// full. A blue-green update sets needAll, which ignores the batch size and reports any lack of capacity.
func (p *surgePlanner) addCopiesUpTo(a *appPlan, targetCount int, needAll bool) {
	for len(a.surge) < targetCount && !p.draft.reachedChangeLimit() {
		if !needAll && a.countDisruptions().tryingNewVersion >= a.rolloutBatchSize() {
			return
		}

		n, ok := p.findUnusedCopyNumber(a)
		if !ok {
			a.noSurgeCapacity = true
			return
		}
		need := a.placementRequestFor(topology.CopyKey{App: a.Spec.Name, N: n}, a.Version, nil)
		if i := slices.IndexFunc(a.copies, (*copyPlan).isOutdated); i >= 0 { // it stands in for that copy, and needs the same files
			need.bindToMounts(a.Versions[a.copies[i].Version], a.copies[i].host)
		}
		h := p.scheduler.choose(need)
		if h == nil {
			a.noSurgeCapacity = true
			// If some old (blue) copies have no host either, tolerate the same shortfall among the new (green) ones. Report
			// only a larger one.
			if needAll && targetCount-len(a.surge) > a.countCopiesWithNoHost() {
				p.draft.recordNoCapacity(a, need, "the second set waits for it; "+p.scheduler.refusal(need))
			}
			return
		}
		p.add(a, need, h)
	}
}

func (p *surgePlanner) add(a *appPlan, n *placementRequest, h *hostPlan) {
	next := n.buildPlacement(h, a.Version)
	next.Surge = true
	p.draft.addPlacement(a, next)
}

// findUnusedCopyNumber returns an unused index for a new surge copy. It skips indexes whose previous process may still be running. A
// blue-green update takes the lowest free index. A rolling update starts searching after the highest index of the app's
// permanent copies.
func (p *surgePlanner) findUnusedCopyNumber(a *appPlan) (int, bool) {
	n := 0
	if k := len(a.copies); k > 0 && !a.BlueGreen() {
		n = a.copies[k-1].N + 1
	}
	if !a.BlueGreen() {
		n = max(n, a.want, countIf(a.KeepsData())) // an app with data reserves number 0 for the copy that owns the shared volumes
	}
	for ; n < intent.MaxCopies; n++ {
		if a.isNumberFreeForSurge(n) {
			return n, true
		}
	}
	return 0, false
}

// isNumberFreeForSurge reports whether a copy number has no placement, no process and no files.
func (a *appPlan) isNumberFreeForSurge(n int) bool {
	key := topology.CopyKey{App: a.Spec.Name, N: n}
	_, stopped := slices.BinarySearch(a.StoppedCopies, n)
	return !stopped && a.RuleStops[n].Rule == "" && !a.hasCopyNumber(n) && !a.hasDataForCopy(n) && a.LastHosts[n] == "" &&
		len(a.view.orphans[key]) == 0 && !a.view.isDirectoryInUse(key)
}

// greenSetSize returns how many copies the second set of a blue-green update must have.
func (a *appPlan) greenSetSize() int {
	if !a.Spec.PerHost {
		return a.want
	}
	n := 0
	for _, c := range a.copies {
		if c.host.obs.Alive && a.needsGreenCopyOn(c.host) {
			n++
		}
	}
	return n
}

// needsGreenCopyOn reports whether a host needs a new (green) copy in the blue-green update of a per-host app. It does if it
// has an old copy and is not draining.
func (a *appPlan) needsGreenCopyOn(h *hostPlan) bool {
	return h.Drain == topology.DrainNone && slices.ContainsFunc(a.copies, func(c *copyPlan) bool { return c.host == h })
}

// addPerHostGreenCopies adds the new (green) copies for the blue-green update of a per-host app, one on each host.
func (p *surgePlanner) addPerHostGreenCopies(a *appPlan) {
	hasGreenCopy := map[*hostPlan]bool{}
	for _, c := range a.surge {
		hasGreenCopy[c.host] = true
	}
	for _, h := range p.view.hosts {
		if hasGreenCopy[h] || !h.reporting || !a.needsGreenCopyOn(h) {
			continue
		}
		n, ok := p.findUnusedCopyNumber(a)
		if !ok || p.draft.reachedChangeLimit() {
			return
		}
		need := a.placementRequestFor(topology.CopyKey{App: a.Spec.Name, N: n}, a.Version, nil)
		if why := h.refusal(need); why != "" {
			p.draft.recordNoCapacity(a, need, "the second set waits for it; on "+h.Name+": "+why)
			continue
		}
		p.add(a, need, h)
	}
}

// promotableSurgeIndex returns the index of a surge copy that can become a regular copy, or -1.
func (a *appPlan) promotableSurgeIndex() int {
	if a.halted || a.BlueGreen() || a.KeepsData() || len(a.LastHosts) > 0 || a.hasPeers {
		return -1
	}
	return slices.IndexFunc(a.surge, func(c *copyPlan) bool { return c.ready && c.host.Drain == topology.DrainNone })
}

// promote makes a ready surge copy a regular copy when no host has capacity for a new one. It reports whether it found
// such a copy.
func (p *surgePlanner) promote(a *appPlan) bool {
	i := a.promotableSurgeIndex()
	if i < 0 {
		return false
	}
	c := a.surge[i]
	a.surge = slices.Delete(a.surge, i, i+1)
	at, _ := findCopy(a.copies, c.N)
	a.copies = slices.Insert(a.copies, at, c)
	c.Surge, c.changed = false, true
	next := c.Placement
	p.draft.ops = append(p.draft.ops, placementOp{put: &next})
	return true
}

// switchToInPlace switches the rollout to in-place updates if a surge copy occupies capacity that a regular copy on the host
// needs. It reports whether it switched.
func (p *surgePlanner) switchToInPlace(a *appPlan, h *hostPlan) bool {
	here := slices.ContainsFunc(a.surge, func(c *copyPlan) bool { return c.host == h })
	if !here || a.Rollout.InPlace || a.BlueGreen() {
		return false
	}
	next := a.Rollout
	next.InPlace = true
	p.draft.setRollout(a, state.SetRollout{Rollout: next})
	return true
}
