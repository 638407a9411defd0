package planner

import (
	"cmp"
	"fmt"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
)

// A copy without volumes takes the files of its directory along on each planned move. The move is an ordinary stop-first
// move, and a transfer runs beside it: its first pass precedes the stop, and its last pass precedes the new placement. If
// the copy's host is lost, the copy is replaced without its files.

// carriesFiles reports whether a move of the copy needs a transfer of its directory.
func (c *copyPlan) carriesFiles() bool {
	if c.app.IsJob() && c.app.group != nil || c.app.Spec.PerHost || c.Surge || c.LeavesFiles || !c.hasFiles() {
		return false
	}
	return !c.app.isHostLost(c.host) && (!c.host.hasDiskCordon() || c.isAskedToLeave()) // a broken disk counts as lost
}

// isHandingFilesOver reports whether the last pass of the copy's transfer has begun, and its new host has yet to put the files
// in their place. Without the placement, both hosts would set them aside.
func (c *copyPlan) isHandingFilesOver() bool {
	transfer, _ := c.app.view.state.Transfer(c.Key())
	_, uninstalled := c.host.obs.Transfers[c.FilesFrom]
	return transfer.Files && transfer.Final || uninstalled && !c.app.isHostLost(c.host)
}

// whyFilesCannotMove returns why the files of a copy keep it on its host, or "".
func (c *copyPlan) whyFilesCannotMove() string {
	switch a := c.app; {
	case !c.carriesFiles() || a.view.isTransferring(c):
		return ""
	case !a.view.mayUseWriterLevel():
		return "the files of " + c.Key().String() + " can move only when all hosts are upgraded"
	case a.returnsTo == "":
		return a.failedMoveReason()
	}
	return ""
}

// beginFileTransfer begins to copy the directory of a copy to another host, and reports whether it has. It begins no transfer
// that advanceFileTransfer would abort, because the planner would then begin it again without end.
func (d *decisionBuilder) beginFileTransfer(c *copyPlan, to *hostPlan) bool {
	if c.app.group == nil {
		if n, _ := c.requestToFollowFiles(to); !to.accepts(n) || c.fileMoveReason() == "" {
			return false
		}
	}
	d.mirrors = append(d.mirrors, state.Command{MoveCopy: &state.MoveCopy{App: c.App, N: c.N, Host: to.Name, Files: true}})
	c.changed = true // keep the other planners off the copy
	return true
}

// moveTo gives a stopped copy its next placement. If the copy has files to take along, it begins their transfer instead. It
// returns false if it can do neither.
func (d *decisionBuilder) moveTo(c *copyPlan, next state.Placement, reason string) bool {
	if next.Host != c.Host && c.host.reporting && c.carriesFiles() {
		return d.beginFileTransfer(c, d.view.byName[next.Host])
	}
	d.updatePlacement(c.app, c, next, reason)
	return true
}

// fileMoveReason returns why a copy with files leaves its host, or "".
func (c *copyPlan) fileMoveReason() string {
	a := c.app
	reason, _ := a.moveReason(c)
	switch reason = cmp.Or(c.Leaving, reason); {
	case reason != "":
		return reason
	case c.runEnded && a.Job.Active():
		return "host " + c.Host + " cannot take its next run"
	case c.isStoppedByUser() && !a.IsJob() && c.isOutdated() && !c.fitsInPlace(a.Version):
		return cannotTakeVersionReason(a, c)
	}
	return ""
}

// copyFilesAhead copies the files of a running copy before it stops for a move. It reports whether the copy must wait for that.
func (p *movePlanner) copyFilesAhead(a *appPlan, c *copyPlan, excludedHosts []string) (wait bool) {
	if transfer, ok := p.view.state.Transfer(c.Key()); ok && transfer.Files {
		return !p.view.byName[transfer.To].obs.Transfers[transfer.ID].Synced
	}
	if !c.ready || !c.carriesFiles() {
		return false
	}

	n := a.placementRequestFor(c.Key(), c.Version, c.Ports)
	n.moving, n.avoidHosts = true, excludedHosts
	to := p.scheduler.choose(n)
	return to != nil && p.draft.beginFileTransfer(c, to)
}

// advanceFileTransfer advances the transfer of a copy without volumes, and places the copy once its files have arrived. It
// returns a reason if the transfer must be aborted. failed is set if another attempt would end in the same way.
func (p *transferPlanner) advanceFileTransfer(a *appPlan, c *copyPlan, transfer state.Transfer) (abortReason string, failed bool) {
	target := p.view.byName[transfer.To]
	progress := target.obs.Transfers[transfer.ID]
	arrived, sourceLost := transfer.Final && progress.Done, a.isHostLost(c.host)
	leaveReason := c.fileMoveReason()
	switch {
	case a.isHostLost(target):
		return "host " + transfer.To + " is lost", false
	case sourceLost && !arrived:
		return "host " + transfer.From + " is lost", false
	case transfer.Final && !c.Stopped: // the last pass would miss the new writes
		return "it was started on " + transfer.From + " during the move", false
	case c.LeavesFiles, c.Goal != "" && c.Goal != transfer.To, c.host.reporting && leaveReason == "":
		return "its move has changed", false
	case !target.reporting || target.obs.Suspect:
		return "", false
	case progress.Why != "" && !arrived && c.host.reporting:
		return "its files could not be copied to " + transfer.To + ": " + progress.Why, true
	}

	n, version := c.requestToFollowFiles(target)
	if why := target.refusal(n); why != "" {
		return "host " + transfer.To + " is ruled out: " + why, false
	}

	switch {
	case !c.Stopped: // movePlanner stops the copy
	case c.Leaving == "" && !a.IsJob(): // a user has stopped the copy, and must not start it during the last pass
		next := c.Placement
		next.Leaving, next.Tried = state.Clip(cmp.Or(leaveReason, "it moves to host "+transfer.To)), nil
		p.draft.updatePlacement(a, c, next, "")
	case !c.isConfirmedStopped() && !sourceLost || c.singletonCouldStillBeRunning():
	case !transfer.Final:
		p.draft.transfers = append(p.draft.transfers, state.AdvanceTransfer{Copy: c.Key(), ID: transfer.ID, Final: true})
	case c.runEnded && a.Job.Active() && a.awaitedJob != nil && a.Job.Run.Version != a.Job.Unblocked: // the new placement would begin the next run too early
	case arrived:
		next := n.buildPlacement(target, version)
		if c.runEnded && !a.Job.Active() {
			next.Ports = nil
		}
		p.draft.updatePlacement(a, c, next, leaveReason)
		p.draft.ops[len(p.draft.ops)-1].transfer = transfer.ID
	}
	return "", false
}

// moveFilesOfIdleJob moves the placement of a job that does not run off a draining host, together with its files. It reports
// whether that is under way.
func (p *jobPlanner) moveFilesOfIdleJob(a *appPlan, c *copyPlan) bool {
	if transfer, _ := p.view.state.Transfer(c.Key()); transfer.Files {
		return true
	}
	if !c.carriesFiles() || c.whyFilesCannotMove() != "" {
		return false
	}
	to := p.scheduler.choose(a.placementRequestToFollowFiles(c, c.Version))
	return to != nil && p.draft.beginFileTransfer(c, to)
}

// requestToFollowFiles returns the version at which a copy goes to the host that receives its files, and its requirements.
func (c *copyPlan) requestToFollowFiles(target *hostPlan) (_ *placementRequest, version string) {
	a := c.app
	switch version = c.Version; {
	case a.IsJob() && a.Job.Active():
		version = a.Job.Run.Version
	case a.IsJob(), c.runsAnotherProgram(): // the stable version must not take over the files of an unproved program by a move
	case c.Stopped && a.mayAssignCurrentVersion(c) && target.accepts(a.placementRequestToFollowFiles(c, a.Version)):
		version = a.Version
	}
	return a.placementRequestToFollowFiles(c, version), version
}

// placementRequestToFollowFiles returns a leaving copy's requirements for the host that has received its files.
func (a *appPlan) placementRequestToFollowFiles(c *copyPlan, version string) *placementRequest {
	n := a.placementRequestFor(c.Key(), version, c.Ports)
	if n.moving = true; version == c.Version && c.Leaving != "" { // until then, Tried is that of an earlier move
		n.avoidHosts = c.Tried
	}
	return n
}

// describeFileTransfer returns the progress of the transfer of a copy without volumes, or "" if it has none.
func (v *meshView) describeFileTransfer(c *copyPlan) string {
	transfer, _ := v.state.Transfer(c.Key())
	if !transfer.Files {
		return ""
	}
	progress := v.byName[transfer.To].obs.Transfers[transfer.ID]
	return fmt.Sprintf("its files move to %s (%s of %s)", transfer.To, bytesize.Decimal(progress.Bytes), bytesize.Decimal(progress.Total))
}

// whyFilesCannotMove returns why the files of a copy keep the group on its host, or "".
func (g *appGroup) whyFilesCannotMove() string {
	for _, c := range g.copies() {
		if why := c.whyFilesCannotMove(); why != "" {
			return why
		}
	}
	return ""
}

// beginFileTransfers begins a transfer for each copy of a moving group that has files to take along, and no transfer yet. It
// reports whether there was such a copy.
func (p *groupPlanner) beginFileTransfers(g *appGroup) (begun bool) {
	for _, c := range g.copies() {
		if _, moves := p.view.state.Transfer(c.Key()); !moves && c.host != g.targetHost && c.host.obs.Alive && c.carriesFiles() {
			if begun = true; p.view.mayUseWriterLevel() {
				p.draft.beginFileTransfer(c, g.targetHost)
			} else {
				g.waitReason = "waits: the files of " + c.Key().String() + " can move only when all hosts are upgraded"
			}
		}
	}
	return begun
}

// movesOnlyFiles reports whether all transfers of the group are those of copies without volumes.
func (g *appGroup) movesOnlyFiles() bool {
	for _, transfer := range g.moves {
		if !transfer.Files {
			return false
		}
	}
	return true
}

// fileMoveReason returns why a group whose transfers carry only files still needs them, or "".
func (p *groupPlanner) fileMoveReason(g *appGroup) string {
	for _, c := range g.copies() {
		if c.LeavesFiles {
			return ""
		}
	}
	if reason, to := p.leaveReason(g); reason != "" && (g.requestedHost == nil || to == nil || to == g.targetHost) {
		return reason
	}
	for _, c := range g.copies() {
		if c.isApartFromGroup() {
			return c.Key().String() + " joins its group on host " + g.targetHost.Name
		}
	}
	return ""
}
