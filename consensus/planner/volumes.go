package planner

import (
	"fmt"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
)

// describeDataHost names the host of a copy's data in a message, as "h1, which has its data". A status adds the size and
// the age of the data.
func (v *meshView) describeDataHost(a *appPlan, home state.Home) string {
	text := home.Host + ", which has its data"
	if !v.showDataDetails {
		return text
	}

	switch bytes, written := dataUsage(v.hostStoringData(&home), a.copyKey(home), home.Checkpoint); {
	case bytes == 0 && written.IsZero():
		return text
	case written.IsZero() || v.obs.Now.IsZero():
		return fmt.Sprintf("%s (%s)", text, bytesize.Decimal(bytes))
	default:
		return fmt.Sprintf("%s (%s, written %s)", text, bytesize.Decimal(bytes), state.Ago(v.obs.Now.Sub(written)))
	}
}

// describeDataHostOf is describeDataHost for a placed copy, whose data the leader may not have recorded yet.
func (v *meshView) describeDataHostOf(c *copyPlan) string {
	home, ok := c.app.DataLocation(c.N)
	if !ok || home.Host != c.Host {
		return c.Host + ", which has its data"
	}
	return v.describeDataHost(c.app, home)
}

// hostStoringData returns the host that stores a copy's data, or nil if it was removed from the mesh.
func (v *meshView) hostStoringData(location *state.Home) *hostPlan {
	if host := v.byName[location.Host]; host != nil && location.IsOn(host.Host) {
		return host
	}
	return nil
}

// copiesWithDataOnRemovedHost returns the copies of an app that wait for data on a host that is no longer in the mesh.
func (v *meshView) copiesWithDataOnRemovedHost(a *appPlan) (keys []topology.CopyKey) {
	for i, h := range a.Homes {
		if h.Checkpoint.Filled != "" && v.hostStoringData(&a.Homes[i]) == nil && !a.MayStartWithoutData(h) {
			keys = append(keys, topology.CopyKey{App: a.Spec.Name, N: h.N})
		}
	}
	return keys
}

// homeAllows reports whether the copy's data allows it to run on a host.
func (r *placementRequest) homeAllows(h *hostPlan) bool {
	return r.home == nil || r.home.IsOn(h.Host)
}

// unpinIfDataHostLost lets a copy start on any host without its data, if the host with the data is lost and the app's volumes
// allow an empty start.
func (sc *scheduler) unpinIfDataHostLost(n *placementRequest) {
	if n.home == nil || n.homePath != "" || n.group != nil || !n.app.MayStartWithoutData(*n.home) {
		return
	}
	h := sc.view.hostStoringData(n.home)
	if h == nil || n.app.replacesLost && !n.app.frozen && !h.obs.Alive && n.app.isHostLost(h) && !sc.gate.blocksMoves() {
		n.home = nil
	}
}

// dataWaitReason returns why a copy waits for the host that has its data.
func (sc *scheduler) dataWaitReason(n *placementRequest) string {
	h, host := sc.view.hostStoringData(n.home), sc.view.describeDataHost(n.app, *n.home)
	if n.homePath != "" && !n.app.KeepsData() {
		host = n.home.Host + ", which has its files in " + n.homePath
	}
	switch {
	case h == nil && n.home.DataIsInOtherMesh():
		return "waits for " + host + " and is of the former mesh"
	case h == nil:
		return "waits for " + host + " and was removed from the mesh"
	case !h.obs.Alive:
		return "waits for " + host
	}
	return fmt.Sprintf("needs %s; that host is ruled out: %s", host, h.refusal(n))
}

// dataLeftBehind reports whether a placement change puts a copy on a host that lacks its data. If so, it returns the host
// that has the data.
func (v *meshView) dataLeftBehind(o placementOp) (host string, leaves bool) {
	if o.put == nil {
		return "", false
	}
	app, _ := v.state.AppEntry(o.put.App)
	h, ok := app.DataLocation(o.put.N)
	if !ok || !app.KeepsData() || h.IsOn(v.byName[o.put.Host].Host) {
		return "", false
	}
	return h.Host, true
}

// transferPlanner moves copies together with their data.
type transferPlanner struct {
	view  *meshView
	draft *decisionBuilder
}

// plan advances each transfer of an app by one step.
func (p *transferPlanner) plan(a *appPlan) {
	if a.group != nil {
		return
	}
	for _, c := range a.copies {
		x, ok := p.view.state.Transfer(c.Key())
		if !ok || x.RestoresSavedData() || x.Unplaced || a.IsJob() && !x.Files || c.changed || p.draft.reachedChangeLimit() {
			continue
		}
		why, failed := "", false
		if x.Files {
			why, failed = p.advanceFileTransfer(a, c, x)
		} else {
			why = p.advanceTransfer(a, c, x)
		}
		if why != "" {
			p.draft.transfers = append(p.draft.transfers, state.AdvanceTransfer{Copy: c.Key(), ID: x.ID, Ended: state.Clip(why), Failed: failed})
		}
	}
}

// advanceTransfer advances a transfer. It returns a reason if the transfer must be aborted.
func (p *transferPlanner) advanceTransfer(a *appPlan, c *copyPlan, transfer state.Transfer) (abortReason string) {
	target := p.view.byName[transfer.To]
	progress := target.obs.Transfers[transfer.ID]
	sourceLost := !c.host.obs.Alive && a.isHostLost(c.host)
	dataReady := transfer.Empty || transfer.Final && progress.Done
	switch {
	case a.isHostLost(target):
		return "host " + transfer.To + " is lost"
	case transfer.Final && !c.Stopped: // the copy was restarted, so the final data sync would miss its new writes
		return "it was started on " + transfer.From + " during the move"
	case !target.reporting || target.obs.Suspect:
		return ""
	case sourceLost && !dataReady && (c.Leaving != "" || a.Spec.BeginsEmpty() || a.Spec.BeginsFromMirror()):
		return "host " + transfer.From + " is lost"
	case !dataReady && a.lacksData(c.N):
		return "its data is missing on " + transfer.From
	}

	n := a.placementRequestFor(c.Key(), c.Version, c.Ports)
	n.unbind()
	n.moving = true
	if why := target.refusal(n); why != "" {
		return "host " + transfer.To + " is ruled out: " + why
	}

	// A move has four steps: sync the data while the app runs, stop the app, sync the remaining writes, and start it on the
	// new host.
	switch {
	case sourceLost && transfer.Empty && !c.singletonCouldStillBeRunning():
	case !c.Stopped:
		if c.host.reporting && (transfer.Empty || progress.Synced) {
			p.stopCopy(a, c, transfer)
		}
		return ""
	case !c.isConfirmedStopped() && !(sourceLost && dataReady) || c.singletonCouldStillBeRunning():
		return ""
	case !dataReady && transfer.Final && progress.Why != "" && c.host.reporting:
		return progress.Why
	// A user has already stopped the copy. Mark it as moving, so that it cannot be restarted during the final data sync.
	case !dataReady && !transfer.Final && c.Leaving == "":
		p.markLeaving(a, c, transfer)
		return ""
	case !dataReady && !transfer.Final:
		p.draft.transfers = append(p.draft.transfers, state.AdvanceTransfer{Copy: c.Key(), ID: transfer.ID, Final: true})
		return ""
	case !dataReady:
		return ""
	}

	why := "a user moved it with its data"
	if transfer.Empty {
		why = "a user moved it without its data, which is on " + transfer.From
	}
	p.draft.updatePlacement(a, c, n.buildPlacement(target, c.Version), why)
	p.draft.ops[len(p.draft.ops)-1].transfer = transfer.ID
	return ""
}

// lacksData reports whether a volume of copy n is missing on the host that should have it.
func (a *appPlan) lacksData(n int) bool {
	h, _ := a.DataLocation(n)
	return h.Checkpoint.Missing != ""
}

// singletonCouldStillBeRunning reports whether a singleton's copy could still be running, because its lease has not ended.
func (c *copyPlan) singletonCouldStillBeRunning() bool {
	return c.app.Spec.Singleton && !c.isStoppedByUser() && c.app.lease.live
}

// stopCopy stops a copy for its final data sync, unless update.min_ready or update.parallel makes it wait. If the move is
// part of a drain, it also waits until enough of the other copies are healthy.
func (p *transferPlanner) stopCopy(a *appPlan, c *copyPlan, x state.Transfer) {
	if p.draft.blockedByMinReady(c, "waits to leave "+c.Host) || x.Paced && c.mustDelayStoppingPrimary(p.view.isTransferring) {
		return
	}
	t := a.countDisruptions()
	if t.leaving >= a.parallel || x.Paced && c.ready && !a.mayStopReadyCopy(&t) {
		return
	}
	p.markLeaving(a, c, x)
}

// markLeaving marks a copy as leaving, which keeps it stopped until its transfer has ended.
func (p *transferPlanner) markLeaving(a *appPlan, c *copyPlan, x state.Transfer) {
	next := c.Placement
	next.Leaving = "a user moves it to host " + x.To
	p.draft.updatePlacement(a, c, next, "")
}

// isTransferring reports whether the data of a copy is on its way to another host.
func (v *meshView) isTransferring(c *copyPlan) bool {
	_, ok := v.state.Transfer(c.Key())
	return ok || c.app.group != nil && len(c.app.group.moves) > 0
}

// checkpointsToCommit returns the data checkpoints that hosts have reported and the state has not recorded yet. A checkpoint
// summarizes a copy's volumes as its host last saw them.
func checkpointsToCommit(s *state.State, hosts []*hostPlan) (list []state.CopyCheckpoint) {
	for _, host := range hosts {
		for _, c := range host.obs.Checkpoints {
			if h, ok := c.IsNewerThanStored(s); ok && h.IsOn(host.Host) && len(list) < maxOps {
				list = append(list, c)
			}
		}
	}
	return list
}
