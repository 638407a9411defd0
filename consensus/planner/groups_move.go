package planner

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// groupPlanner moves groups of apps that must share a host. All copies stop, and then one Place command assigns them and
// their data to the new host. If a move is aborted before that, the other planners restart the copies where they are.
type groupPlanner struct {
	view      *meshView
	gate      *massFailureGate
	scheduler *scheduler
	draft     *decisionBuilder
	jobs      *jobPlanner
}

func (p *groupPlanner) plan() {
	for _, g := range p.view.groups {
		if len(g.moves) == 0 {
			p.moveWithoutData(g)
		} else if why := p.moveWithData(g); why != "" {
			x := g.moves[0]
			g.stopping = true // keep the other planners off the group until its transfers have ended
			p.draft.transfers = append(p.draft.transfers, state.AdvanceTransfer{
				Copy: x.Key(), ID: x.ID, Ended: state.Clip(why), Failed: g.movesOnlyFiles() && g.hasFailedTransfer(),
			})
		}
	}
}

// hasFailedTransfer reports whether the target of a moving group cannot fetch the files of a copy.
func (g *appGroup) hasFailedTransfer() bool {
	return slices.ContainsFunc(g.moves, func(x state.AppTransfer) bool { return g.targetHost.obs.Transfers[x.ID].Why != "" })
}

// moveWithoutData moves a group that has no volumes, or restarts without them. If a copy has files to take along, it only
// begins their transfer.
func (p *groupPlanner) moveWithoutData(g *appGroup) {
	reason, to := p.leaveReason(g)
	if reason == "" {
		return
	}
	if to == nil {
		to = p.scheduler.bestOtherHost(g)
	}
	if to == nil {
		g.waitReason = "finds no other host: " + p.scheduler.whyOtherHostsRefuseGroup(g)
		return
	}
	if why := cmp.Or(g.whyAbsentMemberHolds(p.view, to), g.whyFilesCannotMove()); why != "" {
		g.waitReason = "stays: " + why
		return
	}
	if g.targetHost = to; p.beginFileTransfers(g) {
		g.stopping = g.hasLeavingCopies()
	} else if p.stopCopies(g, reason) {
		p.placeOnTarget(g, reason)
	}
}

// leaveReason returns why a group must leave its host, or "" if it can stay. It considers only moves that
// transfer no data. The target is nil if any host will do.
func (p *groupPlanner) leaveReason(g *appGroup) (reason string, target *hostPlan) {
	current := g.currentHost
	switch {
	case !g.isPinned():
		return "", nil
	case slices.ContainsFunc(g.apps, func(a *appPlan) bool { return a.frozen }):
		return "", nil
	case g.requestedHost != nil && g.whyDoesNotFitOn(g.requestedHost, false) == "" && (current.obs.Alive || p.isHostLost(g, current)):
		return "a user moves its group to host " + g.requestedHost.Name, g.requestedHost
	case g.copyWithMountHome() != nil:
		return "", nil
	case current == nil || !current.obs.Alive:
		return p.hostLossMoveReason(g), nil
	case len(g.homes) > 0 || !current.reporting:
		return "", nil
	case current.drainsForReboot:
		return "host " + current.Name + " is about to reboot", nil
	case current.Drain != topology.DrainNone && g.apps[0].failedMoveReason() != "":
		return "", nil
	case current.Drain != topology.DrainNone:
		return "host " + current.Name + " is being emptied", nil
	}

	for _, a := range g.apps {
		if rule := a.fit(current).refused; rule != "" {
			return "host " + current.Name + " does not satisfy " + rule + " of app " + a.Spec.Name, nil
		}
	}

	// Apps that have only just been told to share a host may still run on several. If none of those hosts can take them all,
	// move them to one that can.
	if slices.ContainsFunc(g.copies(), (*copyPlan).isApartFromGroup) && g.whyDoesNotFitOnCached(current) != "" {
		if target = p.scheduler.bestOtherHost(g); target != nil && g.whyDoesNotFitOnCached(target) == "" {
			return "none of its hosts takes its whole group", target
		}
	}
	return "", nil
}

// hostLossMoveReason returns why a group whose host is down or removed restarts on another host, or "" if the group waits.
func (p *groupPlanner) hostLossMoveReason(g *appGroup) string {
	runs := func(a *appPlan) bool {
		return !a.Stopped && (len(a.copiesToPlace()) > 0 || slices.ContainsFunc(a.copies, func(c *copyPlan) bool { return !c.isStoppedByUser() }))
	}
	keeps := func(a *appPlan) bool { return !a.replacesLost && !a.Spec.Singleton }
	switch {
	case !g.mayRestartWithoutData() || !slices.ContainsFunc(g.apps, runs):
		return ""
	case g.currentHost != nil && (slices.ContainsFunc(g.apps, keeps) || !p.isHostLost(g, g.currentHost) || p.gate.blocksMoves()):
		return ""
	case len(g.homes) > 0:
		return state.DescribeStartWithoutData(g.homes[0].Host)
	}
	return "host " + g.currentHost.Name + " is lost"
}

// isHostLost reports whether a host has been down for longer than the grace period of every app in the group. If a grace
// period is still running, it schedules the planner to run again when that period ends.
func (p *groupPlanner) isHostLost(g *appGroup, h *hostPlan) bool {
	if h.obs.Alive {
		return false
	}
	for _, a := range g.apps {
		if !a.isHostLost(h) {
			p.draft.wakeAfter(a.timeUntilLost(h))
			return false
		}
	}
	return true
}

// stopCopies stops the copies of a group, and reports whether all have stopped. A job run that is in progress finishes
// first.
func (p *groupPlanner) stopCopies(g *appGroup, reason string) bool {
	if p.blockedByMinReady(g) {
		return false
	}

	copies := g.copies()
	g.aboutToStop = true
	for _, c := range copies {
		if a := c.app; a.IsJob() && !c.Stopped && !p.isHostLost(g, c.host) && (!c.reportCurrent || c.isJobExecuting() || a.Spec.Restart.Never) {
			if g.waitReason = "waits until " + c.Key().String() + " has finished its run"; g.stopping && a.currentRunCopy() == c {
				p.jobs.recordRunEnd(a, c)
			}
			return false
		}
	}

	g.stopping, g.waitReason = true, "stops"
	if p.draft.reachedChangeLimit() {
		return false
	}

	stopped := true
	for _, c := range copies {
		a, lost := c.app, p.isHostLost(g, c.host)
		switch {
		case c.Surge:
			p.draft.removePlacement(a, c)
		case a.IsJob() && a.currentRunCopy() == c && p.endRun(c, lost):
			stopped = false
		case c.Leaving == "" && (!lost || len(g.moves) > 0):
			next := c.Placement
			next.Leaving, stopped = state.Clip(reason), false
			if g.requestedHost != nil && g.requestedHost != c.host {
				next.Goal = g.requestedHost.Name
			}
			p.draft.updatePlacement(a, c, next, "")
		case !lost && !c.isConfirmedStopped():
			stopped = false
		}
	}
	p.draft.markChangesSoFarAtomic()

	// A singleton counts as possibly running until its lease has ended.
	for _, a := range g.apps {
		if a.Spec.Singleton && a.lease.live {
			p.draft.wakeAfter(a.lease.left)
			g.waitReason, stopped = "is "+leaseWaitReason(a), false
		}
	}
	return stopped && !p.hasOrphans(g)
}

// blockedByMinReady reports whether stopping the group's apps would violate the update.min_ready setting of any of them,
// and records why. A move that restores lost data is never blocked.
func (p *groupPlanner) blockedByMinReady(g *appGroup) bool {
	if len(g.moves) > 0 && g.representativeTransfer().RestoresSavedData() {
		return false
	}
	for _, a := range g.apps {
		if why := p.view.minReadyRefusal(a.copies...); why != "" {
			g.waitReason = "waits: " + why
			p.draft.recordMinReadyWait(a.copies[0], "waits to leave "+a.copies[0].Host, why)
			return true
		}
	}
	return false
}

// endRun records the outcome of a job's run if it is over, and reports whether it is. Normally the host reports the outcome.
// If the host is lost and the job must not be retried, the run is recorded as failed.
func (p *groupPlanner) endRun(c *copyPlan, hostLost bool) bool {
	a := c.app
	if p.jobs.recordRunEnd(a, c) {
		return true
	}
	if hostLost && a.Spec.Restart.Never {
		p.draft.runs = append(p.draft.runs, state.RunRecord{
			App: a.Spec.Name, Of: a.Job.Run.Index, At: p.jobs.unixNow(), Host: c.Host, Outcome: topology.RunFailed, Why: noRetryReason(c),
		})
	}
	return hostLost && a.Spec.Restart.Never
}

// hasOrphans reports whether any app in the group may still have a process running for a copy that was removed. Processes of
// deleted apps on the group's host count too, because they may still write to the group's volumes.
func (p *groupPlanner) hasOrphans(g *appGroup) bool {
	for key, hosts := range p.view.orphans { // order does not matter
		member := g.member(key.App) != nil
		_, declared := p.view.state.AppEntry(key.App)
		if (member || !declared && len(g.moves) > 0) &&
			slices.ContainsFunc(hosts, func(h *hostPlan) bool { return (member || h == g.currentHost) && !p.isHostLost(g, h) }) {
			return true
		}
	}
	return false
}

// placeOnTarget places all copies of a stopped group on the destination host, and records that host as the location of their
// data.
func (p *groupPlanner) placeOnTarget(g *appGroup, reason string) {
	transfers, placed := map[topology.CopyKey]uint64{}, map[topology.CopyKey]bool{}
	for _, x := range g.moves {
		transfers[x.Key()] = x.ID
	}

	for _, a := range g.apps {
		for _, c := range slices.Clone(a.copies) {
			if c.runEnded {
				if c.host != g.targetHost {
					p.draft.removePlacement(a, c)
				}
				continue
			}
			c.host.release(a, c.Placement)
			next := a.placementRequestForGroupMove(c.N, c.Version, c.Ports).buildPlacement(g.targetHost, c.Version)
			c.host.reserve(a, c.Placement)
			p.draft.updatePlacement(a, c, next, reason)
			p.draft.ops[len(p.draft.ops)-1].transfer, placed[c.Key()] = transfers[c.Key()], true
		}
	}

	// The data of copies without a placement moves too.
	for _, h := range g.homes {
		if id := transfers[h.Key()]; !placed[h.Key()] && (id != 0 || !h.IsOn(g.targetHost.Host)) {
			p.draft.dataHostChanges = append(p.draft.dataHostChanges, state.DataRelocation{Copy: h.Key(), Transfer: id, Host: g.targetHost.Name})
		}
	}

	p.draft.markChangesSoFarAtomic()
	g.currentHost = g.targetHost
}

// moveWithData advances the move of a group's apps and their data. An initial sync transfers the data while the apps still
// run. Then they all stop, and a final sync transfers the last writes. It returns a reason if the move must be aborted.
func (p *groupPlanner) moveWithData(g *appGroup) (abortReason string) {
	target := p.view.byName[g.moves[0].To]
	g.targetHost, g.waitReason = target, "copies its data"
	g.stopping = g.hasLeavingCopies() || slices.ContainsFunc(g.moves, func(transfer state.AppTransfer) bool { return transfer.Final })
	if why := p.abortReason(g); why != "" || !target.reporting || target.obs.Suspect {
		g.waitReason = "waits for host " + target.Name
		return why
	}

	// Keep the apps running until the initial sync of all their data has finished.
	if !p.beginMissingTransfers(g) || !g.representativeTransfer().Empty && p.beginFileTransfers(g) {
		return ""
	}
	for _, transfer := range g.moves {
		if got := target.obs.Transfers[transfer.ID]; !transfer.Empty &&
			(transfer.RestoresSavedData() && !got.Done || !transfer.RestoresSavedData() && !got.Synced && !got.Done) {
			g.waitReason = cmp.Or(got.Why, g.waitReason)
			return ""
		}
	}

	reason := g.moveReason()
	if g.movesOnlyFiles() {
		reason = p.fileMoveReason(g)
	}
	if g.currentHost != nil && !g.currentHost.reporting && !p.isHostLost(g, g.currentHost) || !p.stopCopies(g, reason) {
		return ""
	}

	// All apps have stopped, so the final sync can transfer their last writes.
	done := true
	for _, transfer := range g.moves {
		if transfer.Empty || transfer.RestoresSavedData() {
			continue
		}
		if done = done && transfer.Final && target.obs.Transfers[transfer.ID].Done; !transfer.Final {
			p.draft.transfers = append(p.draft.transfers, state.AdvanceTransfer{Copy: transfer.Key(), ID: transfer.ID, Final: true})
		}
	}
	if g.waitReason = "has stopped, and copies its last writes"; done {
		p.placeOnTarget(g, reason)
	}
	return ""
}

// hasLeavingCopies reports whether the group has begun to stop for a move.
func (g *appGroup) hasLeavingCopies() bool {
	return slices.ContainsFunc(g.copies(), func(c *copyPlan) bool { return c.Leaving != "" && !c.isApartFromGroup() })
}

// representativeTransfer returns the transfer that serves as the template for those of the other group members: the first recovery if
// there is one, or else the first transfer of volumes, or else the first transfer.
func (g *appGroup) representativeTransfer() state.AppTransfer {
	if i := slices.IndexFunc(g.moves, state.AppTransfer.RestoresSavedData); i >= 0 {
		return g.moves[i]
	}
	return g.moves[max(0, slices.IndexFunc(g.moves, func(x state.AppTransfer) bool { return !x.Files }))]
}

func (g *appGroup) moveReason() string {
	switch x := g.representativeTransfer(); {
	case x.RestoresSavedData():
		return x.Key().String() + " of its group starts from " + x.Source.String()
	case x.Empty:
		return "a user moves its group to host " + x.To + " without the data, which is on " + x.From
	}
	return "a user moves its group to host " + g.targetHost.Name
}

// abortReason returns why the data transfers of a group cannot succeed, or "".
func (p *groupPlanner) abortReason(g *appGroup) string {
	to := g.targetHost
	if p.isHostLost(g, to) {
		return "host " + to.Name + " is lost"
	}
	if g.movesOnlyFiles() && p.fileMoveReason(g) == "" {
		return "its move has changed"
	}
	if why := g.whyAbsentMemberHolds(p.view, to); why != "" && !g.representativeTransfer().RestoresSavedData() {
		return why
	}

	for _, transfer := range g.moves {
		progress, from, holder := to.obs.Transfers[transfer.ID], p.view.byName[transfer.From], p.view.byName[transfer.Source.Holder.Host]
		gone := from == nil || p.isHostLost(g, from)
		switch {
		case transfer.To != to.Name:
			return transfer.Key().String() + " of its group moves to host " + transfer.To
		case transfer.Empty:
		case transfer.Source.Auto && g.currentHost != nil && g.currentHost.obs.Alive, transfer.Source.Holder.ID != 0 && p.view.isAllDataAvailable(g):
			return "host " + transfer.From + " has returned"
		case holder != nil && !progress.Done && p.isHostLost(g, holder):
			return "host " + holder.Name + ", which has the mirror of " + transfer.Key().String() + ", is lost"
		case !transfer.RestoresSavedData() && gone && !(transfer.Final && progress.Done) &&
			(from == nil || g.stopping || g.representativeTransfer().RestoresSavedData() || g.mayStartElsewhere()):
			return "host " + transfer.From + " is lost"
		case !transfer.RestoresSavedData() && !progress.Done && g.member(transfer.App).lacksData(transfer.N):
			return "the data of " + transfer.Key().String() + " is missing on " + transfer.From
		case progress.Why != "" && !progress.Done && to.reporting &&
			(transfer.RestoresSavedData() && !transfer.Source.Auto || (transfer.Final || transfer.Files) && from != nil && from.reporting):
			return transfer.Key().String() + ": " + progress.Why
		}
	}

	if to.reporting && !to.obs.Suspect {
		if why := g.recoveryRefusal(to); why != "" {
			return "host " + to.Name + " is ruled out: " + why
		}
	}
	return ""
}

// isAllDataAvailable reports whether the data of every group member is present on a host that is alive.
func (v *meshView) isAllDataAvailable(g *appGroup) bool {
	for _, h := range g.homes {
		if !v.isDataAvailable(h.Home) {
			return false
		}
	}
	return true
}

// mayStartElsewhere reports whether the on_loss settings let a group restart on another host automatically, either empty or
// from a mirror.
func (g *appGroup) mayStartElsewhere() bool {
	return g.mayRestartWithoutData() || slices.ContainsFunc(g.apps, func(a *appPlan) bool { return a.Spec.BeginsFromMirror() })
}

// recoveryRefusal returns why the group's apps and their data cannot be moved or restored to a host, or "". The capacity
// check is skipped if they already run on that host and it is alive.
func (g *appGroup) recoveryRefusal(to *hostPlan) string {
	switch {
	case to.obs.BelowFloor():
		return "with " + agentBelowFloor
	case to == g.currentHost && to.obs.Alive:
		return ""
	}
	return g.whyDoesNotFitOn(to, false)
}

// beginMissingTransfers begins a data transfer for each copy in the group that still needs one. It returns true if none was
// missing.
func (p *groupPlanner) beginMissingTransfers(g *appGroup) (complete bool) {
	lead := g.representativeTransfer()
	complete = true
	for _, h := range g.homes {
		if _, moves := p.view.state.Transfer(h.Key()); moves || h.IsOn(g.targetHost.Host) {
			continue
		}

		complete = false
		move, why := state.MoveCopy{Empty: lead.Empty}, ""
		if lead.RestoresSavedData() {
			move, why = p.view.recoverySource(g.member(h.App), h.Home)
			move.Source.Auto = lead.Source.Auto && move.Source.Holder.ID != 0
		}
		if why != "" {
			g.waitReason = p.view.noRecoverySourceReason(h, why, g.targetHost.Name)
		} else if len(p.draft.mirrors) < maxOps {
			move.App, move.N, move.Host, move.With = h.App, h.N, g.targetHost.Name, lead.ID
			p.draft.mirrors = append(p.draft.mirrors, state.Command{MoveCopy: &move})
		}
	}
	return complete
}

// recoverySource chooses where an app gets its data when it has to move because an app of its group is being restored on a new
// host. The first choice is the original data, then the newest mirror, then empty volumes if the app allows that. If there
// is no source, it returns the reason.
func (v *meshView) recoverySource(a *appPlan, h state.Home) (move state.MoveCopy, why string) {
	holder, newest := v.newestMirror(a, h)
	switch {
	case v.isDataAvailable(h):
	case newest.Taken != 0:
		move.Source = restoreSourceFromMirror(holder, newest)
	case slices.ContainsFunc(h.Holders, func(x state.Holder) bool { return x.Host != h.Host && !v.byName[x.Host].reporting }):
		why = noMirrorReason(v, h)
	case a.MayStartWithoutData(h), !a.CopyStoresVolumes(h):
		move.Empty = true
	default:
		why = noMirrorReason(v, h)
	}
	return move, why
}

// groupRecoveryBlocker returns why a group cannot follow a recovered copy to its new host, or "". The reason names a member
// whose data is available from no source.
func (v *meshView) groupRecoveryBlocker(g *appGroup, recovered topology.CopyKey, to string) string {
	for _, h := range g.homes {
		if x, ok := v.state.Transfer(h.Key()); h.Key() == recovered || ok && x.To == to && x.RestoresSavedData() {
			continue
		}
		if _, why := v.recoverySource(g.member(h.App), h.Home); why != "" {
			return v.noRecoverySourceReason(h, why, to)
		}
	}
	return ""
}

func (v *meshView) noRecoverySourceReason(h state.CopyDataLocation, why, to string) string {
	r := newScheduler(v).recoveryOf(v.app(h.App), h.Home, userRequest{host: to, leavesAHome: true})
	// Waiting for files would affect the whole group, and not just this member.
	r.Remedies = slices.DeleteFunc(r.Remedies, func(remedy topology.Remedy) bool { return remedy.Action == topology.RemedyAwaitFiles })
	return "waits for the data of " + h.Key().String() + ": " + why + r.String()
}

// WhyRecoveryMustWait checks a planned restore of a copy on another host. The apps of its group must move there too, so the restore has
// to wait if their data is unavailable. It returns the reason for that wait, or "".
func WhyRecoveryMustWait(s *state.State, obs state.Observations, move state.MoveCopy) string {
	if s.ColocationGroup(move.App) == nil {
		return ""
	}
	view := newMeshView(s, obs)
	for _, g := range view.groups {
		if g.member(move.App) != nil && (g.currentHost == nil || g.currentHost.Name != move.Host) {
			return view.groupRecoveryBlocker(g, topology.CopyKey{App: move.App, N: move.N}, move.Host)
		}
	}
	return ""
}

// groupMayFailOver reports whether an app's group can move with it when it fails over to its mirror automatically.
// None of them may be frozen. Each needs a source for its data, or permission to start with empty volumes.
func (v *meshView) groupMayFailOver(g *appGroup, a *appPlan) bool {
	return !slices.ContainsFunc(g.apps, func(a *appPlan) bool { return a.frozen }) && v.groupRecoveryBlocker(g, topology.CopyKey{App: a.Spec.Name}, "") == ""
}

// groupStatus returns the status of each group. The current view supplies their hosts. The view after
// a planning pass supplies pending moves and the reasons for waiting.
func groupStatus(afterPlanning, current *meshView) map[*state.ColocationGroup]*topology.GroupStatus {
	list := map[*state.ColocationGroup]*topology.GroupStatus{}
	for i, g := range current.groups {
		st := &topology.GroupStatus{Apps: g.Apps}
		list[g.ColocationGroup] = st
		if g.currentHost != nil {
			st.Host = g.currentHost.Name
		}
		for _, h := range g.homes {
			if st.Host = cmp.Or(st.Host, h.Host); h.Stayed != "" {
				st.Why = "its last move failed, " + h.Stayed
			}
		}

		if to := cmp.Or(afterPlanning.groups[i].targetHost, g.requestedHost); to != nil {
			st.To, st.Why = to.Name, ""
		}
		for _, x := range g.moves {
			got := current.byName[x.To].obs.Transfers[x.ID]
			st.To, st.Why, st.Bytes, st.Total = x.To, "", st.Bytes+got.Bytes, st.Total+got.Total
		}
		if g.requestedHost != nil && afterPlanning.groups[i].targetHost == nil {
			st.Why = g.whyDoesNotFitOn(g.requestedHost, false)
		}
		st.Why = cmp.Or(afterPlanning.groups[i].waitReason, st.Why)

		for _, c := range g.copies() {
			failing := c.isFailing() || c.reportCurrent && c.obs.Restarts > 0
			if st.Starting == "" && !c.ready && !c.isStoppedByUser() && !c.app.IsJob() && (!failing || current.hostToReturnTo(c) != nil) {
				st.Starting = c.Key().String()
			}
		}
	}
	return list
}
