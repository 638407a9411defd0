package planner

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// recoveryPlanner restarts copies from a mirror, a backup, or leftover data that a host has kept. It also moves the data of
// copies that are not placed.
type recoveryPlanner struct {
	view      *meshView
	gate      *failureGate
	scheduler *scheduler
	draft     *draft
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
		case p.draft.isFull():
			return
		case x.Recovers(), x.Unplaced:
			step := p.step
			if x.Unplaced {
				step = p.advanceUnplacedTransfer
			}
			if why := step(a, h, x); why != "" {
				p.draft.transfers = append(p.draft.transfers, topology.SetTransfer{Copy: key, ID: x.ID, Ended: topology.Clip(why)})
			}
		case moves && a.IsJob():
			p.moveJob(a, x)
		case !moves && p.view.dataBeforeFailedDumpLoad(a, h).ID != "":
			p.undoDumpLoad(a, h)
		case !moves && h.N == 0 && a.Spec.BeginsFromMirror():
			p.failOver(a, h)
		}
	}
}

// moveJob moves a job's volumes to another host once its current run has ended. No process needs to move, so it removes the
// job's placement and starts a plain data transfer.
func (p *recoveryPlanner) moveJob(a *appPlan, x topology.Transfer) {
	if c := a.copyByNumber(x.N); c != nil && c.runEnded && (c.isConfirmedStopped() || x.Empty) && p.view.state.Level() >= topology.LineageLevel {
		p.draft.drop(a, c)
		p.draft.mirrors = append(p.draft.mirrors, topology.Command{MoveCopy: &topology.MoveCopy{App: c.App, N: c.N, Host: x.To, Empty: x.Empty, Unplaced: !x.Empty}})
	}
}

// dataBeforeFailedDumpLoad returns the data that a copy had before a dump was loaded, if the load has failed and a live
// host still keeps that data. Otherwise the result is zero.
func (v *meshView) dataBeforeFailedDumpLoad(a *appPlan, h topology.Home) topology.KeptData {
	if c := a.copyByNumber(h.N); h.Replaced == "" || h.Stayed != "" || c == nil || !c.reportCurrent || !c.obs.LoadFailed {
		return topology.KeptData{}
	}
	return bestKeptData(slices.DeleteFunc(v.keptDataOf(a.Spec, h.N), func(k topology.KeptData) bool { return k.Mirror || !k.Lineage.Includes(h.Replaced) }))
}

// undoDumpLoad restores a copy's previous data after the import of a database dump has failed. If this restore fails too, it
// is not retried.
func (p *recoveryPlanner) undoDumpLoad(a *appPlan, h topology.Home) {
	k, why := p.view.dataBeforeFailedDumpLoad(a, h), a.copyByNumber(h.N).obs.Why
	move := topology.MoveCopy{App: a.Spec.Name, N: h.N, Host: h.Host, Source: topology.Source{
		Holder: topology.Holder{Host: k.Host}, Kept: k.ID, Taken: k.Written.UnixMilli(), Lineage: k.Lineage,
		Undoes: topology.Clip("to a backup: " + why),
	}}
	p.draft.mirrors = append(p.draft.mirrors, topology.Command{MoveCopy: &move})
}

// failOver begins to recover a singleton from its mirror, once the host with its data has been lost for long enough.
func (p *recoveryPlanner) failOver(a *appPlan, h topology.Home) {
	m, _ := a.Spec.Mirror()
	if home := p.view.homeHost(&h); !a.Spec.Singleton || a.Stopped || home != nil && !p.draft.isDownPastMirrorTimeout(a, home, m) {
		return
	}
	if a.frozen || p.gate.blocksMoves() || a.lease.live {
		p.draft.wakeAfter(a.lease.left)
		return
	}

	holder, newest := p.view.newestMirror(a, h)
	if newest.Taken == 0 || p.view.unreportedMirrorHolder(h) != "" || p.view.failoverRefusal(a, h) != "" || a.group != nil && !p.view.groupMayFailOver(a.group, a) {
		return
	}

	if to := p.scheduler.recoveryHost(a, h, holder.Host); to != nil {
		if a.group != nil {
			a.group.to = to
		}
		move := topology.MoveCopy{App: a.Spec.Name, N: h.N, Host: to.Name, Source: p.view.mirrorSource(holder, newest)}
		move.Source.Auto = true
		p.draft.mirrors = append(p.draft.mirrors, topology.Command{MoveCopy: &move})
	}
}

// unreportedMirrorHolder returns a mirror's host that is alive in gossip but has yet to report, or "". Such a host may have
// the newest mirror.
func (v *meshView) unreportedMirrorHolder(h topology.Home) string {
	for _, x := range h.Holders {
		if o := v.obs.Hosts[x.Host]; o.Alive && !o.Reported && o.ReportAge < mirrorSlack {
			return x.Host
		}
	}
	return ""
}

// failoverRefusal returns why on_loss must not fail over to the newest mirror of a copy or its group, or "".
func (v *meshView) failoverRefusal(a *appPlan, h topology.Home) string {
	for _, h := range a.dataMirroredTogether(h) {
		a := v.app(h.App)
		m, _ := a.Spec.Mirror()
		holder, o := v.newestMirror(a, h.Home)
		age, most := v.lastWrite(a, h.Home).Sub(timeFromMillis(o.Taken)), cmp.Or(m.MaxAge.Std(), mirrorOverdueThreshold(m, o))
		switch {
		case o.Taken == 0 || !a.Spec.BeginsFromMirror():
		case !v.isMirrorOfCurrentData(a, h.Home, o):
			return fmt.Sprintf("the mirror on %s has data that %s has since replaced", holder.Host, h.Key())
		case age > most:
			return fmt.Sprintf("the mirror of %s on %s was %s old when %s was lost, and mirror.max_age allows %s", h.Key(), holder.Host, age.Round(time.Second), h.Host, most.Round(time.Second))
		}
	}
	return ""
}

// RenewedAtPrecision returns how stale the stored time of an app's last lease renewal may be. A failover uses that time to
// estimate how far the mirror is behind. The tolerance is therefore a tenth of the maximum acceptable mirror age. It is 0
// for an app without a mirror, which does not need the time.
func RenewedAtPrecision(state *topology.State, app string) time.Duration {
	if a, ok := state.AppEntry(app); ok {
		if m, ok := a.Spec.Mirror(); ok {
			return cmp.Or(m.MaxAge.Std(), mirrorOverdueThreshold(m, topology.MirrorObs{})) / 10
		}
	}
	return 0
}

// lastWrite estimates the latest time at which a singleton could have written to its data before its host was lost.
func (v *meshView) lastWrite(a *appPlan, h topology.Home) time.Time {
	if l, _ := v.state.Lease(a.Spec.Name); l.RenewedAt != 0 {
		return timeFromMillis(l.RenewedAt)
	}
	if home := v.homeHost(&h); home != nil {
		return v.obs.Now.Add(-home.obs.DownFor)
	}
	return timeFromMillis(h.Checkpoint.Written)
}

// step advances a recovery: the target gets the data, the copy stops where it was, and then it
// starts on the target. It returns a reason if the recovery must be aborted.
func (p *recoveryPlanner) step(a *appPlan, h topology.Home, x topology.Transfer) (ended string) {
	to, c := p.view.byName[x.To], a.copyByNumber(h.N)
	got, home, holder := to.obs.Transfers[x.ID], p.view.homeHost(&h), p.view.byName[x.Source.Holder.Host]
	switch {
	case a.isHostLost(to):
		return "host " + x.To + " is lost"
	case x.Source.Auto && home != nil && home.obs.Alive, x.Source.Holder.ID != 0 && p.view.isDataAvailable(h):
		return "host " + x.From + " has returned"
	case x.Source.Undoes != "" && c != nil && c.reportCurrent && c.obs.Ready:
		return "its dump has been loaded after all"
	case !got.Done && holder != nil && a.isHostLost(holder):
		return "host " + holder.Name + ", which has the data, is lost"
	case !to.reporting || to.obs.Suspect || c != nil && c.changed:
		return ""
	// On an error, abort only a recovery that a user requested. Aborting an automatic one is pointless, because the leader
	// would just start it again.
	case got.Why != "" && !x.Source.Auto:
		return got.Why
	}

	if why := a.recoveryRefusal(h, to); why != "" {
		return "host " + x.To + " is ruled out: " + why
	}

	lost := c != nil && a.isHostLost(c.host)
	switch {
	case !got.Done:
	case c == nil, a.IsJob() && (lost || c.Stopped && c.isConfirmedStopped()):
		p.draft.transfers = append(p.draft.transfers, topology.SetTransfer{Copy: topology.CopyKey{App: a.Spec.Name, N: h.N}, ID: x.ID, Arrived: true})
	case a.IsJob(): // wait until the job's current run has ended
	case !lost && !c.Stopped:
		if c.host.reporting {
			next := c.Placement
			next.Leaving = "it starts from " + x.Source.String()
			p.draft.put(a, c, next, "")
		}
	case (lost || c.isConfirmedStopped()) && !c.mayRunUnderLease():
		c.host.release(a, c.Placement)
		next := a.placementNeedForRecovery(h).placeOn(to, c.Version)
		c.host.reserve(a, c.Placement)
		p.draft.put(a, c, next, "it starts from "+x.Source.String())
		p.draft.ops[len(p.draft.ops)-1].transfer = x.ID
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

// placementNeedForRecovery returns a copy's requirements for the target of a recovery.
func (a *appPlan) placementNeedForRecovery(h topology.Home) *placementNeed {
	if c := a.copyByNumber(h.N); c != nil {
		return a.placementNeedForMove(c)
	}
	n := a.placementNeedFor(topology.CopyKey{App: a.Spec.Name, N: h.N}, a.Version, nil)
	n.home, n.moving = nil, true
	return n
}

// recoveryRefusal returns why a copy cannot be restored on the target host, or "". A restore in place skips the scheduling
// checks: the host only has to be alive and support restores.
func (a *appPlan) recoveryRefusal(h topology.Home, to *hostPlan) string {
	c := a.copyByNumber(h.N)
	switch {
	case a.group != nil:
		return a.group.recoveryRefusal(to)
	case !to.supportsMirrors():
		return "with an agent of an earlier release, which knows no mirrors"
	case c != nil && c.host == to && to.obs.Alive:
		return ""
	}
	return to.refusal(a.placementNeedForRecovery(h))
}

// recoveryHost chooses the host on which to restore a copy. It tries the preferred host first, and returns nil if no host is
// suitable.
func (sc *scheduler) recoveryHost(a *appPlan, h topology.Home, preferred string) *hostPlan {
	taken := sc.view.hostsOfOtherCopies(a, h)
	if to := sc.view.byName[preferred]; to != nil && !slices.Contains(taken, preferred) && a.recoveryRefusal(h, to) == "" {
		return to
	}
	if a.group != nil {
		return sc.bestOtherHost(a.group)
	}
	n := a.placementNeedForRecovery(h)
	n.avoidHosts = append(n.avoidHosts, taken...)
	return sc.choose(n)
}

// hostsOfOtherCopies returns the hosts that have the data of the other copies of a per-host app.
func (v *meshView) hostsOfOtherCopies(a *appPlan, h topology.Home) (hosts []string) {
	for _, other := range a.Homes {
		if a.Spec.PerHost && other.N != h.N && !v.state.Stranded(other) {
			hosts = append(hosts, other.Host)
		}
	}
	return hosts
}

// Recovery validates a user's request to restore a copy, and fills in the defaults. The default source is the newest mirror.
// The preferred destination is the host that stores the source or, for a backup, the copy's previous host. If that host is
// unsuitable, the scheduler picks another.
func Recovery(s *topology.State, obs topology.Observations, c topology.MoveCopy) (topology.MoveCopy, error) {
	view := newMeshView(s, obs)
	a := view.app(c.App)
	if a == nil {
		return c, errors.New("there is no such app")
	}
	h, ok := a.Home(c.N)
	if !ok {
		return c, fmt.Errorf("it has no volume, or was never placed (ganglion status %s)", c.App)
	}

	if c.Source == (topology.Source{}) {
		holder, newest := view.newestMirror(a, h)
		if view.isDataAvailable(h) {
			return c, fmt.Errorf("host %s answers and has newer data; leave --from-mirror out", h.Host)
		}
		if newest.Taken == 0 {
			return c, errors.New(noMirrorReason(view, h) + view.dataLossRemedies(a, h, c.Host).String())
		}
		c.Source = view.mirrorSource(holder, newest)
	}

	c.Source = view.limitToFeatureLevel(c.Source)
	if g := a.group; g != nil && c.Host == "" && len(g.moves) > 0 && g.templateTransfer().Recovers() {
		c.Host = g.templateTransfer().To
	}
	if to := view.byName[c.Host]; to != nil {
		if why := a.recoveryRefusal(h, to); why != "" {
			return c, fmt.Errorf("host %s is ruled out: %s", c.Host, why)
		}
		return c, nil
	}

	sc := &scheduler{view, newFailureGate(view)}
	to := sc.recoveryHost(a, h, cmp.Or(c.Source.Holder.Host, h.Host))
	if to == nil && len(view.hostsOfOtherCopies(a, h)) > 0 {
		return c, errors.New("its app has one copy on each host, and no host without a copy takes it; join another host")
	}
	if to == nil && a.group != nil {
		return c, errors.New("no host takes its " + a.group.String() + ": " + sc.whyOtherHostsRefuseGroup(a.group))
	}
	if to == nil {
		return c, errors.New(sc.refusal(a.placementNeedForRecovery(h)))
	}
	c.Host = to.Name
	return c, nil
}

// noMirrorReason returns why a copy has no usable mirror.
func noMirrorReason(v *meshView, h topology.Home) string {
	for _, x := range h.Holders {
		if x.Host != h.Host && !v.byName[x.Host].reporting {
			return "host " + x.Host + ", which holds its mirror, does not answer"
		}
	}
	return "no other host has a whole mirror"
}
