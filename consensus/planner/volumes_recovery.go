package planner

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// recoveryPlanner restarts copies from a mirror, a backup, or leftover data that a host has kept. It also moves the data of
// copies that are not placed.
type recoveryPlanner struct {
	view      *meshView
	gate      *massFailureGate
	scheduler *scheduler
	draft     *decisionBuilder
}

// plan advances the recoveries of an app, and begins those that on_loss asks for.
func (p *recoveryPlanner) plan(a *appPlan) {
	if a.isGroupMoving() {
		return
	}
	for _, h := range a.Homes {
		key := topology.CopyKey{App: a.Spec.Name, N: h.N}
		x, moves := p.view.state.Transfer(key)
		switch {
		case p.draft.reachedChangeLimit():
			return
		case x.RestoresSavedData(), x.Unplaced:
			step := p.advanceRecovery
			if x.Unplaced {
				step = p.advanceDataOnlyTransfer
			}
			if why := step(a, h, x); why != "" {
				p.draft.transfers = append(p.draft.transfers, state.AdvanceTransfer{Copy: key, ID: x.ID, Ended: state.Clip(why)})
			}
		case moves && a.IsJob():
			p.moveJob(a, x)
		case !moves && p.view.dataBeforeFailedDumpLoad(a, h).ID != "":
			p.revertFailedDumpLoad(a, h)
		case !moves && h.N == 0 && a.Spec.BeginsFromMirror():
			p.failOverToMirror(a, h)
		}
	}
}

// moveJob moves a job's volumes to another host once its current run has ended. No process needs to move, so it removes the
// job's placement and starts a plain data transfer.
func (p *recoveryPlanner) moveJob(a *appPlan, x state.Transfer) {
	if c := a.copyByNumber(x.N); c != nil && c.runEnded && (c.isConfirmedStopped() || x.Empty) {
		p.draft.removePlacement(a, c)
		p.draft.mirrors = append(p.draft.mirrors, state.Command{MoveCopy: &state.MoveCopy{App: c.App, N: c.N, Host: x.To, Empty: x.Empty, Unplaced: !x.Empty}})
	}
}

// dataBeforeFailedDumpLoad returns the data that a copy had before a dump was loaded, if the load has failed and a live
// host still keeps that data. Otherwise the result is zero.
func (v *meshView) dataBeforeFailedDumpLoad(a *appPlan, home state.Home) topology.KeptData {
	if c := a.copyByNumber(home.N); home.Replaced == "" || home.Stayed != "" || c == nil || !c.reportCurrent || !c.obs.LoadFailed {
		return topology.KeptData{}
	}
	return pickDataToRestore(slices.DeleteFunc(v.restorableLeftoverData(a.Spec, home.N),
		func(k topology.KeptData) bool { return k.Mirror || !k.Lineage.HasAllWritesOf(home.Replaced) }))
}

// revertFailedDumpLoad restores a copy's previous data after the load of a database dump has failed. If this restore fails too, it
// is not retried.
func (p *recoveryPlanner) revertFailedDumpLoad(a *appPlan, home state.Home) {
	k, why := p.view.dataBeforeFailedDumpLoad(a, home), a.copyByNumber(home.N).obs.Why
	move := state.MoveCopy{App: a.Spec.Name, N: home.N, Host: home.Host, Source: state.Source{
		Holder: state.Holder{Host: k.Host}, Kept: k.ID, Taken: k.Written.UnixMilli(), Lineage: k.Lineage,
		Undoes: state.Clip("to a backup: " + why),
	}}
	p.draft.mirrors = append(p.draft.mirrors, state.Command{MoveCopy: &move})
}

// failOverToMirror begins to recover a singleton from its mirror, once the host with its data has been lost for long enough.
func (p *recoveryPlanner) failOverToMirror(a *appPlan, home state.Home) {
	m, _ := a.Spec.Mirror()
	if dataHost := p.view.hostStoringData(&home); !a.Spec.Singleton || a.Stopped || dataHost != nil && !p.draft.isDownPastMirrorTimeout(a, dataHost, m) {
		return
	}
	if a.frozen || p.gate.blocksMoves() || a.lease.live {
		p.draft.wakeAfter(a.lease.left)
		return
	}

	holder, newest := p.view.newestMirror(a, home)
	if newest.Taken == 0 || p.view.holderYetToReport(home) != "" ||
		p.view.failoverRefusal(a, home) != "" || a.group != nil && !p.view.groupMayFailOver(a.group, a) {
		return
	}

	if to := p.scheduler.chooseRecoveryHost(a, home, holder.Host); to != nil {
		if a.group != nil {
			a.group.targetHost = to
		}
		move := state.MoveCopy{App: a.Spec.Name, N: home.N, Host: to.Name, Source: restoreSourceFromMirror(holder, newest)}
		move.Source.Auto = true
		p.draft.mirrors = append(p.draft.mirrors, state.Command{MoveCopy: &move})
	}
}

// holderYetToReport returns a mirror's host that is alive in gossip but has yet to report, or "". Such a host may have
// the newest mirror.
func (v *meshView) holderYetToReport(home state.Home) string {
	for _, x := range home.Holders {
		if o := v.obs.Hosts[x.Host]; o.Alive && !o.Reported && o.ReportAge < mirrorSlack {
			return x.Host
		}
	}
	return ""
}

// failoverRefusal returns why on_loss must not fail over to the newest mirror of a copy or its group, or "".
func (v *meshView) failoverRefusal(a *appPlan, h state.Home) string {
	if c := a.copyByNumber(h.N); c != nil && c.mountHomeReason() != "" {
		return c.mountHomeReason()
	}
	for _, h := range a.dataMirroredTogether(h) {
		a := v.app(h.App)
		m, _ := a.Spec.Mirror()
		holder, o := v.newestMirror(a, h.Home)
		age, most := v.estimateLastWriteTime(a, h.Home).Sub(timeFromMillis(o.Taken)), cmp.Or(m.MaxAge.Std(), mirrorOverdueThreshold(m, o))
		switch {
		case o.Taken == 0 || !a.Spec.BeginsFromMirror():
		case !v.isMirrorOfCurrentData(a, h.Home, o):
			return fmt.Sprintf("the mirror on %s has data that %s has since replaced", holder.Host, h.Key())
		case age > most:
			return fmt.Sprintf("the mirror of %s on %s was %s old when %s was lost, and mirror.max_age allows %s",
				h.Key(), holder.Host, age.Round(time.Second), h.Host, most.Round(time.Second))
		}
	}
	return ""
}

// LeaseTimestampTolerance returns how stale the stored time of an app's last lease renewal may be. A failover uses that time to
// estimate how far the mirror is behind. The tolerance is therefore a tenth of the maximum acceptable mirror age. It is 0
// for an app without a mirror, which does not need the time.
func LeaseTimestampTolerance(st *state.State, app string) time.Duration {
	if a, ok := st.AppEntry(app); ok {
		if m, ok := a.Spec.Mirror(); ok {
			return cmp.Or(m.MaxAge.Std(), mirrorOverdueThreshold(m, state.MirrorObs{})) / 10
		}
	}
	return 0
}

// estimateLastWriteTime estimates the latest time at which a singleton could have written to its data before its host was lost.
func (v *meshView) estimateLastWriteTime(a *appPlan, home state.Home) time.Time {
	if l, _ := v.state.Lease(a.Spec.Name); l.RenewedAt != 0 {
		return timeFromMillis(l.RenewedAt)
	}
	if dataHost := v.hostStoringData(&home); dataHost != nil {
		return v.obs.Now.Add(-dataHost.obs.DownFor)
	}
	return timeFromMillis(home.Checkpoint.Written)
}

// advanceRecovery advances a recovery: the target gets the data, the copy stops where it was, and then it
// starts on the target. It returns a reason if the recovery must be aborted.
func (p *recoveryPlanner) advanceRecovery(a *appPlan, home state.Home, transfer state.Transfer) (abortReason string) {
	target, c := p.view.byName[transfer.To], a.copyByNumber(home.N)
	progress, dataHost, sourceHost := target.obs.Transfers[transfer.ID], p.view.hostStoringData(&home), p.view.byName[transfer.Source.Holder.Host]
	switch {
	case a.isHostLost(target):
		return "host " + transfer.To + " is lost"
	case transfer.Source.Auto && dataHost != nil && dataHost.obs.Alive, transfer.Source.Holder.ID != 0 && p.view.isDataAvailable(home):
		return "host " + transfer.From + " has returned"
	case transfer.Source.Undoes != "" && c != nil && c.reportCurrent && c.obs.Ready:
		return "its dump has been loaded after all"
	case !progress.Done && sourceHost != nil && a.isHostLost(sourceHost):
		return "host " + sourceHost.Name + ", which has the data, is lost"
	case !target.reporting || target.obs.Suspect || c != nil && c.changed:
		return ""
	// On an error, abort only a recovery that a user requested. Aborting an automatic one is pointless, because the leader
	// would just start it again.
	case progress.Why != "" && !transfer.Source.Auto:
		return progress.Why
	}

	if why := a.recoveryRefusal(home, target); why != "" {
		return "host " + transfer.To + " is ruled out: " + why
	}

	lost := c != nil && a.isHostLost(c.host)
	switch {
	case !progress.Done:
	case c == nil, a.IsJob() && (lost || c.Stopped && c.isConfirmedStopped()):
		p.draft.transfers = append(p.draft.transfers, state.AdvanceTransfer{Copy: topology.CopyKey{App: a.Spec.Name, N: home.N}, ID: transfer.ID, Arrived: true})
	case a.IsJob(): // wait until the job's current run has ended
	case !lost && !c.Stopped:
		if c.host.reporting {
			next := c.Placement
			next.Leaving = "it starts from " + transfer.Source.String()
			p.draft.updatePlacement(a, c, next, "")
		}
	case (lost || c.isConfirmedStopped()) && !c.singletonCouldStillBeRunning():
		c.host.release(a, c.Placement)
		next := a.placementRequestForRecovery(home).buildPlacement(target, c.Version)
		c.host.reserve(a, c.Placement)
		p.draft.updatePlacement(a, c, next, "it starts from "+transfer.Source.String())
		p.draft.ops[len(p.draft.ops)-1].transfer = transfer.ID
	}
	return ""
}

// copyByNumber returns the copy with the given number, or nil if it is not placed. It ignores surge copies.
func (a *appPlan) copyByNumber(n int) *copyPlan {
	if i, ok := findCopy(a.copies, n); ok {
		return a.copies[i]
	}
	return nil
}

// placementRequestForRecovery returns a copy's requirements for the target of a recovery.
func (a *appPlan) placementRequestForRecovery(home state.Home) *placementRequest {
	if c := a.copyByNumber(home.N); c != nil {
		return a.placementRequestForMove(c)
	}
	n := a.placementRequestFor(topology.CopyKey{App: a.Spec.Name, N: home.N}, a.Version, nil)
	n.home, n.moving = nil, true
	return n
}

// recoveryRefusal returns why a copy cannot be restored on the target host, or "". A restore in place skips the scheduling
// checks: the host only has to be alive and support restores.
func (a *appPlan) recoveryRefusal(home state.Home, target *hostPlan) string {
	c := a.copyByNumber(home.N)
	switch {
	case a.group != nil && len(a.group.copies()) == 0 && target != a.group.currentHost:
		return cmp.Or(a.group.recoveryRefusal(target), a.group.whyDoesNotFitOn(target, true))
	case a.group != nil:
		return a.group.recoveryRefusal(target)
	case target.obs.BelowFloor():
		return "with " + agentBelowFloor
	case c != nil && c.host == target && target.obs.Alive:
		return ""
	}
	return target.refusal(a.placementRequestForRecovery(home))
}

// chooseRecoveryHost chooses the host on which to restore a copy. It tries the preferred hosts first, and returns nil if no host is
// suitable.
func (sc *scheduler) chooseRecoveryHost(a *appPlan, home state.Home, preferred ...string) *hostPlan {
	if g := a.group; g != nil && len(g.moves) > 0 && g.representativeTransfer().RestoresSavedData() {
		preferred = append([]string{g.representativeTransfer().To}, preferred...) // another host would cancel the recovery of the other members
	}
	if a.Spec.PerHost {
		preferred = append(slices.Clone(preferred), home.Host)
	}
	for _, name := range preferred {
		if to := sc.view.byName[name]; to != nil && sc.view.takesRecovery(a, home, to) {
			return to
		}
	}

	var best *hostPlan
	if a.group != nil {
		best = sc.bestOtherHost(a.group)
	} else {
		n := a.placementRequestForRecovery(home)
		n.avoidHosts = sc.view.hostsOfOtherCopies(a, home)
		best = sc.choose(n)
	}
	if best == nil || !sc.view.takesRecovery(a, home, best) {
		return nil
	}
	return best
}

// noRecoveryHostReason returns why chooseRecoveryHost has found no host.
func (sc *scheduler) noRecoveryHostReason(a *appPlan, home state.Home) string {
	switch g := a.group; {
	case a.Spec.PerHost && !sc.view.state.DataHostIsGone(home):
		return "it is the copy of host " + home.Host + " (per_host)"
	case len(sc.view.hostsOfOtherCopies(a, home)) > 0:
		return "its app has one copy on each host, and no host without a copy takes it; join another host"
	case g != nil:
		return sc.summarizeRefusals(g.currentHost, func(h *hostPlan) hostRefusal { return g.findRefusal(h, len(g.copies()) == 0) })
	}
	var lostHome *hostPlan
	if h := sc.view.hostStoringData(&home); h != nil && !h.obs.Alive {
		lostHome = h
	}
	return sc.whyOtherHostsRefuse(a.placementRequestForRecovery(home), lostHome)
}

// hostsOfOtherCopies returns the hosts that have the data of the other copies of a per-host app.
func (v *meshView) hostsOfOtherCopies(a *appPlan, home state.Home) (hosts []string) {
	for _, other := range a.Homes {
		if a.Spec.PerHost && other.N != home.N && !v.state.DataHostIsGone(other) {
			hosts = append(hosts, other.Host)
		}
	}
	return hosts
}

// ResolveRecoveryRequest validates a user's request to restore a copy, and fills in the defaults. The default source is the newest mirror.
// The preferred destination is the host that stores the source or, for a backup, the copy's previous host. If that host is
// unsuitable, the scheduler picks another.
func ResolveRecoveryRequest(s *state.State, obs state.Observations, request state.MoveCopy) (state.MoveCopy, error) {
	view := newMeshView(s, obs)
	sc, a := newScheduler(view), view.app(request.App)
	if a == nil {
		return request, errors.New("there is no such app")
	}
	h, ok := a.DataLocation(request.N)
	if !ok {
		return request, fmt.Errorf("it has no volume, or was never placed (ganglion status %s)", request.App)
	}

	if request.Source == (state.Source{}) {
		holder, newest := view.newestMirror(a, h)
		if view.isDataAvailable(h) {
			return request, fmt.Errorf("host %s answers and has newer data; leave --from-mirror out", h.Host)
		}
		if newest.Taken == 0 {
			return request, errors.New(noMirrorReason(view, h) + sc.recoveryOf(a, h, userRequest{host: request.Host, leavesAHome: true}).String())
		}
		request.Source = restoreSourceFromMirror(holder, newest)
	}

	if to := view.byName[request.Host]; to != nil {
		if why := a.recoveryRefusal(h, to); why != "" {
			return request, fmt.Errorf("host %s is ruled out: %s%s", request.Host, why, sc.otherRecoveryHostAdvice(a, h, request.Source))
		}
		return request, nil
	}

	to := sc.chooseRecoveryHost(a, h, cmp.Or(request.Source.Holder.Host, h.Host))
	if to == nil {
		return request, errors.New("no host can take it: " + sc.noRecoveryHostReason(a, h))
	}
	request.Host = to.Name
	return request, nil
}

// noMirrorReason returns why a copy has no usable mirror.
func noMirrorReason(v *meshView, home state.Home) string {
	for _, x := range home.Holders {
		if x.Host != home.Host && !v.byName[x.Host].reporting {
			return "host " + x.Host + ", which holds its mirror, does not answer"
		}
	}
	return "no other host has a whole mirror"
}
