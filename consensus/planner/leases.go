package planner

import (
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// lease is the planner's view of a lease.
type lease struct {
	state.Lease
	exists  bool          // the state has a lease record, whether still valid or ended
	live    bool          // the lease is valid, so only the host that holds it may run the copy
	expired bool          // the lease expired without being released
	left    time.Duration // the time until a live lease expires
	// showTimeLeft adds the lease's remaining time to wait messages. It is set only for status queries. During normal
	// planning each changed message emits an event, so a countdown would flood the event log.
	showTimeLeft bool
}

// lease evaluates the lease of an app or address.
func (v *meshView) lease(app string) lease {
	stored, ok := v.state.Lease(app)
	if !ok {
		return lease{}
	}

	l := lease{Lease: stored, exists: true}
	o := v.obs.Leases[app]
	switch {
	case l.Over || o.Token == l.Token && o.Ended:
	case o.Token == l.Token && o.Renewed == l.Renewed && o.Age >= l.Timers.Grace:
		l.expired = true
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
	return a.lease.live && a.lease.Host == h.Name && a.lease.HostID == h.ID && (h.obs.Kernel == "" || a.lease.Boot == h.obs.Kernel)
}

// lacksLease reports whether a singleton's copy has no lease. The copy does not start until leasePlanner has found that
// no other host runs it.
func (c *copyPlan) lacksLease() bool {
	return c.app.Spec.Singleton && !c.isStoppedByUser() && !c.app.holdsLease(c.host)
}

// leaseAllows reports whether leases allow the copy on a host. A move ignores the current
// lease, which is released first.
func (r *placementRequest) leaseAllows(h *hostPlan) bool {
	a := r.app
	if !a.Spec.Singleton {
		return true
	}
	return h.obs.Kernel != "" && (r.moving || !a.lease.live || a.holdsLease(h))
}

// leaseRefusal returns why leaseAllows refuses a host.
func (r *placementRequest) leaseRefusal(h *hostPlan) string {
	if h.obs.Kernel == "" {
		return "unable to hold a lease"
	}
	return leaseWaitReason(r.app)
}

// leasePlanner grants the leases of singletons, and ends leases that are over.
type leasePlanner struct {
	view      *meshView
	gate      *massFailureGate
	scheduler *scheduler
	draft     *decisionBuilder
	moves     *movePlanner
}

// plan grants a new lease to a singleton that lacks one, as soon as that is safe. The old lease may have expired or been
// released, or there may never have been one.
func (p *leasePlanner) plan(a *appPlan) {
	if a.Stopped {
		return
	}
	for _, c := range slices.Clone(a.copies) {
		if c.changed || c.isStoppedByUser() || p.draft.reachedChangeLimit() || c.Leaving != "" && p.view.isTransferring(c) {
			continue
		}
		switch why := p.waitReason(a, c); {
		case why == "":
			p.regrant(a, c)
		case why != noLeaseAction:
			p.draft.recordUnplaced(c.Key(), why)
		}
	}
}

// noLeaseAction is a sentinel result of waitReason. It means that the caller has nothing to grant and nothing to report. Its
// text is never shown.
const noLeaseAction = "healthy"

// waitReason returns why a copy cannot get a new lease yet, or "" if it can. It returns noLeaseAction if the copy has a
// valid lease, or if the reason has already been recorded.
func (p *leasePlanner) waitReason(a *appPlan, c *copyPlan) string {
	l := &a.lease
	switch {
	case l.live:
		p.draft.wakeAfter(l.left)
		if a.holdsLease(c.host) && c.host.reporting && c.Leaving == "" {
			return noLeaseAction
		}
		if !c.host.obs.Alive && c.waitsForItsHost() && !p.view.isTransferring(c) {
			return "waits for " + p.view.describeDataHostOf(c) // the copy cannot move even after the lease ends, so name the data as the reason
		}
		why := leaseWaitReason(a)
		if !c.host.obs.Alive {
			why = "host " + c.Host + " is lost; " + why
		}
		return why
	case l.expired && a.frozen && !c.host.obs.Alive:
		p.draft.recordBlockedByFreeze(c)
		return noLeaseAction // the reason was just recorded, so the caller has nothing more to do
	case l.expired && p.gate.blocksMoves():
		p.draft.recordBlockedByMassFailure(c.host, c)
		return noLeaseAction // the reason was just recorded, so the caller has nothing more to do
	case !l.exists && !(c.host.reporting && c.host.upToDate && c.isConfirmedStopped()):
		return "waiting for " + c.Host + " to stop what it runs without a lease"
	case !l.exists:
		return p.orphanWaitReason(a)
	}
	return ""
}

// leaseWaitReason names the host whose lease has to end first.
func leaseWaitReason(a *appPlan) string {
	why := "waiting for the lease of " + a.lease.Host + " to end"
	if a.lease.showTimeLeft {
		why += fmt.Sprintf(" (in %d s at most)", (a.lease.left+time.Second-1)/time.Second)
	}
	return why
}

// orphanWaitReason looks for copies that were started without a lease, before the app became a singleton. If one may still
// be running, it returns a wait message that names the host. Otherwise it returns "".
func (p *leasePlanner) orphanWaitReason(a *appPlan) string {
	for _, h := range p.view.hosts {
		for key, o := range h.obs.Copies {
			if _, placed := findCopyOnHost(a, key.N, h); key.App == a.Spec.Name && !placed && !o.IsStopped() {
				return "waiting for " + h.Name + " to stop what it runs without a lease"
			}
		}
	}
	for m := range p.view.state.EachOrphanOf(a.Spec.Name) {
		if p.view.byName[m.Host].mayStillRun(m) {
			return "waiting for " + m.Host + " to stop what it may run without a lease"
		}
	}
	return ""
}

func findCopyOnHost(a *appPlan, n int, h *hostPlan) (*copyPlan, bool) {
	i := slices.IndexFunc(a.copies, func(c *copyPlan) bool { return c.N == n && c.host == h })
	if i < 0 {
		return nil, false
	}
	return a.copies[i], true
}

// regrant grants a new lease for a copy on the best host. A leaving copy that no other host
// takes restarts on its old host.
func (p *leasePlanner) regrant(a *appPlan, c *copyPlan) {
	version := c.Version
	if c.Leaving != "" && a.mayAssignCurrentVersion(c) && !c.fitsInPlace(a.Version) && p.scheduler.hasHostFor(c, a.Version) {
		version = a.Version // at its old version it would return to the host that it has left for the update
	}
	n := a.placementRequestFor(c.Key(), version, c.Ports)
	if p.scheduler.unpinIfDataHostLost(n); c.Leaving != "" {
		n.avoidHosts = c.Tried
	} else if !c.mustLeaveForAntiAffinity() {
		n.mayStayOn = c.host
	}
	if c.carriesFiles() && (c.Leaving == "" || !c.host.reporting || c.whyFilesCannotMove() != "") {
		n.home = homeOn(c.host, c.N) // only a planned move takes the files along
	}

	c.host.release(a, c.Placement)
	target := p.scheduler.choose(n)
	c.host.reserve(a, c.Placement)
	switch {
	case target != nil && p.draft.moveTo(c, n.buildPlacement(target, version), leaseMoveReason(a, c)):
	case c.Leaving != "" && c.host.reporting && c.host.obs.Kernel != "":
		p.moves.restartOnOldHost(a, c, n)
	default:
		p.draft.recordUnplaced(c.Key(), p.scheduler.refusal(n))
	}
}

// leaseMoveReason returns why a copy goes to another host.
func leaseMoveReason(a *appPlan, c *copyPlan) string {
	switch {
	case c.Leaving != "":
		return c.Leaving
	case a.lease.expired:
		return "host " + c.Host + " is lost; its lease is over"
	}
	return "host " + c.Host + " gave its lease back"
}

// placementWaitReason returns why a singleton without a placement cannot be placed yet, or "".
func (p *leasePlanner) placementWaitReason(a *appPlan) string {
	switch l := &a.lease; {
	case l.live:
		p.draft.wakeAfter(l.left)
		return leaseWaitReason(a)
	case l.expired && p.gate.blocksMoves():
		if h := p.view.byName[l.Host]; h != nil {
			p.draft.recordBlockedByMassFailure(h)
		}
		if p.gate.shut && p.gate.enoughHealthy {
			return "the lease of " + l.Host + " is over, but " + calmWhy
		}
		return "the lease of " + l.Host + " is over, but too many hosts look unhealthy to move what they ran"
	case !l.exists:
		return p.orphanWaitReason(a)
	}
	return ""
}

// endLeases records released leases, and deletes ended leases that no singleton needs.
func (p *leasePlanner) endLeases() {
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
				p.draft.wakeAfter(l.left)
			}
		case l.expired && wanted, l.Over && wanted:
			// The singleton still exists, so keep the record. An expired lease may yet be renewed by its host. The next
			// grant is a compare-and-swap on this record, so that it fails after such a renewal.
		case l.expired:
			p.draft.leaseEnds = append(p.draft.leaseEnds, state.EndLease{App: l.App, Token: l.Token, Renewed: l.Renewed})
		default:
			p.draft.leaseEnds = append(p.draft.leaseEnds, state.EndLease{App: l.App, Token: l.Token})
		}
	}
}
