package planner

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// DataRemoval describes what has to happen to the data on a live host before the host is removed.
type DataRemoval struct {
	Moves []topology.MoveCopy // the moves to begin now
	Waits string              // message that names a pending data move; empty if none is left
	Stay  []topology.Unplaced // copies whose data cannot move, and would be lost if the host were removed
}

// Removal plans the next moves of the data on a host. A move that has failed since the drain began is listed in Stay
// and not retried, because each attempt stops its copy.
func Removal(s *topology.State, obs topology.Observations, host string) (r DataRemoval) {
	view := newMeshView(s, obs)
	sc, own := &scheduler{view, newFailureGate(view)}, view.byName[host]
	moves, stay := sc.evacuate(own, true) // accept a risk to app quorums: too few hosts may be left, and an alert reports it
	for _, a := range view.apps {
		for _, h := range a.Homes {
			key := a.copyKey(h)
			if why := view.whyMirrorBlocksRemoval(own, a, h); why != "" {
				r.Stay = append(r.Stay, topology.Unplaced{Copy: key, Reason: why})
			}
			if !h.IsOn(own.Host) || a.Spec.PerHost || h.Checkpoint.Missing != "" && a.group == nil {
				continue
			}
			move, why := sc.dataMoveForHostRemoval(a, h, moves, stay)
			switch {
			case why == "":
				r.Waits = cmp.Or(r.Waits, "the data of "+key.String()+" moves to another host")
				r.Moves = append(r.Moves, move...)
			case !a.Spec.BeginsEmpty():
				r.Stay = append(r.Stay, topology.Unplaced{Copy: key, Reason: why})
			}
		}
	}
	return r
}

// dataMoveForHostRemoval returns the move that takes one copy's data off a host that is being removed, or why the data
// cannot leave. It returns neither if no move needs to begin now. The last two arguments are the result of
// scheduler.evacuate for that host.
func (sc *scheduler) dataMoveForHostRemoval(a *appPlan, h topology.Home, moves []topology.MoveCopy, stay []topology.Unplaced) (_ []topology.MoveCopy, why string) {
	key := a.copyKey(h)
	if x, ok := sc.view.state.Transfer(key); ok {
		return nil, sc.view.obs.Hosts[x.To].Transfers[x.ID].Why
	}
	if i := slices.IndexFunc(stay, func(u topology.Unplaced) bool {
		return u.Copy == key || a.group != nil && a.group.member(u.Copy.App) != nil
	}); i >= 0 {
		return nil, stay[i].Reason
	}

	switch {
	case h.Stayed != "" && sc.view.byName[h.Host].Drain != topology.DrainNone:
		return nil, "its last move failed, " + h.Stayed
	case a.group != nil, a.copyByNumber(h.N) != nil && !a.IsJob():
		return slices.DeleteFunc(slices.Clone(moves), func(m topology.MoveCopy) bool { return m.App != key.App || m.N != key.N }), ""
	case a.copyByNumber(h.N) != nil: // a job's data moves only after the drain has removed the job's placement
		return nil, ""
	case slices.ContainsFunc(sc.view.hosts, func(x *hostPlan) bool {
		_, votes := sc.view.obs.Voters[x.Name]
		return votes && !x.supportsFeatureLevel(topology.LineageLevel)
	}):
		return nil, "it runs nowhere, and its data can move only when all voters are upgraded"
	}

	n := a.placementNeedForRecovery(h)
	n.avoidHosts = []string{h.Host}
	if to := sc.choose(n); to != nil {
		return []topology.MoveCopy{{App: key.App, N: key.N, Host: to.Name, Unplaced: true}}, ""
	}
	return nil, sc.refusal(n)
}

// whyMirrorBlocksRemoval returns why a host must not be removed, if it has the newest mirror of a copy whose own data is
// unavailable. Otherwise it returns "".
func (v *meshView) whyMirrorBlocksRemoval(host *hostPlan, a *appPlan, h topology.Home) string {
	if holder, _ := v.newestMirror(a, h); holder.Host != host.Name || v.isDataAvailable(h) {
		return ""
	}
	return "its data on " + h.Host + " is out of reach, and this host has its newest mirror"
}

// isDataAvailable reports whether the host that stores a copy's data is alive, and none of that data is missing.
func (v *meshView) isDataAvailable(h topology.Home) bool {
	home := v.homeHost(&h)
	return home != nil && home.obs.Alive && h.Checkpoint.Missing == ""
}

// advanceUnplacedTransfer advances the data transfer of a copy that has no placement. It returns a reason if the transfer
// must be aborted.
func (p *recoveryPlanner) advanceUnplacedTransfer(a *appPlan, h topology.Home, x topology.Transfer) (ended string) {
	to, from := p.view.byName[x.To], p.view.homeHost(&h)
	got := to.obs.Transfers[x.ID]
	switch {
	case a.isHostLost(to):
		return "host " + x.To + " is lost"
	case !to.reporting:
	case to.Drain != topology.DrainNone:
		return "host " + x.To + " is being emptied"
	case x.Final && got.Done:
		p.draft.transfers = append(p.draft.transfers, topology.SetTransfer{Copy: a.copyKey(h), ID: x.ID, Arrived: true})
	case from == nil || a.isHostLost(from):
		return "host " + x.From + " is lost"
	case got.Why != "":
		return got.Why
	case !x.Final && from.reporting && !slices.Contains(p.view.orphans[a.copyKey(h)], from):
		p.draft.transfers = append(p.draft.transfers, topology.SetTransfer{Copy: a.copyKey(h), ID: x.ID, Final: true})
	}
	return ""
}
