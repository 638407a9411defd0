package planner

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// DataEvacuationPlan describes what has to happen to the data on a live host before the host is removed.
type DataEvacuationPlan struct {
	Moves []state.MoveCopy    // the moves to begin now
	Waits string              // message that names a pending data move; empty if none is left
	Stay  []topology.Unplaced // copies whose data cannot move, and would be lost if the host were removed
}

// PlanDataEvacuation plans the next moves of the data on a host. A move that has failed since the drain began is listed in Stay
// and not retried, because each attempt stops its copy.
func PlanDataEvacuation(s *state.State, obs state.Observations, host string) (plan DataEvacuationPlan) {
	view := newMeshView(s, obs)
	sc, source := newScheduler(view), view.byName[host]
	moves, stay := sc.evacuate(source, true) // accept a risk to app quorums: too few hosts may be left, and an alert reports it
	for _, a := range view.apps {
		for _, c := range a.copies {
			if c.host == source && !a.KeepsData() && (c.hasMountHome() || c.carriesFiles() && (a.group == nil || len(a.group.homes) == 0)) {
				if why := sc.noOtherHostReason(a, c); why != "" {
					plan.Stay = append(plan.Stay, topology.Unplaced{Copy: c.Key(), Reason: why})
				}
			}
		}
		for _, h := range a.Homes {
			key := a.copyKey(h)
			if why := view.whyMirrorBlocksRemoval(source, a, h); why != "" {
				plan.Stay = append(plan.Stay, topology.Unplaced{Copy: key, Reason: why})
			}
			if !h.IsOn(source.Host) || h.Checkpoint.Missing != "" && a.group == nil {
				continue
			}
			move, why := sc.dataMoveForHostRemoval(a, h, moves, stay)
			switch {
			case why == "":
				plan.Waits = cmp.Or(plan.Waits, "the data of "+key.String()+" moves to another host")
				plan.Moves = append(plan.Moves, move...)
			case !a.Spec.BeginsEmpty():
				plan.Stay = append(plan.Stay, topology.Unplaced{Copy: key, Reason: why})
			}
		}
	}
	return plan
}

// dataMoveForHostRemoval returns the move that takes one copy's data off a host that is being removed, or why the data
// cannot leave. It returns neither if no move needs to begin now. The last two arguments are the result of
// scheduler.evacuate for that host.
func (sc *scheduler) dataMoveForHostRemoval(
	a *appPlan, home state.Home, plannedMoves []state.MoveCopy, unmovable []topology.Unplaced,
) (_ []state.MoveCopy, why string) {
	if a.Spec.PerHost {
		return nil, "the volumes of a per_host app do not move; save them with ganglion cp"
	}
	key := a.copyKey(home)
	if x, ok := sc.view.state.Transfer(key); ok {
		return nil, sc.view.obs.Hosts[x.To].Transfers[x.ID].Why
	}
	if i := slices.IndexFunc(unmovable, func(u topology.Unplaced) bool {
		return u.Copy == key || a.group != nil && a.group.member(u.Copy.App) != nil
	}); i >= 0 {
		return nil, unmovable[i].Reason
	}

	switch {
	case home.Stayed != "" && sc.view.byName[home.Host].Drain != topology.DrainNone:
		return nil, "its last move failed, " + home.Stayed
	case a.group != nil, a.copyByNumber(home.N) != nil && !a.IsJob():
		return slices.DeleteFunc(slices.Clone(plannedMoves), func(m state.MoveCopy) bool { return m.App != key.App || m.N != key.N }), ""
	case a.copyByNumber(home.N) != nil: // a job's data moves only after the drain has removed the job's placement
		return nil, ""
	}

	n := a.placementRequestForRecovery(home)
	n.avoidHosts = []string{home.Host}
	if to := sc.choose(n); to != nil {
		return []state.MoveCopy{{App: key.App, N: key.N, Host: to.Name, Unplaced: true}}, ""
	}
	return nil, sc.refusal(n)
}

// whyMirrorBlocksRemoval returns why a host must not be removed, if it has the newest mirror of a copy whose own data is
// unavailable. Otherwise it returns "".
func (v *meshView) whyMirrorBlocksRemoval(host *hostPlan, a *appPlan, home state.Home) string {
	if holder, _ := v.newestMirror(a, home); holder.Host != host.Name || v.isDataAvailable(home) {
		return ""
	}
	return "its data on " + home.Host + " is out of reach, and this host has its newest mirror"
}

// isDataAvailable reports whether the host that stores a copy's data is alive, and none of that data is missing.
func (v *meshView) isDataAvailable(home state.Home) bool {
	dataHost := v.hostStoringData(&home)
	return dataHost != nil && dataHost.obs.Alive && home.Checkpoint.Missing == ""
}

// advanceDataOnlyTransfer advances the data transfer of a copy that has no placement. It returns a reason if the transfer
// must be aborted.
func (p *recoveryPlanner) advanceDataOnlyTransfer(a *appPlan, home state.Home, transfer state.Transfer) (abortReason string) {
	to, from := p.view.byName[transfer.To], p.view.hostStoringData(&home)
	progress := to.obs.Transfers[transfer.ID]
	switch {
	case a.isHostLost(to):
		return "host " + transfer.To + " is lost"
	case !to.reporting:
	case to.Drain != topology.DrainNone:
		return "host " + transfer.To + " is being emptied"
	case transfer.Final && progress.Done:
		p.draft.transfers = append(p.draft.transfers, state.AdvanceTransfer{Copy: a.copyKey(home), ID: transfer.ID, Arrived: true})
	case from == nil || a.isHostLost(from):
		return "host " + transfer.From + " is lost"
	case progress.Why != "":
		return progress.Why
	case !transfer.Final && from.reporting && !slices.Contains(p.view.orphans[a.copyKey(home)], from):
		p.draft.transfers = append(p.draft.transfers, state.AdvanceTransfer{Copy: a.copyKey(home), ID: transfer.ID, Final: true})
	}
	return ""
}
