package planner

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// groupPlanner moves groups. All copies stop, and then one Place puts them and all homes on the new
// host. If a move ends before that, the other planners restart the copies where they are.
type groupPlanner struct {
	view      *meshView
	gate      *failureGate
	scheduler *scheduler
	draft     *draft
	jobs      *jobPlanner
}

func (p *groupPlanner) plan() {
	for _, g := range p.view.groups {
		if len(g.moves) == 0 {
			p.relocate(g)
		} else if why := p.transfer(g); why != "" {
			x := g.moves[0]
			g.held = true // until the transfers are over
			p.draft.transfers = append(p.draft.transfers, topology.SetTransfer{Copy: x.Key(), ID: x.ID, Ended: topology.Clip(why)})
		}
	}
}

// relocate moves a group that takes no data along: it has none, or begins without it.
func (p *groupPlanner) relocate(g *groupPlan) {
	reason, to := p.whyLeave(g)
	if reason == "" {
		return
	}
	if to == nil {
		to = p.scheduler.otherHost(g)
	}
	if to == nil {
		g.waits = "finds no other host: " + p.scheduler.otherHostRefusal(g)
		return
	}
	if g.to = to; p.stop(g, reason) {
		p.arrive(g, reason)
	}
}

// whyLeave returns why a group is to leave its site without data, or "". to is nil if any host will do.
func (p *groupPlanner) whyLeave(g *groupPlan) (reason string, to *hostPlan) {
	site := g.site
	switch {
	case !g.pinned():
		return "", nil
	case slices.ContainsFunc(g.apps, func(a *appPlan) bool { return a.frozen }):
		return "", nil
	case g.goal != nil && g.tryHost(g.goal, false) == "" && (site.obs.Alive || p.lost(g, site)):
		return "a user moves its group to host " + g.goal.Name, g.goal
	case site == nil || !site.obs.Alive:
		return p.lossReason(g), nil
	case len(g.homes) > 0 || !site.fresh:
		return "", nil
	case site.reboots:
		return "host " + site.Name + " is about to reboot", nil
	case site.Drain != topology.DrainNone:
		return "host " + site.Name + " is being emptied", nil
	}
	for _, a := range g.apps {
		if rule := a.fit(site).refused; rule != "" {
			return "host " + site.Name + " does not satisfy " + rule + " of app " + a.Spec.Name, nil
		}
	}
	if slices.ContainsFunc(g.copies(), (*copyPlan).strays) && g.refusal(site) != "" {
		if to = p.scheduler.otherHost(g); to != nil && g.refusal(to) == "" {
			return "none of its hosts takes its whole group", to
		}
	}
	return "", nil
}

// lossReason returns why a group whose site is off or removed begins elsewhere, or "" if it waits.
func (p *groupPlanner) lossReason(g *groupPlan) string {
	runs := func(a *appPlan) bool {
		return !a.Stopped && (len(a.awaitedCopies()) > 0 || slices.ContainsFunc(a.copies, func(c *copyPlan) bool { return !c.idle() }))
	}
	keeps := func(a *appPlan) bool { return !a.replace && !a.Spec.Singleton }
	switch {
	case !g.beginsEmpty() || !slices.ContainsFunc(g.apps, runs):
		return ""
	case g.site != nil && (slices.ContainsFunc(g.apps, keeps) || !p.lost(g, g.site) || p.gate.blocks()):
		return ""
	case len(g.homes) > 0:
		return topology.EmptyReason(g.homes[0].Host)
	}
	return "host " + g.site.Name + " is lost"
}

// lost reports whether a host is lost to all members, and else requests a decision for then.
func (p *groupPlanner) lost(g *groupPlan, h *hostPlan) bool {
	if h.obs.Alive {
		return false
	}
	for _, a := range g.apps {
		if !a.lost(h) {
			p.draft.wake(a.lostIn(h))
			return false
		}
	}
	return true
}

// stop stops the copies of a group, and reports whether none of them runs any more. A run of a job
// that is at work ends first.
func (p *groupPlanner) stop(g *groupPlan, reason string) bool {
	if p.keeps(g) {
		return false
	}
	copies := g.copies()
	g.closing = true
	for _, c := range copies {
		if a := c.app; a.IsJob() && !c.Stopped && !p.lost(g, c.host) && (!c.seen || c.working() || a.Spec.Restart.Never) {
			if g.waits = "waits until " + c.Key().String() + " has finished its run"; g.held && a.running() == c {
				p.jobs.conclude(a, c)
			}
			return false
		}
	}
	g.held, g.waits = true, "stops"
	if p.draft.full() {
		return false
	}
	stopped := true
	for _, c := range copies {
		a, lost := c.app, p.lost(g, c.host)
		switch {
		case c.Surge:
			p.draft.drop(a, c)
		case a.IsJob() && a.running() == c && p.endRun(c, lost):
			stopped = false
		case c.Leaving == "" && (!lost || len(g.moves) > 0):
			next := c.Placement
			next.Leaving, stopped = topology.Clip(reason), false
			if g.goal != nil && g.goal != c.host {
				next.Goal = g.goal.Name
			}
			p.draft.put(a, c, next, "")
		case !lost && !c.gone():
			stopped = false
		}
	}
	p.draft.keepTogether()
	for _, a := range g.apps {
		if a.Spec.Singleton && a.lease.live {
			p.draft.wake(a.lease.left)
			g.waits, stopped = "is "+leaseWaitReason(a), false
		}
	}
	return stopped && !p.hasOrphans(g)
}

// keeps reports whether update.min_ready of a member keeps a group running. A recovery is a repair, and
// does not wait.
func (p *groupPlanner) keeps(g *groupPlan) bool {
	if len(g.moves) > 0 && g.lead().Recovers() {
		return false
	}
	for _, a := range g.apps {
		if why := p.view.tooFewWithout(a.copies...); why != "" {
			g.waits = "waits: " + why
			p.draft.keep(a.copies[0], "waits to leave "+a.copies[0].Host, why)
			return true
		}
	}
	return false
}

// endRun records the end of a job's run, if its host reports that or the run may not be tried again.
func (p *groupPlanner) endRun(c *copyPlan, lost bool) bool {
	a := c.app
	if p.jobs.conclude(a, c) {
		return true
	}
	if lost && a.Spec.Restart.Never {
		p.draft.runs = append(p.draft.runs, topology.RunRecord{
			App: a.Spec.Name, Of: a.Job.Run.Index, At: p.jobs.unixNow(), Host: c.Host, Outcome: topology.RunFailed, Why: neverAgain(c),
		})
	}
	return lost && a.Spec.Restart.Never
}

// hasOrphans reports whether a removed copy of a member may still run. One of a deleted app on the
// site counts too, because it may have been a member, and still write.
func (p *groupPlanner) hasOrphans(g *groupPlan) bool {
	for key, hosts := range p.view.orphans { // order does not matter
		member := g.member(key.App) != nil
		_, declared := p.view.state.AppEntry(key.App)
		if (member || !declared && len(g.moves) > 0) && slices.ContainsFunc(hosts, func(h *hostPlan) bool { return (member || h == g.site) && !p.lost(g, h) }) {
			return true
		}
	}
	return false
}

// arrive places all copies of a stopped group on g.to, and moves its homes there.
func (p *groupPlanner) arrive(g *groupPlan, reason string) {
	transfers, placed := map[topology.CopyKey]uint64{}, map[topology.CopyKey]bool{}
	for _, x := range g.moves {
		transfers[x.Key()] = x.ID
	}
	for _, a := range g.apps {
		for _, c := range slices.Clone(a.copies) {
			if c.spent {
				if c.host != g.to {
					p.draft.drop(a, c)
				}
				continue
			}
			c.host.free(a, c.Placement)
			next := a.looseNeed(c.N, c.Version, c.Ports).placeOn(g.to, c.Version)
			c.host.take(a, c.Placement)
			p.draft.put(a, c, next, reason)
			p.draft.ops[len(p.draft.ops)-1].transfer, placed[c.Key()] = transfers[c.Key()], true
		}
	}
	for _, h := range g.homes {
		if id := transfers[h.Key()]; !placed[h.Key()] && (id != 0 || !h.IsOn(g.to.Host)) {
			p.draft.homes = append(p.draft.homes, topology.Rehomed{Copy: h.Key(), Transfer: id, Host: g.to.Name})
		}
	}
	p.draft.keepTogether()
	g.site = g.to
}

// transfer advances the move of a group with its data: each home gets a transfer, the first passes
// run, all copies stop, and the last passes run. It returns a reason if the move must be aborted.
func (p *groupPlanner) transfer(g *groupPlan) (ended string) {
	to := p.view.byName[g.moves[0].To]
	g.to, g.waits = to, "copies its data"
	g.held = slices.ContainsFunc(g.copies(), func(c *copyPlan) bool { return c.Leaving != "" && !c.strays() }) ||
		slices.ContainsFunc(g.moves, func(x topology.AppTransfer) bool { return x.Final })
	if why := p.abortReason(g); why != "" || !to.fresh || to.obs.Suspect {
		g.waits = "waits for host " + to.Name
		return why
	}
	if !p.accompany(g) {
		return ""
	}
	for _, x := range g.moves {
		if got := to.obs.Transfers[x.ID]; !x.Empty && (x.Recovers() && !got.Done || !x.Recovers() && !got.Synced && !got.Done) {
			g.waits = cmp.Or(got.Why, g.waits)
			return ""
		}
	}
	reason := g.moveReason()
	if g.site != nil && !g.site.fresh && !p.lost(g, g.site) || !p.stop(g, reason) {
		return ""
	}
	done := true
	for _, x := range g.moves {
		if x.Empty || x.Recovers() {
			continue
		}
		if done = done && x.Final && to.obs.Transfers[x.ID].Done; !x.Final {
			p.draft.transfers = append(p.draft.transfers, topology.SetTransfer{Copy: x.Key(), ID: x.ID, Final: true})
		}
	}
	if g.waits = "has stopped, and copies its last writes"; done {
		p.arrive(g, reason)
	}
	return ""
}

// lead returns the transfer that says how the other members follow: a recovery, or else any.
func (g *groupPlan) lead() topology.AppTransfer {
	return g.moves[max(0, slices.IndexFunc(g.moves, topology.AppTransfer.Recovers))]
}

func (g *groupPlan) moveReason() string {
	switch x := g.lead(); {
	case x.Recovers():
		return x.Key().String() + " of its group starts from " + x.Source.String()
	case x.Empty:
		return "a user moves its group to host " + x.To + " without the data, which is on " + x.From
	}
	return "a user moves its group to host " + g.to.Name
}

// abortReason returns why the transfers of a group cannot end well, or "".
func (p *groupPlanner) abortReason(g *groupPlan) string {
	to := g.to
	if p.lost(g, to) {
		return "host " + to.Name + " is lost"
	}
	for _, x := range g.moves {
		got, from, holder := to.obs.Transfers[x.ID], p.view.byName[x.From], p.view.byName[x.Source.Holder.Host]
		gone := from == nil || p.lost(g, from)
		switch {
		case x.To != to.Name:
			return x.Key().String() + " of its group moves to host " + x.To
		case x.Empty:
		case x.Source.Auto && g.site != nil && g.site.obs.Alive:
			return "host " + x.From + " has returned"
		case holder != nil && !got.Done && p.lost(g, holder):
			return "host " + holder.Name + ", which has the mirror of " + x.Key().String() + ", is lost"
		case !x.Recovers() && gone && !(x.Final && got.Done) && (from == nil || g.held || g.lead().Recovers() || g.startsElsewhere()):
			return "host " + x.From + " is lost"
		case !x.Recovers() && !got.Done && g.member(x.App).lacksData(x.N):
			return "the data of " + x.Key().String() + " is missing on " + x.From
		case got.Why != "" && !got.Done && to.fresh && (x.Recovers() && !x.Source.Auto || x.Final && from != nil && from.fresh):
			return x.Key().String() + ": " + got.Why
		}
	}
	if to.fresh && !to.obs.Suspect {
		if why := g.recoveryRefusal(to); why != "" {
			return "host " + to.Name + " is ruled out: " + why
		}
	}
	return ""
}

// startsElsewhere reports whether on_loss lets a group begin on another host by itself.
func (g *groupPlan) startsElsewhere() bool {
	return g.beginsEmpty() || slices.ContainsFunc(g.apps, func(a *appPlan) bool { return a.Spec.BeginsFromMirror() })
}

// recoveryRefusal returns why a host would not take a group with its data, or "". Its own site always does.
func (g *groupPlan) recoveryRefusal(to *hostPlan) string {
	switch {
	case !to.knowsMirrors():
		return "with an agent of an earlier release, which knows no groups"
	case to == g.site && to.obs.Alive:
		return ""
	}
	return g.tryHost(to, false)
}

// accompany begins a transfer for each home that lacks one, and reports whether none did.
func (p *groupPlanner) accompany(g *groupPlan) (complete bool) {
	lead := g.lead()
	complete = true
	for _, h := range g.homes {
		if _, moves := p.view.state.Transfer(h.Key()); moves || h.IsOn(g.to.Host) {
			continue
		}
		complete = false
		move, why := topology.MoveCopy{Empty: lead.Empty}, ""
		if lead.Recovers() {
			move, why = p.view.recoverySource(g.member(h.App), h.Home)
			move.Source.Auto = lead.Source.Auto && move.Source.Holder.ID != 0
		}
		if why != "" {
			g.waits = p.view.noSourceReason(h, why, g.to.Name)
		} else if len(p.draft.mirrors) < maxOps {
			move.App, move.N, move.Host, move.With = h.App, h.N, g.to.Name, lead.ID
			p.draft.mirrors = append(p.draft.mirrors, topology.Command{MoveCopy: &move})
		}
	}
	return complete
}

// recoverySource returns how the data of a member follows the recovery of another member: from its
// home, from its mirror, or not at all if it may begin empty. Otherwise it returns why it cannot.
func (v *meshView) recoverySource(a *appPlan, h topology.Home) (move topology.MoveCopy, why string) {
	holder, newest := v.newestMirror(a, h)
	switch {
	case v.hasData(h):
	case newest.Taken != 0:
		move.Source = v.source(holder, newest)
	case slices.ContainsFunc(h.Holders, func(x topology.Holder) bool { return x.Host != h.Host && !v.byName[x.Host].fresh }):
		why = noMirrorReason(v, h)
	case a.BeginsWithout(h), !a.HasFiles(h):
		move.Empty = true
	default:
		why = noMirrorReason(v, h)
	}
	return move, why
}

// recoveryGap returns why a member of a group could not follow the recovery of another, or "".
func (v *meshView) recoveryGap(g *groupPlan, recovered topology.CopyKey, to string) string {
	for _, h := range g.homes {
		if x, ok := v.state.Transfer(h.Key()); h.Key() == recovered || ok && x.To == to && x.Recovers() {
			continue
		}
		if _, why := v.recoverySource(g.member(h.App), h.Home); why != "" {
			return v.noSourceReason(h, why, to)
		}
	}
	return ""
}

func (v *meshView) noSourceReason(h topology.AppHome, why, to string) string {
	r := v.remedies(v.app(h.App), h.Home, to)
	r.Stranded = false // --restore is for the whole group
	return "waits for the data of " + h.Key().String() + ": " + why + r.String()
}

// RecoveryWaits returns what the group of a copy would wait for after a result of Recovery, or "".
func RecoveryWaits(s *topology.State, obs topology.Observations, c topology.MoveCopy) string {
	if s.Group(c.App) == nil {
		return ""
	}
	view := newMeshView(s, obs)
	for _, g := range view.groups {
		if g.member(c.App) != nil && (g.site == nil || g.site.Name != c.Host) {
			return view.recoveryGap(g, topology.CopyKey{App: c.App, N: c.N}, c.Host)
		}
	}
	return ""
}

// groupMayFailOver reports whether all members of a group can follow one that starts from its mirror
// by itself. Members that may begin empty do so only together with it.
func (v *meshView) groupMayFailOver(g *groupPlan, a *appPlan) bool {
	return !slices.ContainsFunc(g.apps, func(a *appPlan) bool { return a.frozen }) && v.recoveryGap(g, topology.CopyKey{App: a.Spec.Name}, "") == ""
}

// groupStatus returns the status of each group. decided is the view after a decision.
func groupStatus(decided, view *meshView) map[*topology.Group]*topology.GroupStatus {
	list := map[*topology.Group]*topology.GroupStatus{}
	for i, g := range view.groups {
		st := &topology.GroupStatus{Apps: g.Apps}
		list[g.Group] = st
		if g.site != nil {
			st.Host = g.site.Name
		}
		for _, h := range g.homes {
			if st.Host = cmp.Or(st.Host, h.Host); h.Stayed != "" {
				st.Why = "its last move failed, " + h.Stayed
			}
		}
		if to := cmp.Or(decided.groups[i].to, g.goal); to != nil {
			st.To, st.Why = to.Name, ""
		}
		for _, x := range g.moves {
			got := view.byName[x.To].obs.Transfers[x.ID]
			st.To, st.Why, st.Bytes, st.Total = x.To, "", st.Bytes+got.Bytes, st.Total+got.Total
		}
		if g.goal != nil && decided.groups[i].to == nil {
			st.Why = g.tryHost(g.goal, false)
		}
		st.Why = cmp.Or(decided.groups[i].waits, st.Why)
		for _, c := range g.copies() {
			if st.Starting == "" && !c.ready && !c.idle() && !c.app.IsJob() && !c.fails() && !(c.seen && c.obs.Restarts > 0) {
				st.Starting = c.Key().String()
			}
		}
	}
	return list
}
