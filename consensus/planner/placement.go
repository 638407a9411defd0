package planner

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// placementPlanner adds and removes copies until an app has as many as it declares.
type placementPlanner struct {
	view      *meshView
	scheduler *scheduler
	draft     *decisionBuilder
	surge     *surgePlanner
	leases    *leasePlanner
}

// removeSurplus removes the copies beyond the count.
func (p *placementPlanner) removeSurplus(a *appPlan) {
	if a.Spec.PerHost {
		p.removeSurplusPerHostCopies(a)
		return
	}
	if a.hasPeers {
		for _, c := range slices.Clone(a.copies) {
			// Remove stopped copies whose index is outside 0 to count-1. Running ones are left for the rollout to replace.
			if c.isPeerIndexOutOfRange() && c.isStoppedByUser() {
				p.draft.removePlacement(a, c)
			}
		}
	}
	if len(a.copies) <= a.want {
		return
	}
	for _, c := range slices.Backward(a.scaleDownOrder()[a.want:]) {
		if c.isHandingFilesOver() || c.changed && c.carriesFiles() { // this decision may have begun a transfer
			continue
		}
		if !p.draft.blockedByMinReady(c, "waits to be removed") {
			p.draft.removePlacement(a, c)
		}
	}
}

// scaleDownOrder sorts an app's copies for a scale-down, with the copies to keep first. Among equally valuable copies,
// those in the fullest hosts and zones come last, as they would in a placement.
func (a *appPlan) scaleDownOrder() []*copyPlan {
	order := slices.Clone(a.copies)
	// Always remove the highest indexes. Choosing by health would let a brief outage decide whose data is dropped.
	if a.hasPeers || a.KeepsData() && !a.Spec.BeginsEmpty() || a.hasMountHomes() {
		return order
	}

	crowd := map[*copyPlan]float64{}
	sort := func() {
		slices.SortStableFunc(order, func(x, y *copyPlan) int {
			return cmp.Or(cmp.Compare(y.scaleDownRank(), x.scaleDownRank()), cmp.Compare(y.roleRank, x.roleRank), cmp.Compare(crowd[x], crowd[y]))
		})
	}
	if sort(); a.KeepsData() || usesCopyNumber(a.Spec) {
		return order
	}

	onHost, inZone := map[*hostPlan]float64{}, map[string]float64{}
	for _, c := range order {
		onHost[c.host]++
		crowd[c] = onHost[c.host] - a.fit(c.host).prefer
	}
	if sort(); a.Spec.Place.Spread != "" {
		for _, c := range order {
			zone := c.host.obs.Labels[a.Spec.Place.Spread]
			inZone[zone]++
			crowd[c] = inZone[zone]
		}
		sort()
	}
	return order
}

// scaleDownRank ranks a copy for a scale-down. Copies are removed in this order: on a dead host, on a draining host, not
// ready, ready.
func (c *copyPlan) scaleDownRank() int {
	switch {
	case !c.host.obs.Alive:
		return 0
	case c.host.Drain != topology.DrainNone:
		return 1
	case !c.ready:
		return 2
	default:
		return 3
	}
}

// removeSurplusPerHostCopies keeps one copy on each eligible host. Per-host copies leave a draining host
// last, because other copies may depend on them.
func (p *placementPlanner) removeSurplusPerHostCopies(a *appPlan) {
	seen := map[*hostPlan]bool{}
	for _, c := range slices.Clone(a.copies) {
		h := c.host
		unwanted := h.reporting && (a.fit(h).refused != "" || c.mustLeaveForAntiAffinity()) ||
			h.Drain != topology.DrainNone && !h.drainsForReboot && h.movableCopies == 0
		switch {
		case seen[h], unwanted && !a.frozen && !p.draft.blockedByMinReady(c, "waits to stop"):
			p.draft.removePlacement(a, c)
		default:
			seen[h] = true
		}
	}
	a.want = len(a.copies)
}

// chooseHost chooses a host for a copy that has none or whose host is lost, or returns why there is none. If an earlier
// process of the copy may still run (an orphan), only that host qualifies: a second process must not start before the
// first has ended.
func (p *placementPlanner) chooseHost(n *placementRequest) (*hostPlan, string) {
	p.scheduler.unpinIfDataHostLost(n)
	if n.app.Spec.Singleton {
		if why := p.leases.placementWaitReason(n.app); why != "" {
			return nil, why
		}
		if h := p.scheduler.chooseHostAllowingCordoned(n); h != nil {
			return h, ""
		}
		return nil, p.scheduler.refusal(n)
	}

	var orphanHosts []*hostPlan
	for _, h := range p.view.orphans[n.key] {
		if !n.app.replacesLost || !n.app.isHostLost(h) {
			orphanHosts = append(orphanHosts, h)
		}
	}
	switch len(orphanHosts) {
	case 0:
		if h := p.scheduler.chooseHostAllowingCordoned(n); h != nil {
			return h, ""
		}
		return nil, p.scheduler.refusal(n)
	case 1:
		if n.lastResort = true; orphanHosts[0].accepts(n) {
			return orphanHosts[0], ""
		}
		fallthrough
	default:
		return nil, "waiting for " + orphanHosts[0].Name + " to stop it"
	}
}

// fitsInPlace reports whether a copy can run a version on its current host. The version that it already runs always has
// enough capacity, even if the host has shrunk since. A worker that the app refuses gets no other version with secrets or volumes.
func (c *copyPlan) fitsInPlace(version string) bool {
	if c.host.Worker && version != c.Version && state.NeedsTrustedHost(c.app.Versions[version]) && c.app.fit(c.host).refused != "" {
		return false
	}
	c.host.release(c.app, c.Placement)
	n := c.app.placementRequestFor(c.Key(), version, c.Ports)
	ok := version == c.Version && c.host.canAssignPorts(n) || c.host.hasCapacityFor(n)
	c.host.reserve(c.app, c.Placement)
	return ok
}

// placeMissing places the copies that have no host.
func (p *placementPlanner) placeMissing(a *appPlan) {
	if a.Stopped && !a.AwaitsData {
		return
	}
	if a.awaitedJob != nil && a.Stable == "" && !a.AwaitsData { // a new app has no stable version to run while it waits for the job
		if !a.Spec.PerHost {
			p.recordAllUnplaced(a, a.missingCopyNumbers(), a.awaitedJobReason())
		}
		return
	}
	if a.Spec.PerHost {
		p.placeMissingPerHostCopies(a)
		return
	}

	var ranks *hostRanking
	vacant := a.missingCopyNumbers()
	for i, n := range vacant {
		if p.draft.reachedChangeLimit() {
			return
		}
		if why := a.changedDataWaitReason(n); why != "" {
			p.draft.recordUnplaced(topology.CopyKey{App: a.Spec.Name, N: n}, why)
			continue
		}
		rest := vacant[i+1:]
		version := a.versionForNewCopy()
		if ranks != nil && ranks.version != version {
			ranks = nil
		}
		if ranks == nil && len(rest) >= minCopiesForRanking && a.group == nil {
			ranks = newRanking(p.view, a, version)
		}

		need := a.placementRequestFor(topology.CopyKey{App: a.Spec.Name, N: n}, version, nil)
		need.ranking = ranks
		target, why := p.chooseHost(need)
		if target == nil && p.surge.promote(a) {
			continue
		}
		if target == nil && need.home != nil {
			p.draft.recordUnplaced(need.key, why)
			continue // the other copies may have their data on other hosts
		}
		if target == nil {
			if a.unplaceable > 0 {
				p.draft.recordUnplaced(need.key, why)
			} else {
				p.draft.recordNoCapacity(a, need, why)
			}
			if len(rest) > 0 && p.view.orphans[need.key] == nil {
				p.recordAllUnplaced(a, rest, why)
				return // no host would take the remaining copies either
			}
			continue
		}

		p.draft.addPlacement(a, need.buildPlacement(target, version))
		if ranks != nil {
			ranks.recordPlacement(target)
		}
	}
}

// missingCopyNumbers returns the numbers for the copies that an app lacks. It prefers numbers whose data still exists on
// some host, so that no copy starts empty while existing data goes unused.
func (a *appPlan) missingCopyNumbers() (numbers []int) {
	missing := a.want - len(a.copies)
	if a.hasPeers {
		for n := 0; len(numbers) < missing && n < a.want; n++ {
			if !a.hasCopyNumber(n) {
				numbers = append(numbers, n)
			}
		}
		return numbers
	}

	for i := 0; len(numbers) < missing && i < len(a.Homes); i++ {
		if n := a.Homes[i].N; !a.hasCopyNumber(n) {
			numbers = append(numbers, n)
		}
	}
	for _, n := range a.lastHostNumbers() {
		if len(numbers) < missing && !a.hasCopyNumber(n) && !a.hasDataForCopy(n) {
			numbers = append(numbers, n)
		}
	}
	for n := 0; len(numbers) < missing && n < intent.MaxCopies; n++ {
		if !a.hasCopyNumber(n) && !a.hasDataForCopy(n) && a.LastHosts[n] == "" {
			numbers = append(numbers, n)
		}
	}
	return numbers
}

// recordAllUnplaced records the same reason for several copies.
func (p *placementPlanner) recordAllUnplaced(a *appPlan, numbers []int, why string) {
	for _, n := range numbers {
		p.draft.recordUnplaced(topology.CopyKey{App: a.Spec.Name, N: n}, why)
	}
}

func (p *placementPlanner) placeMissingPerHostCopies(a *appPlan) {
	hasCopy := map[*hostPlan]bool{}
	for _, c := range a.copies {
		hasCopy[c.host] = true
	}

	next, stranded, waits := 0, p.view.copiesWithDataOnRemovedHost(a), false
	for _, h := range p.view.hosts {
		if hasCopy[h] || !h.reporting || h.Drain != topology.DrainNone || a.fit(h).refused != "" {
			continue
		}

		// A host that has the data of a copy gets that copy's number. Any other host gets the next unused number.
		number, hasData := p.copyNumberWithDataOn(a, h)
		if !hasData && a.antiAffinityConflictOn(h) != nil {
			continue
		}
		if !hasData && len(stranded) > 0 {
			// A removed host's copy has yet to be restored, and the user may want it on this host. Do not start an empty
			// copy here meanwhile.
			waits = true
			continue
		}
		for !hasData && (a.hasCopyNumber(next) || a.hasDataForCopy(next) || p.view.hasOrphanElsewhere(topology.CopyKey{App: a.Spec.Name, N: next}, h)) {
			next++
		}
		if !hasData {
			number = next
		}
		if p.draft.reachedChangeLimit() || number >= intent.MaxCopies {
			return
		}

		version := a.versionForNewCopy()
		need := a.placementRequestFor(topology.CopyKey{App: a.Spec.Name, N: number}, version, nil)
		a.want++ // every eligible host adds to the desired count, even if the copy does not fit there
		if why := cmp.Or(a.changedDataWaitReason(number), h.refusal(need)); why != "" {
			p.draft.recordUnplaced(need.key, "on "+h.Name+": "+why)
			if !hasData {
				next++
			}
			continue
		}
		p.draft.addPlacement(a, need.buildPlacement(h, version))
	}

	for i := 0; waits && i < len(stranded); i++ {
		p.draft.recordUnplaced(stranded[i], p.scheduler.dataWaitReason(a.placementRequestFor(stranded[i], a.Version, nil)))
	}
}

// copyNumberWithDataOn returns the number of the per-host copy whose data is on a host.
func (p *placementPlanner) copyNumberWithDataOn(a *appPlan, host *hostPlan) (n int, ok bool) {
	if !a.KeepsData() {
		return 0, false
	}
	for _, h := range a.Homes {
		if h.IsOn(host.Host) && !a.hasCopyNumber(h.N) && !p.view.hasOrphanElsewhere(topology.CopyKey{App: a.Spec.Name, N: h.N}, host) {
			return h.N, true
		}
	}
	return 0, false
}

// hasDataForCopy reports whether some host has the data of copy n.
func (a *appPlan) hasDataForCopy(n int) bool {
	_, ok := a.DataLocation(n)
	return ok && a.KeepsData()
}

// repairPorts restarts a copy with another port if its host found one of its dynamic ports taken by another program.
func (p *placementPlanner) repairPorts(a *appPlan) {
	for _, c := range a.copies {
		if c.ready || c.changed || !c.host.reporting || c.Stopped || !c.reportCurrent ||
			len(c.host.obs.PortsTaken) == 0 || c.lacksLease() || p.draft.reachedChangeLimit() {
			continue
		}
		spec := a.Versions[c.Version]
		for _, name := range slices.Sorted(maps.Keys(a.HostPorts(c.Placement))) {
			if spec.Ports[name].Static == 0 && c.host.portTaken(c.Ports[name]) && c.fitsInPlace(c.Version) {
				p.draft.restartInPlace(a, c, c.Version)
				break
			}
		}
	}
}
