package planner

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// placementPlanner adds and removes copies until an app has as many as it declares.
type placementPlanner struct {
	view      *meshView
	scheduler *scheduler
	draft     *draft
	surge     *surgePlanner
	leases    *leasePlanner
}

// trim removes the copies beyond the count.
func (p *placementPlanner) trim(a *appPlan) {
	if a.Spec.PerHost {
		p.trimPerHost(a)
		return
	}
	if a.numbered {
		for _, c := range slices.Clone(a.copies) {
			if c.misnumbered() && c.idle() { // the rollout replaces those that run
				p.draft.drop(a, c)
			}
		}
	}
	if len(a.copies) <= a.want {
		return
	}
	for _, c := range slices.Backward(a.keptFirst()[a.want:]) {
		if !p.draft.keeps(c, "waits to be removed") {
			p.draft.drop(a, c)
		}
	}
}

// keptFirst returns the copies in the order in which a lower count keeps them. Among copies of equal
// worth, those of the fullest hosts and zones come last, as they would in a placement.
func (a *appPlan) keptFirst() []*copyPlan {
	order := slices.Clone(a.copies)
	if a.numbered || a.KeepsData() && !a.Spec.BeginsEmpty() { // a passing trouble must not decide whose data is left
		return order
	}
	crowd := map[*copyPlan]float64{}
	sort := func() {
		slices.SortStableFunc(order, func(x, y *copyPlan) int {
			return cmp.Or(cmp.Compare(y.worth(), x.worth()), cmp.Compare(y.rank, x.rank), cmp.Compare(crowd[x], crowd[y]))
		})
	}
	if sort(); a.KeepsData() || usesNumber(a.Spec) {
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

// worth ranks a copy for removal, lowest first: on a dead host, on a draining host, not ready,
// ready.
func (c *copyPlan) worth() int {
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

// trimPerHost keeps one copy on each eligible host. Per-host copies leave a draining host
// last, because other copies may depend on them.
func (p *placementPlanner) trimPerHost(a *appPlan) {
	seen := map[*hostPlan]bool{}
	for _, c := range slices.Clone(a.copies) {
		h := c.host
		unwanted := h.fresh && (a.fit(h).refused != "" || c.mustYield()) || h.Drain != topology.DrainNone && !h.reboots && h.movers == 0
		switch {
		case seen[h], unwanted && !a.frozen && !p.draft.keeps(c, "waits to stop"):
			p.draft.drop(a, c)
		default:
			seen[h] = true
		}
	}
	a.want = len(a.copies)
}

// target chooses a host for a copy that has none or whose host is lost. If the copy has an
// orphan, only the orphan's host qualifies: a second process must not start before the first
// has ended.
func (p *placementPlanner) target(n *need) (*hostPlan, string) {
	p.scheduler.releaseHome(n)
	if n.app.Spec.Singleton {
		if why := p.leases.firstWaitReason(n.app); why != "" {
			return nil, why
		}
		if h := p.scheduler.chooseAny(n); h != nil {
			return h, ""
		}
		return nil, p.scheduler.refusal(n)
	}
	var holders []*hostPlan
	for _, h := range p.view.orphans[n.key] {
		if !n.app.replace || !n.app.lost(h) {
			holders = append(holders, h)
		}
	}
	switch len(holders) {
	case 0:
		if h := p.scheduler.chooseAny(n); h != nil {
			return h, ""
		}
		return nil, p.scheduler.refusal(n)
	case 1:
		if n.lastResort = true; holders[0].accepts(n) {
			return holders[0], ""
		}
		fallthrough
	default:
		return nil, "waiting for " + holders[0].Name + " to stop it"
	}
}

// refits reports whether a copy can run a version on the host it is on. Where it
// runs already there is room for it, even if the host has shrunk since.
func (c *copyPlan) refits(version string) bool {
	c.host.free(c.app, c.Placement)
	n := c.app.need(c.Key(), version, c.Ports)
	ok := version == c.Version && c.host.canAssign(n) || c.host.hasRoomFor(n)
	c.host.take(c.app, c.Placement)
	return ok
}

// fill places the copies that have no host.
func (p *placementPlanner) fill(a *appPlan) {
	if a.Stopped && !a.AwaitsData {
		return
	}
	if a.awaited != nil && a.Stable == "" && !a.AwaitsData { // there is no other version to place
		if !a.Spec.PerHost {
			p.allUnplaced(a, a.vacancies(), a.awaitedWhy())
		}
		return
	}
	if a.Spec.PerHost {
		p.fillPerHost(a)
		return
	}
	var ranks *ranking
	vacant := a.vacancies()
	for i, n := range vacant {
		if p.draft.full() {
			return
		}
		rest := vacant[i+1:]
		version := a.fillVersion()
		if ranks != nil && ranks.version != version {
			ranks = nil
		}
		if ranks == nil && len(rest) >= rankFrom && a.group == nil {
			ranks = newRanking(p.view, a, version)
		}
		need := a.need(topology.CopyKey{App: a.Spec.Name, N: n}, version, nil)
		need.ranks = ranks
		target, why := p.target(need)
		if target == nil && p.surge.promote(a) {
			continue
		}
		if target == nil && need.home != nil {
			p.draft.unplaced(need.key, why)
			continue // others may have their data elsewhere
		}
		if target == nil {
			if a.unplaceable > 0 {
				p.draft.unplaced(need.key, why)
			} else {
				p.draft.lacksRoom(a, need, why)
			}
			if len(rest) > 0 && p.view.orphans[need.key] == nil {
				p.allUnplaced(a, rest, why)
				return // no host would take the remaining copies either
			}
			continue
		}
		p.draft.add(a, need.placeOn(target, version))
		if ranks != nil {
			ranks.placed(target)
		}
	}
}

// vacancies returns the numbers of the copies that an app lacks. Those with a home come first, or
// a copy would begin empty under a lower number.
func (a *appPlan) vacancies() (numbers []int) {
	missing := a.want - len(a.copies)
	if a.numbered {
		for n := 0; len(numbers) < missing && n < a.want; n++ {
			if !a.has(n) {
				numbers = append(numbers, n)
			}
		}
		return numbers
	}
	for i := 0; len(numbers) < missing && i < len(a.Homes); i++ {
		if n := a.Homes[i].N; !a.has(n) {
			numbers = append(numbers, n)
		}
	}
	for n := 0; len(numbers) < missing && n < intent.MaxCopies; n++ {
		if !a.has(n) && !a.homed(n) {
			numbers = append(numbers, n)
		}
	}
	return numbers
}

// allUnplaced records the same reason for several copies.
func (p *placementPlanner) allUnplaced(a *appPlan, numbers []int, why string) {
	for _, n := range numbers {
		p.draft.unplaced(topology.CopyKey{App: a.Spec.Name, N: n}, why)
	}
}

func (p *placementPlanner) fillPerHost(a *appPlan) {
	has := map[*hostPlan]bool{}
	for _, c := range a.copies {
		has[c.host] = true
	}
	next, stranded, waits := 0, p.view.strandedCopies(a), false
	for _, h := range p.view.hosts {
		if has[h] || !h.fresh || h.Drain != topology.DrainNone || a.fit(h).refused != "" {
			continue
		}
		number, kept := p.numberOn(a, h)
		if !kept && a.rivalOn(h) != nil {
			continue
		}
		if !kept && len(stranded) > 0 {
			waits = true // only a user knows which host gets the data
			continue
		}
		for !kept && (a.has(next) || a.homed(next) || p.view.orphanElsewhere(topology.CopyKey{App: a.Spec.Name, N: next}, h)) {
			next++
		}
		if !kept {
			number = next
		}
		if p.draft.full() || number >= intent.MaxCopies {
			return
		}
		version := a.fillVersion()
		need := a.need(topology.CopyKey{App: a.Spec.Name, N: number}, version, nil)
		a.want++ // also counted if refused: it should be there
		if why := h.refuses(need); why != "" {
			p.draft.unplaced(need.key, "on "+h.Name+": "+why)
			if !kept {
				next++
			}
			continue
		}
		p.draft.add(a, need.placeOn(h, version))
	}
	for i := 0; waits && i < len(stranded); i++ {
		p.draft.unplaced(stranded[i], p.scheduler.dataWaitReason(a.need(stranded[i], a.Version, nil)))
	}
}

// numberOn returns the number of the per-host copy whose data is on a host.
func (p *placementPlanner) numberOn(a *appPlan, host *hostPlan) (n int, ok bool) {
	if !a.KeepsData() {
		return 0, false
	}
	for _, h := range a.Homes {
		if h.IsOn(host.Host) && !a.has(h.N) && !p.view.orphanElsewhere(topology.CopyKey{App: a.Spec.Name, N: h.N}, host) {
			return h.N, true
		}
	}
	return 0, false
}

// homed reports whether some host has data of that copy.
func (a *appPlan) homed(n int) bool {
	_, ok := a.Home(n)
	return ok && a.KeepsData()
}

// repairPorts gives another port to a copy whose host found one of its dynamic
// ports taken by something else.
func (p *placementPlanner) repairPorts(a *appPlan) {
	for _, c := range a.copies {
		if c.ready || c.touched || !c.host.fresh || c.Stopped || !c.seen || len(c.host.obs.Ports) == 0 || c.leaseless() || p.draft.full() {
			continue
		}
		spec := a.Versions[c.Version]
		for _, name := range slices.Sorted(maps.Keys(a.HostPorts(c.Placement))) {
			if spec.Ports[name].Static == 0 && c.host.portTaken(c.Ports[name]) && c.refits(c.Version) {
				p.draft.inPlace(a, c, c.Version)
				break
			}
		}
	}
}
