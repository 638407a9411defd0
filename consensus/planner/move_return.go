package planner

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// returnSlack is how long after its update.deadline a moved copy may still return. A later failure is not the move's.
const returnSlack = time.Minute

// departureFor returns the Departure of a copy's next placement. Only a copy that is ready gets one, so a copy that has
// returned does not return again.
func (v *meshView) departureFor(c *copyPlan, next state.Placement) *state.Departure {
	switch {
	case c.Leaving == "" && next.Leaving != "" && c.ready && v.isMovedOnRequest(c):
		return &state.Departure{Host: c.Host}
	case c.Leaving == "" || c.Departure == nil || c.Departure.Host != c.Host:
	case !c.host.obs.Alive || v.leavesItsDataBehind(c): // a return would put other data in the place of what the old host has
		return nil
	case next.Host != c.Host && next.Version == c.Version:
		return &state.Departure{Host: c.Host, Arrived: v.obs.Now.UnixMilli()}
	case next.Leaving != "":
		return c.Departure
	}

	if c.app.returnsTo != "" && next.Host == c.Host && next.Leaving != "" { // it stops for its return
		return c.Departure
	}
	return nil
}

// isMovedOnRequest reports whether a copy leaves for a move or a drain, with all its data.
func (v *meshView) isMovedOnRequest(c *copyPlan) bool {
	if c.app.IsJob() || c.host.drainsForReboot || c.returnsAfterReboot {
		return false
	}
	_, hasTransfer := v.transferThatMoves(c)
	g := c.app.group
	return !v.leavesItsDataBehind(c) && (hasTransfer || c.Goal != "" || c.host.Drain != topology.DrainNone || g != nil && g.requestedHost != nil)
}

// transferThatMoves returns the transfer of a copy's data, or of the data of its group.
func (v *meshView) transferThatMoves(c *copyPlan) (state.Transfer, bool) {
	transfer, ok := v.state.Transfer(c.Key())
	if g := c.app.group; !ok && g != nil && len(g.moves) > 0 {
		return g.representativeTransfer().Transfer, true
	}
	return transfer, ok
}

// leavesItsDataBehind reports whether a copy would start empty on another host, or from saved data.
func (v *meshView) leavesItsDataBehind(c *copyPlan) bool {
	if transfer, ok := v.transferThatMoves(c); ok {
		return transfer.Empty || transfer.RestoresSavedData()
	}
	return c.app.KeepsData() || c.LeavesFiles
}

// hostToReturnTo returns the host to which a copy returns if it fails now, or nil.
func (v *meshView) hostToReturnTo(c *copyPlan) *hostPlan {
	d, a := c.Departure, c.app
	if d == nil || d.Host == c.Host || c.Stopped || c.Ended != nil || a.FailedToStartOn(c.Host) || a.lacksData(c.N) {
		return nil
	}
	old, age := v.byName[d.Host], v.obs.Now.Sub(time.UnixMilli(d.Arrived))
	if old == nil || !old.reporting || old.Removing || old.MayStop || age > a.deadline+returnSlack {
		return nil
	}
	if c.reportCurrent && max(c.obs.BestReady, c.obs.ReadyFor) >= max(a.healthyFor, time.Nanosecond) || c.done {
		return nil
	}
	return old
}

// returnFailedCopies sends each copy back that has failed to start after a move or a drain.
func (p *movePlanner) returnFailedCopies(a *appPlan) {
	for _, c := range a.copies {
		old := p.view.hostToReturnTo(c)
		if old == nil || c.changed || c.Goal != "" || a.returnsTo != "" || a.frozen || p.view.isTransferring(c) {
			continue
		}
		if !c.isFailing() {
			p.draft.wakeAfter(a.deadline - c.unreadyFor())
			continue
		}

		back := &state.MoveCopy{App: c.App, N: c.N, Host: old.Name, Failed: state.Clip(a.failureReason(c))}
		p.draft.mirrors = append(p.draft.mirrors, state.Command{MoveCopy: back})
		a.markReturning(old.Name)
		c.changed = true // keep the other planners off the copy
	}
}

// markReturning records that an app, with its group, is on its way back to a host.
func (a *appPlan) markReturning(host string) {
	a.returnsTo = host
	if a.group != nil {
		for _, member := range a.group.apps {
			member.returnsTo = host
		}
	}
}

// markReturningApps sets appPlan.returnsTo.
func (v *meshView) markReturningApps() {
	for _, a := range v.apps {
		if len(a.Unfit) == 0 {
			continue
		}
		for _, c := range a.copies {
			if c.Departure == nil || c.Departure.Host == c.Host || !a.FailedToStartOn(c.Host) {
				continue
			}
			if c.Goal != "" || v.isTransferring(c) {
				a.markReturning(c.Departure.Host)
			}
		}
	}
}

// returnsToHost reports whether the request is for a copy on its way back to a host, which may be drained.
func (r *placementRequest) returnsToHost(h *hostPlan) bool {
	return r.app.returnsTo == h.Name && (r.requestedHost == h.Name || r.app.KeepsData() || r.app.group != nil)
}

// mayGetCopiesBack reports whether a copy that has left a host may still return to it.
func (v *meshView) mayGetCopiesBack(h *hostPlan) bool {
	return slices.ContainsFunc(v.apps, func(a *appPlan) bool {
		return a.returnsTo == h.Name || slices.ContainsFunc(a.copies, func(c *copyPlan) bool { return !c.ready && v.hostToReturnTo(c) == h })
	})
}

// failedMoveReason returns why a drain stops no more copies of an app, or "". Each further try would take the app down again.
func (a *appPlan) failedMoveReason() string {
	if u := a.lastFailedMove(); u != nil {
		return "its move to another host has failed (" + u.Why + "); fix that, then undrain and drain again"
	}
	return ""
}

// lastFailedMove returns the failed start of the last move of an app or its group, or nil.
func (a *appPlan) lastFailedMove() *topology.Unfit {
	apps := []*appPlan{a}
	if a.group != nil {
		apps = a.group.apps
	}
	for _, member := range apps {
		if u, failed := member.FailedMove(); failed {
			return &u
		}
	}
	return nil
}
