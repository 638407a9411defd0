package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// movePlanner moves copies stop-first: a copy stops on its host and is then placed on another.
type movePlanner struct {
	view         *meshView
	gate         *failureGate
	scheduler    *scheduler
	draft        *draft
	replacements *replacementPlanner
}

// start makes copies leave hosts they cannot stay on, within the update
// policy, and only if another host would take them.
func (p *movePlanner) start(a *appPlan, t *tally) {
	if a.Spec.PerHost || a.groupMoves() {
		return
	}
	for _, c := range a.selectedLast(a.copies) {
		if c.touched || c.Leaving != "" || !c.host.fresh || p.draft.full() {
			continue
		}
		reason, tried := a.whyMove(c)
		if reason == "" || p.postpone(a, c, reason) {
			continue
		}
		if c.host.Drain != topology.DrainNone && !p.view.transferring(c) {
			c.stays = p.scheduler.noOtherHostReason(a, c)
		}
		if c.host.reboots && (c.stays != "" || c.idle()) {
			continue
		}
		if c.idle() {
			p.moveIdle(a, c, c.Version, reason)
			continue
		}
		if c.mustYield() && a.restsSoon(t) {
			continue // then a replacement can start first
		}
		if p.replacements.startForDrain(a, c, reason, t) {
			continue
		}
		if p.draft.keeps(c, "waits to leave "+c.Host) || c.goesLater(nil) {
			continue
		}
		if !c.seen || t.leaving+a.replacing() >= a.parallel || c.ready && !a.mayTake(t) {
			continue
		}
		settled := c.settled
		if !p.leave(a, c, reason, c.Version, tried...) {
			p.draft.unplaced(c.Key(), "stays on "+c.Host+" although "+reason+"; "+p.scheduler.refusal(a.need(c.Key(), c.Version, c.Ports)))
			continue
		}
		if c.Evicted == "" && c.GivenUp() && !p.view.state.GaveUpOn(c.Host, p.view.obs.Repaid) {
			p.draft.givesUp = c.Host
		}
		t.leaving++
		if settled {
			t.unsettled++
		}
	}
}

// postpone reports whether a move has to wait, and records why. A freeze postpones every move.
// The failure gate and the action budget postpone only moves that no user requested.
func (p *movePlanner) postpone(a *appPlan, c *copyPlan, reason string) bool {
	why := budgetWhy
	switch {
	case a.frozen:
		why = frozenWhy
	case c.host.Drain != topology.DrainNone || a.fit(c.host).refused != "" || c.Goal != "" || c.mustYield() || c.strays():
		return false // a user requested the move
	case p.gate.shut:
		why = p.gate.why()
	case p.gate.wary:
		return true // too short to report
	case c.Evicted != "" || c.leavesCordon() || p.mayGiveUp(c.Host): // an Evict has paid for itself, and cordons have a bound of their own
		return false
	case p.draft.givesUp != "":
		return true // the next decision knows more
	}
	p.draft.unplaced(c.Key(), "stays on "+c.Host+" although "+reason+"; "+why)
	return true
}

// leave stops a copy so that it can be placed on another host, other than those in tried. It
// returns false and changes nothing if no host would take the copy.
func (p *movePlanner) leave(a *appPlan, c *copyPlan, reason, version string, tried ...string) bool {
	n := a.need(c.Key(), version, c.Ports)
	n.moving, n.tried = true, tried
	if p.scheduler.choose(n) == nil {
		return false
	}
	next := c.Placement
	next.Leaving, next.Tried = topology.Clip(reason), tried
	p.draft.put(a, c, next, "")
	return true
}

// moveIdle moves a copy that a user has stopped.
func (p *movePlanner) moveIdle(a *appPlan, c *copyPlan, version, reason string) {
	if a.Spec.PerHost || !c.gone() {
		return
	}
	n := a.need(c.Key(), version, c.Ports)
	if target := p.scheduler.choose(n); target != nil {
		p.draft.put(a, c, n.placeOn(target, version), reason)
	} else {
		p.draft.unplaced(c.Key(), "stays on "+c.Host+" although "+reason+"; "+p.scheduler.refusal(n))
	}
}

// finish places the copies that have stopped on the host they had to
// leave, or lets them stay if the reason has gone or no host takes them.
func (p *movePlanner) finish(a *appPlan) {
	if a.Spec.Singleton {
		return // leasePlanner places it when the lease is over
	}
	for _, c := range slices.Clone(a.copies) {
		if c.Leaving == "" || c.touched || !c.host.fresh || p.draft.full() || p.view.transferring(c) {
			continue
		}
		version := c.Version
		if a.mayExpose(c) {
			version = a.Version
		}
		if c.mustLeave() == "" && c.refits(version) {
			p.draft.inPlace(a, c, version)
			continue
		}
		if !c.gone() {
			continue
		}
		if !p.arrive(a, c, version) && (version == c.Version || !p.arrive(a, c, c.Version)) {
			p.stay(a, c, a.need(c.Key(), version, c.Ports))
		}
	}
}

// arrive places a copy that has left its host on another.
func (p *movePlanner) arrive(a *appPlan, c *copyPlan, version string) bool {
	n := a.need(c.Key(), version, c.Ports)
	if version == c.Version {
		n.tried = c.Tried
	}
	target := p.scheduler.choose(n)
	if target != nil {
		p.draft.put(a, c, n.placeOn(target, version), c.Leaving)
	}
	return target != nil
}

// stay restarts a leaving copy on its old host, because no other host takes it.
func (p *movePlanner) stay(a *appPlan, c *copyPlan, n *need) {
	p.draft.unplaced(c.Key(), "stays on "+c.Host+", which it should leave ("+c.Leaving+"); "+p.scheduler.refusal(n))
	p.draft.inPlace(a, c, c.Version)
}

// whyMove returns why a copy must leave its host, or "", and the hosts that it must avoid.
func (a *appPlan) whyMove(c *copyPlan) (reason string, tried []string) {
	if c.Evicted != "" {
		tried = c.hostsToAvoid()
	}
	if reason = c.mustLeave(); reason != "" || c.idle() {
		return reason, tried
	}
	if reason = a.giveUpReason(c); reason != "" {
		tried = append(slices.Clone(c.failedHosts()), c.Host)
	}
	return reason, tried
}

// mustLeave returns why a copy cannot stay on its host, or "".
func (c *copyPlan) mustLeave() string {
	if c.host.reboots {
		return "host " + c.Host + " is about to reboot"
	}
	if c.host.Drain != topology.DrainNone {
		return "host " + c.Host + " is being emptied"
	}
	if c.Evicted != "" {
		return c.Evicted
	}
	if c.GivenUp() {
		return failsOn(c.Host)
	}
	if c.returns {
		return "host " + c.Goal + " is back from its reboot"
	}
	if c.Goal != "" {
		return "a user moves it to host " + c.Goal
	}
	if c.host.fresh {
		if src := c.app.fit(c.host).refused; src != "" {
			return "host " + c.Host + " does not satisfy " + src
		}
	}
	if c.strays() {
		return "its " + c.app.group.String() + " runs on host " + c.app.group.site.Name
	}
	if c.mustYield() {
		return "host " + c.Host + " has " + c.app.rivalText(c.yieldsTo, c.host)
	}
	if c.stopsForCordon() {
		return c.host.cordonWhy()
	}
	return ""
}
