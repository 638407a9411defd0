package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// Surge copies are copies beyond an app's count. In a rolling update they start before a
// regular copy stops, and stand in for it. In a blue-green update they are the second set,
// which does not serve until it takes over. They never move: one that cannot stay is dropped,
// and another starts elsewhere.

// surgePlanner adds and removes the surge copies of rollouts.
type surgePlanner struct {
	view      *meshView
	gate      *failureGate
	scheduler *scheduler
	draft     *draft
}

// trim drops the surge copies that are obsolete or cannot stay.
func (p *surgePlanner) trim(a *appPlan) {
	if a.Stopped {
		return
	}
	for _, c := range slices.Clone(a.surge) {
		if p.draft.full() {
			return
		}
		if p.cannotStay(a, c) || !a.halted && surgeObsolete(a, c) {
			p.draft.drop(a, c)
		}
	}
}

// cannotStay reports whether a surge copy cannot stay on its host. Copies of lost
// hosts go by the rules for all copies, and one that serves goes only when it is
// not needed.
func (p *surgePlanner) cannotStay(a *appPlan, c *copyPlan) bool {
	switch {
	case !c.host.obs.Alive:
		if !a.lost(c.host) {
			p.draft.wake(a.grace - c.host.obs.ReportAge)
			return false
		}
		if !a.replace && !a.changing() { // else the rollout would wait for the host
			return false
		}
		if p.gate.blocks() {
			p.draft.withholdByGate(c.host, c)
			return false
		}
		return true
	case c.host.Drain != topology.DrainNone, c.host.fresh && a.fit(c.host).refused != "":
		return !surgeNeeded(a, c)
	}
	return false
}

// surgeObsolete reports whether a surge copy has lost its purpose.
func surgeObsolete(a *appPlan, c *copyPlan) bool {
	old := c.Version != a.Version
	switch {
	case !a.changing():
		return true
	case a.BlueGreen() && (!a.OnTrial() || old || c.outdated()):
		return true // the old set, or a set for an outdated version
	case a.BlueGreen():
		return len(a.surge) > a.secondSet() || a.Spec.PerHost && !a.pairs(c.host) || c.portTaken()
	case c.idle() || a.Spec.PerHost || !a.Surges():
		return true
	case a.Stable == a.Version && old: // during a rollback it serves until the regular copies do
		return c.host.fresh && !c.ready
	case old, a.Rollout.InPlace, c.outdated(), c.portTaken(), len(a.surge) > a.SurgeLimit(a.want):
		return c.host.fresh && !surgeNeeded(a, c)
	}
	return false
}

// surgeNeeded reports whether a surge copy makes up for one that is not healthy.
func surgeNeeded(a *appPlan, c *copyPlan) bool {
	if !c.ready || a.BlueGreen() {
		return false
	}
	t := a.tally()
	if c.settled {
		t.helping--
	}
	return t.unsettled > t.helping
}

// portTaken reports whether the host found a port of the copy taken by
// something else.
func (c *copyPlan) portTaken() bool {
	if c.ready || !c.seen || !c.host.fresh {
		return false
	}
	for name, port := range c.app.HostPorts(c.Placement) {
		if c.app.Versions[c.Version].Ports[name].Static == 0 && c.host.portTaken(port) {
			return true
		}
	}
	return false
}

// grow begins the surge copies that the rollout calls for.
func (p *surgePlanner) grow(a *appPlan) {
	switch {
	case !a.trialActive() || a.Stopped || a.awaited != nil:
	case a.usesSecondSet() && a.Spec.PerHost:
		p.growPerHost(a)
	case a.usesSecondSet():
		p.growTo(a, a.secondSet(), true)
	case !a.Spec.PerHost && a.Surges() && !a.Rollout.InPlace:
		p.growTo(a, a.surgeSlots(), false)
	}
}

// surgeSlots returns the number of surge copies for a rolling update: the canaries first, then
// up to parallel while ready copies remain to be changed.
func (a *appPlan) surgeSlots() int {
	// A program that ends would do its work twice, and there are no requests to take over.
	if a.Spec.Restart.On != "" && len(a.Spec.Ports) == 0 || slices.ContainsFunc(a.copies, func(c *copyPlan) bool { return c.done }) {
		return 0
	}
	if a.Rollout.Phase == topology.PhaseCanary {
		others := 0
		for _, c := range a.copies {
			if c.Version == a.Version {
				others++
			}
		}
		return a.canaries() - others
	}
	ready := 0
	for _, c := range a.copies {
		if c.ready && c.outdated() {
			ready++
		}
	}
	return min(a.parallel, ready)
}

// growTo adds surge copies up to most, within the limit of exposed copies. With must, that
// limit does not apply and a lack of room is reported.
func (p *surgePlanner) growTo(a *appPlan, most int, must bool) {
	for len(a.surge) < most && !p.draft.full() {
		if !must && a.tally().exposed >= a.limit() {
			return
		}
		n, ok := p.freeNumber(a)
		if !ok {
			a.noRoom = true
			return
		}
		need := a.need(topology.CopyKey{App: a.Spec.Name, N: n}, a.Version, nil)
		h := p.scheduler.choose(need)
		if h == nil {
			a.noRoom = true
			if must && most-len(a.surge) > a.missing() { // else the set is as large as the first one
				p.draft.lacksRoom(a, need, "the second set waits for it; "+p.scheduler.refusal(need))
			}
			return
		}
		p.add(a, need, h)
	}
}

func (p *surgePlanner) add(a *appPlan, n *need, h *hostPlan) {
	next := n.placeOn(h, a.Version)
	next.Surge = true
	p.draft.add(a, next)
}

// freeNumber returns an unused number without an orphan: the lowest for a second set,
// otherwise one above the regular copies.
func (p *surgePlanner) freeNumber(a *appPlan) (int, bool) {
	n := 0
	if k := len(a.copies); k > 0 && !a.BlueGreen() {
		n = a.copies[k-1].N + 1
	}
	if !a.BlueGreen() {
		n = max(n, a.want, one(a.KeepsData())) // copy 0 has the shared files
	}
	for ; n < intent.MaxCopies; n++ {
		_, stopped := slices.BinarySearch(a.StoppedCopies, n)
		if !stopped && !a.has(n) && !a.homed(n) && len(p.view.orphans[topology.CopyKey{App: a.Spec.Name, N: n}]) == 0 {
			return n, true
		}
	}
	return 0, false
}

// secondSet is how many copies a second set must have.
func (a *appPlan) secondSet() int {
	if !a.Spec.PerHost {
		return a.want
	}
	n := 0
	for _, c := range a.copies {
		if c.host.obs.Alive && a.pairs(c.host) {
			n++
		}
	}
	return n
}

// pairs reports whether a host should have a copy of a per-host app's second
// set: it has one of the first and may keep it.
func (a *appPlan) pairs(h *hostPlan) bool {
	return h.Drain == topology.DrainNone && slices.ContainsFunc(a.copies, func(c *copyPlan) bool { return c.host == h })
}

// growPerHost begins a per-host app's second set.
func (p *surgePlanner) growPerHost(a *appPlan) {
	has := map[*hostPlan]bool{}
	for _, c := range a.surge {
		has[c.host] = true
	}
	for _, h := range p.view.hosts {
		if has[h] || !h.fresh || !a.pairs(h) {
			continue
		}
		n, ok := p.freeNumber(a)
		if !ok || p.draft.full() {
			return
		}
		need := a.need(topology.CopyKey{App: a.Spec.Name, N: n}, a.Version, nil)
		if why := h.refuses(need); why != "" {
			p.draft.lacksRoom(a, need, "the second set waits for it; on "+h.Name+": "+why)
			continue
		}
		p.add(a, need, h)
	}
}

// promotable returns the index of a surge copy that can become a regular copy, or -1.
func (a *appPlan) promotable() int {
	if a.halted || a.BlueGreen() || a.KeepsData() || a.numbered {
		return -1
	}
	return slices.IndexFunc(a.surge, func(c *copyPlan) bool { return c.ready && c.host.Drain == topology.DrainNone })
}

// promote makes a ready surge copy a regular copy when no host has room for a new one. It
// reports whether it found one.
func (p *surgePlanner) promote(a *appPlan) bool {
	i := a.promotable()
	if i < 0 {
		return false
	}
	c := a.surge[i]
	a.surge = slices.Delete(a.surge, i, i+1)
	at, _ := findCopy(a.copies, c.N)
	a.copies = slices.Insert(a.copies, at, c)
	c.Surge, c.touched = false, true
	next := c.Placement
	p.draft.ops = append(p.draft.ops, op{put: &next})
	return true
}

// makeWay switches the rollout to in-place updates if a surge copy occupies room that a
// regular copy on the host needs. It reports whether it did.
func (p *surgePlanner) makeWay(a *appPlan, h *hostPlan) bool {
	here := slices.ContainsFunc(a.surge, func(c *copyPlan) bool { return c.host == h })
	if !here || a.Rollout.InPlace || a.BlueGreen() {
		return false
	}
	next := a.Rollout
	next.InPlace = true
	p.draft.setRollout(a, topology.SetRollout{Rollout: next})
	return true
}
