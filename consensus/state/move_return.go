package state

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Departure records the host on which a copy was ready before a move or a drain stopped it. The copy returns there if its
// start on the new host fails.
type Departure struct {
	Host string `json:"host"`
	// Arrived is when the copy got its new host, in Unix milliseconds. It is 0 until then.
	Arrived int64 `json:"arrived,omitempty"`
}

// FailedMove returns the last host on which a copy failed to start when a move or a drain brought it there.
func (a App) FailedMove() (topology.Unfit, bool) {
	if len(a.Unfit) == 0 {
		return topology.Unfit{}, false
	}
	for _, u := range slices.Backward(a.HostsToAvoid()) {
		if u.Why != "" {
			return u, true
		}
	}
	return topology.Unfit{}, false
}

// FailedToStartOn reports whether a copy failed to start when a move or a drain brought it to a host.
func (a App) FailedToStartOn(host string) bool {
	return len(a.Unfit) > 0 && slices.ContainsFunc(a.HostsToAvoid(), func(u topology.Unfit) bool { return u.Host == host && u.Why != "" })
}

// markUnfit records a host on which a copy has failed.
func (t *txn) markUnfit(u UnfitHost) {
	e, ok := t.state.apps.Get([]byte(u.App))
	if !ok {
		return
	}
	next := e.App
	next.Unfit = append(next.HostsToAvoid(), topology.Unfit{Host: u.Host, Version: next.Version, Index: t.index, Why: Clip(u.Why)})
	next.Unfit = next.Unfit[max(0, len(next.Unfit)-MaxTried):]
	t.setApp(next)
	if u.Why != "" {
		t.endMovesTo(u.App, u.Host)
	}
}

// endMovesTo drops the requests to move the copies of an app and of its group to a host. They would otherwise count again once
// the failure is forgotten.
func (t *txn) endMovesTo(app, host string) {
	members := []string{app}
	if g := t.state.groups[app]; g != nil {
		members = g.Apps
	}
	var moving []Placement
	for _, member := range members {
		for p := range t.state.EachPlacementOf(member) {
			if p.Goal == host {
				moving = append(moving, *p)
			}
		}
	}
	for _, p := range moving {
		p.Goal, p.LeavesFiles = "", false
		t.storeWithoutNotifyingHost(p)
	}
}

// forgetFailedMoves lets a new move or drain try the hosts again on which earlier ones have failed.
func (t *txn) forgetFailedMoves(app string) {
	e, ok := t.state.apps.Get([]byte(app))
	hasCause := func(u topology.Unfit) bool { return u.Why != "" }
	if ok && slices.ContainsFunc(e.Unfit, hasCause) {
		next := e.App
		next.Unfit = slices.DeleteFunc(slices.Clone(next.Unfit), hasCause)
		t.setApp(next)
	}
}

// recordMoveOutcome records the failed start that sends a copy back. Any other move begins without earlier failures.
func (ed *transferEditor) recordMoveOutcome(c MoveCopy) *topology.Rejected {
	key := topology.CopyKey{App: c.App, N: c.N}
	switch {
	case c.Failed != "":
		p, placed := ed.state.Placement(key)
		if !placed || p.Departure == nil || p.Departure.Host != c.Host || p.Host == c.Host {
			return reject(topology.RejectConflict, "move copy %s back: it has not come from host %s; decide again", key, Clip(c.Host))
		}
		ed.tx.markUnfit(UnfitHost{App: c.App, Host: p.Host, Why: c.Failed})
	case c.With != 0:
	case ed.state.groups[c.App] != nil:
		for _, member := range ed.state.groups[c.App].Apps {
			ed.tx.forgetFailedMoves(member)
		}
	default:
		ed.tx.forgetFailedMoves(c.App)
	}
	return nil
}
