package planner

import (
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// lease is the planner's view of a lease.
type lease struct {
	topology.Lease
	had    bool          // a lease exists, live or over
	live   bool          // its holder may run the copy: nobody else may
	lapsed bool          // the lease expired without being released
	left   time.Duration // until it lapses, while it is live
	// counted is set if reasons name left. Those of a decision do not, because each change of one is an event.
	counted bool
}

// lease evaluates the lease of an app or address.
func (v *meshView) lease(app string) lease {
	stored, ok := v.state.Lease(app)
	if !ok {
		return lease{}
	}
	l := lease{Lease: stored, had: true}
	o := v.obs.Leases[app]
	switch {
	case l.Over || o.Token == l.Token && o.Ended:
	case o.Token == l.Token && o.Renewed == l.Renewed && o.Age >= l.Timers.Grace:
		l.lapsed = true
	default:
		l.live, l.left = true, l.Timers.Grace
		if o.Token == l.Token && o.Renewed == l.Renewed {
			l.left -= o.Age
		}
	}
	return l
}

// holdsLease reports whether a host has the live lease of a singleton.
func (a *appPlan) holdsLease(h *hostPlan) bool {
	return a.lease.live && a.lease.Host == h.Name && a.lease.HostID == h.ID && (h.obs.Boot == "" || a.lease.Boot == h.obs.Boot)
}

// leaseless reports whether a singleton's copy has no lease. The copy does not start until
// leasePlanner has found that no other host runs it.
func (c *copyPlan) leaseless() bool {
	return c.app.Spec.Singleton && !c.idle() && !c.app.holdsLease(c.host)
}

// leaseAllows reports whether leases allow the copy on a host. A move ignores the current
// lease, which is released first.
func (n *need) leaseAllows(h *hostPlan) bool {
	a := n.app
	if !a.Spec.Singleton {
		return true
	}
	return h.obs.Boot != "" && (n.moving || !a.lease.live || a.holdsLease(h))
}

// leaseRefuses returns why leaseAllows refuses a host.
func (n *need) leaseRefuses(h *hostPlan) string {
	if h.obs.Boot == "" {
		return "unable to hold a lease"
	}
	return leaseWaitReason(n.app)
}

// leasePlanner grants the leases of singletons, and ends leases that are over.
type leasePlanner struct {
	view      *meshView
	gate      *failureGate
	scheduler *scheduler
	draft     *draft
	moves     *movePlanner
}

// plan handles a singleton's copy without a lease: its host is lost, released the lease, or
// never had one.
func (p *leasePlanner) plan(a *appPlan) {
	if a.Stopped {
		return
	}
	for _, c := range slices.Clone(a.copies) {
		if c.touched || c.idle() || p.draft.full() || c.Leaving != "" && p.view.transferring(c) {
			continue
		}
		switch why := p.waitReason(a, c); {
		case why == "":
			p.regrant(a, c)
		case why != healthy:
			p.draft.unplaced(c.Key(), why)
		}
	}
}

// healthy is the result of waitReason for a copy that needs no new lease.
const healthy = "healthy"

// waitReason returns why a copy cannot get a new lease yet. It returns "" if the copy can, and
// healthy if it needs none.
func (p *leasePlanner) waitReason(a *appPlan, c *copyPlan) string {
	l := &a.lease
	switch {
	case l.live:
		p.draft.wake(l.left)
		if a.holdsLease(c.host) && c.host.fresh && c.Leaving == "" {
			return healthy
		}
		if !c.host.obs.Alive && a.KeepsData() && !a.Spec.BeginsEmpty() && !p.view.transferring(c) {
			return "waits for " + c.Host + ", " + hasDataText // the end of the lease changes nothing
		}
		why := leaseWaitReason(a)
		if !c.host.obs.Alive {
			why = "host " + c.Host + " is lost; " + why
		}
		return why
	case l.lapsed && a.frozen && !c.host.obs.Alive:
		p.draft.withholdByFreeze(c)
		return healthy // the reason is recorded above
	case l.lapsed && p.gate.blocks():
		p.draft.withholdByGate(c.host, c)
		return healthy // the reason is recorded above
	case !l.had && !(c.host.fresh && c.host.current && c.gone()):
		return "waiting for " + c.Host + " to stop what it runs without a lease"
	case !l.had:
		return p.orphanWaitReason(a)
	}
	return ""
}

// leaseWaitReason names the host whose lease has to end first.
func leaseWaitReason(a *appPlan) string {
	why := "waiting for the lease of " + a.lease.Host + " to end"
	if a.lease.counted {
		why += fmt.Sprintf(" (in %d s at most)", (a.lease.left+time.Second-1)/time.Second)
	}
	return why
}

// orphanWaitReason names a host that still runs the app without a lease, as it may if the
// app was not always a singleton.
func (p *leasePlanner) orphanWaitReason(a *appPlan) string {
	for _, h := range p.view.hosts {
		for key, o := range h.obs.Copies {
			if _, placed := findPlaced(a, key.N, h); key.App == a.Spec.Name && !placed && !o.Over() {
				return "waiting for " + h.Name + " to stop what it runs without a lease"
			}
		}
	}
	for m := range p.view.state.EachOrphanOf(a.Spec.Name) {
		if p.view.byName[m.Host].remains(m) {
			return "waiting for " + m.Host + " to stop what it may run without a lease"
		}
	}
	return ""
}

func findPlaced(a *appPlan, n int, h *hostPlan) (*copyPlan, bool) {
	i := slices.IndexFunc(a.copies, func(c *copyPlan) bool { return c.N == n && c.host == h })
	if i < 0 {
		return nil, false
	}
	return a.copies[i], true
}

// regrant grants a new lease for a copy on the best host. A leaving copy that no other host
// takes restarts on its old host.
func (p *leasePlanner) regrant(a *appPlan, c *copyPlan) {
	n := a.need(c.Key(), c.Version, c.Ports)
	if p.scheduler.releaseHome(n); c.Leaving != "" {
		n.tried = c.Tried
	} else if !c.mustYield() {
		n.stays = c.host
	}
	c.host.free(a, c.Placement)
	target := p.scheduler.choose(n)
	c.host.take(a, c.Placement)
	switch {
	case target != nil:
		p.draft.put(a, c, n.placeOn(target, c.Version), leaseMoveReason(a, c))
	case c.Leaving != "" && c.host.fresh && c.host.obs.Boot != "":
		p.moves.stay(a, c, n)
	default:
		p.draft.unplaced(c.Key(), p.scheduler.refusal(n))
	}
}

// leaseMoveReason returns why a copy goes to another host.
func leaseMoveReason(a *appPlan, c *copyPlan) string {
	switch {
	case c.Leaving != "":
		return c.Leaving
	case a.lease.lapsed:
		return "host " + c.Host + " is lost; its lease is over"
	}
	return "host " + c.Host + " gave its lease back"
}

// firstWaitReason returns why a singleton without a placement cannot be placed yet, or "".
func (p *leasePlanner) firstWaitReason(a *appPlan) string {
	switch l := &a.lease; {
	case l.live:
		p.draft.wake(l.left)
		return leaseWaitReason(a)
	case l.lapsed && p.gate.blocks():
		if h := p.view.byName[l.Host]; h != nil {
			p.draft.withholdByGate(h)
		}
		if p.gate.shut && p.gate.calm {
			return "the lease of " + l.Host + " is over, but " + calmWhy
		}
		return "the lease of " + l.Host + " is over, but too many hosts look unhealthy to move what they ran"
	case !l.had:
		return p.orphanWaitReason(a)
	}
	return ""
}

// end records released leases, and deletes ended leases that no singleton needs.
func (p *leasePlanner) end() {
	for _, stored := range p.view.state.Leases() {
		if p.draft.granted[stored.App] {
			continue
		}
		app, ok := p.view.state.AppEntry(stored.App)
		wanted := ok && app.Spec.Singleton
		l := p.view.lease(stored.App)
		switch {
		case l.live:
			if !wanted {
				p.draft.wake(l.left)
			}
		case l.lapsed && wanted, l.Over && wanted:
			// Keep the lease: it may still be renewed, and the next grant is compared with it.
		case l.lapsed:
			p.draft.ends = append(p.draft.ends, topology.EndLease{App: l.App, Token: l.Token, Renewed: l.Renewed})
		default:
			p.draft.ends = append(p.draft.ends, topology.EndLease{App: l.App, Token: l.Token})
		}
	}
}
