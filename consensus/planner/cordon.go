package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// The reasons why the mesh does not act on a cordon.
const (
	cordonsOffWhy  = "the mesh has self_cordon=off"
	manyCordonsWhy = "too many hosts are out of service to do without it"
)

// CordonsIgnored returns why the mesh does not act on the cordons of its hosts, or "" if it does.
// Cordons do not shut the failure gate: a host with a full disk must not keep the copies of a lost one.
func CordonsIgnored(s *topology.State, obs topology.Observations) string {
	if s.SelfCordon().Off {
		return cordonsOffWhy
	}

	hosts, impaired := 0, 0
	for h := range s.EachHost() {
		if hosts++; Unhealthy(obs.Hosts[h.Name]) || obs.Hosts[h.Name].Cordon != "" {
			impaired++
		}
	}
	if !topology.CordonsApply(hosts, impaired) {
		return manyCordonsWhy
	}
	return ""
}

// markCordons sets hostPlan.cordon, and lists the hosts that cannot reach all others.
func (v *meshView) markCordons() {
	v.hasCordons = slices.ContainsFunc(v.hosts, func(h *hostPlan) bool { return h.obs.Cordon != "" }) && CordonsIgnored(v.state, v.obs) == ""
	for _, h := range v.hosts {
		if v.hasCordons {
			h.cordon = h.obs.Cordon
		}
		if len(h.obs.Misses) == 0 || !h.obs.Reports() {
			continue
		}
		v.cutOff = append(v.cutOff, h)
		for _, m := range h.obs.Misses {
			if to := v.byName[m.Host]; to != nil {
				to.linkMissed, to.addressMissed = to.linkMissed || m.Link, to.addressMissed || !m.Link
			}
		}
	}
}

// cordonAllows reports whether a host's cordon lets a copy be placed there. A copy that has no other
// choice may: a cordon must not be the cause of an outage.
func (n *need) cordonAllows(h *hostPlan) bool {
	return h.cordon == "" || n.home != nil || n.group.pinned() || n.stays == h || n.lastResort
}

// stuck reports whether a cordoned host may be unable to stop a copy.
func (h *hostPlan) stuck() bool { return h.cordon == topology.CordonDisk }

// leavesCordon reports whether a copy is to leave its cordoned host. Data stays, and so do jobs and the
// apps that are bound to their hosts.
func (c *copyPlan) leavesCordon() bool { return c.mayLeaveCordon() && !c.hasUndeclaredData() }

func (c *copyPlan) hasUndeclaredData() bool { return slices.Contains(c.host.obs.Undeclared, c.App) }

func (c *copyPlan) mayLeaveCordon() bool {
	a := c.app
	if c.host.cordon == "" || c.host.cordon == topology.CordonReturning {
		return false
	}
	for _, m := range a.Spec.Mounts { // order does not matter
		if !m.ReadOnly {
			return false
		}
	}
	return a.replace && !a.Spec.PerHost && !a.IsJob() && !a.KeepsData() && a.group == nil && !a.Stopped && !c.idle()
}

// stopsForCordon reports whether a copy leaves its cordoned host by a stop-first move. That has a gap,
// so it is for a copy that serves nobody, or whose host has asked and that can never run twice.
func (c *copyPlan) stopsForCordon() bool {
	a := c.app
	switch {
	case !c.leavesCordon():
		return false
	case c.Leaving != "":
		return true
	case a.startsFirst() || c.host.stuck():
		return false
	case !c.ready:
		return true
	}

	alone := a.Spec.Singleton || a.numbered || a.stopsFirst() || usesNumber(a.Versions[c.Version])
	return alone && (c.host.cordon == topology.CordonRule || c.host.cordon == topology.CordonUnreachable && c.servesMoreElsewhere())
}

// servesMoreElsewhere reports whether other hosts miss a ready copy, and its own host can do without it.
// The only ready copy leaves in any case, because the other hosts are more.
func (c *copyPlan) servesMoreElsewhere() bool {
	missed := c.host.addressMissed
	if c.app.Versions[c.Version].Run.OwnNetwork() {
		missed = c.host.linkMissed
	}

	others := slices.DeleteFunc(slices.Clone(c.app.copies), func(o *copyPlan) bool { return o == c || !o.ready })
	return missed && (len(others) == 0 || slices.ContainsFunc(others, c.host.reaches))
}

func (h *hostPlan) cordonWhy() string {
	return "host " + h.Name + " is cordoned: " + h.cordon.Describe()
}

// reaches reports whether a host can connect to a copy, as far as is known.
func (h *hostPlan) reaches(c *copyPlan) bool {
	if c.host == h {
		return true
	}
	link := c.app.Versions[c.Version].Run.OwnNetwork()
	return !slices.ContainsFunc(h.obs.Misses, func(m topology.MissedHost) bool {
		// A host that nobody reaches has tried only its witnesses, and they stand for all.
		return m.Link == link && (m.Host == c.Host || h.obs.Unreachable)
	})
}

// lastReachable reports whether some host can connect to a ready copy, and to no other of its app.
func (v *meshView) lastReachable(c *copyPlan) bool {
	if len(c.app.Spec.Ports) == 0 && c.app.Spec.Run.HostNetwork() || !c.seen || !c.obs.Ready {
		return false
	}
	all := c.app.all()
	return slices.ContainsFunc(v.cutOff, func(h *hostPlan) bool {
		return h.reaches(c) && !slices.ContainsFunc(all, func(other *copyPlan) bool { return other != c && other.ready && h.reaches(other) })
	})
}

// replacing counts the replacements that update.parallel bounds. A ready one that waits beside the copy
// of a cordoned host may wait for long, and must not hold up a drain.
func (a *appPlan) replacing() (n int) {
	for _, r := range a.replacements {
		if old := a.replaced(r); old == nil || !r.settled || r.Relief.Balance || old.leavesHere() {
			n++
		}
	}
	return n
}

// chooseAny is choose for a copy that runs nowhere. It takes a cordoned host if there is no other.
func (sc *scheduler) chooseAny(n *need) *hostPlan {
	if h := sc.choose(n); h != nil || n.busy || !sc.view.hasCordons {
		return h
	}
	n.lastResort, n.ranks = true, nil
	return sc.choose(n)
}

// cordonPlanner replaces the copies of cordoned hosts. movePlanner has those that stop first.
type cordonPlanner struct {
	view         *meshView
	gate         *failureGate
	scheduler    *scheduler
	draft        *draft
	replacements *replacementPlanner
	moves        *movePlanner
}

func (p *cordonPlanner) plan(a *appPlan) {
	for _, c := range slices.Clone(a.copies) {
		if !c.mayLeaveCordon() || c.stopsForCordon() || c.touched || p.draft.full() || !c.host.obs.Alive && !c.host.obs.Reports() {
			continue
		}
		if slices.ContainsFunc(a.replacements, func(r *copyPlan) bool { return r.Relief.N == c.N }) {
			continue
		}

		switch {
		case c.hasUndeclaredData():
			p.stays(c, "it has data outside of volumes, which a move would leave behind")
		case a.frozen:
			p.stays(c, frozenWhy)
		case p.gate.shut:
			p.stays(c, p.gate.why())
		case p.gate.wary: // too short to report
		case a.startsFirst():
			p.startReplacement(a, c)
		case c.host.stuck() && !c.ready:
			p.abandon(a, c)
		}
	}
}

func (p *cordonPlanner) stays(c *copyPlan, why string) {
	p.draft.unplaced(c.Key(), "stays on "+c.Host+" although "+c.host.cordonWhy()+"; "+why)
}

// maySurge reports whether the log would take another replacement.
func (a *appPlan) maySurge() bool { return len(a.replacements) < a.SurgeLimit(a.want) }

func (p *cordonPlanner) startReplacement(a *appPlan, c *copyPlan) {
	n, ok := p.replacements.need(a)
	if !ok || len(a.replacements)+p.view.countOrphans(a) >= a.SurgeLimit(a.want) { // an old copy may still be stopping
		return
	}

	n.paced, n.tried = true, a.closedHosts()
	switch to := p.scheduler.choose(n); {
	case to != nil:
		p.replacements.start(a, n, to, topology.Relief{N: c.N, From: c.Host, Why: c.host.cordonWhy()}, nil)
		to.starting++
	case n.busy:
		p.draft.wake(startTime / 10)
	default:
		p.stays(c, p.scheduler.refusalExcept(n, c.host))
	}
}

// abandon treats a copy that does not work, and that its host cannot stop, like that of a lost host. A
// singleton only gets the order to leave: the leader then lets its lease run out.
func (p *cordonPlanner) abandon(a *appPlan, c *copyPlan) {
	failing := a.grace // a copy that its host has never started waits for nothing
	if !c.host.obs.Reports() {
		failing = c.host.obs.ReportAge
	} else if c.seen {
		failing = c.unready()
	}
	if failing < a.grace {
		p.draft.wake(a.grace - failing)
		return
	}

	version := c.versionElsewhere()
	n := a.need(c.Key(), version, c.Ports)
	n.moving = true
	switch to := p.scheduler.choose(n); {
	case to == nil:
		p.stays(c, p.scheduler.refusalExcept(n, c.host))
	case a.Spec.Singleton:
		p.moves.leave(a, c, c.host.cordonWhy(), c.Version)
	default:
		p.draft.put(a, c, n.placeOn(to, version), c.host.cordonWhy())
	}
}

// yieldsAddress returns the cordoned holder of the ingress's address, if a host in service would take it.
func (v *meshView) yieldsAddress() string {
	addr := topology.IngressAddress(v.state)
	lease, held := v.state.Lease(addr)
	holder := v.byName[lease.Host]
	if !held || holder == nil || holder.cordon == "" || holder.cordon == topology.CordonReturning || v.obs.Freeze.All {
		return ""
	}

	if !slices.ContainsFunc(v.hosts, func(h *hostPlan) bool {
		return h.cordon == "" && h.mayHoldAddress() && slices.Contains(h.obs.Wants, addr)
	}) {
		return ""
	}
	return holder.Name
}
