package planner

import (
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// withHost completes a remedy with the host that takes its copy, and reports whether there is one. It prefers the requested
// host, then a home that still works, and then the holder of the mirror. Each of these names may be empty.
func (sc *scheduler) withHost(r topology.Remedy, a *appPlan, home state.Home, requested, holder string) (_ topology.Remedy, ok bool) {
	preferred := []string{requested}
	if h := sc.view.hostStoringData(&home); h != nil && h.obs.Disk == "" {
		preferred = append(preferred, h.Name)
	}

	switch r.Action {
	case topology.RemedyFiles:
		return r, true
	case topology.RemedyKept:
		return r, sc.chooseRecoveryHost(a, home, r.Kept.Host) != nil
	case topology.RemedyBackup:
		r.Host, ok = sc.hostFlagForBackup(a, home)
		return r, ok
	case topology.RemedyMirror:
		preferred = append(preferred, holder)
	}

	to := sc.chooseRecoveryHost(a, home, preferred...)
	if others := sc.view.hostsOfOtherCopies(a, home); to == nil && r.Action == topology.RemedyEmpty && len(others) > 0 && sc.view.state.DataHostIsGone(home) {
		to = sc.view.byName[others[0]] // a host that has a copy of the per-host app keeps it, and the mesh forgets this data
	}
	if to == nil || r.Action == topology.RemedyRejoin && !home.IsOn(to.Host) && a.risksQuorumOn(home.N, to) {
		return r, false
	}

	r.Host = to.Name
	if r.Action == topology.RemedyMirror {
		if h := sc.projectRecoveryHost(a, home, to); h != nil {
			r.Project, r.Host = a.Set, h.Name
		}
	}
	return r, true
}

// hostFlagForBackup reports whether a copy's backup can be restored. It returns a host only if the command must name one,
// because the leader's own choice is a worker. A worker would get the credentials of the backup target.
func (sc *scheduler) hostFlagForBackup(a *appPlan, home state.Home) (host string, ok bool) {
	if to := sc.chooseRecoveryHost(a, home, home.Host); to == nil || !to.Worker {
		return "", to != nil
	}
	for _, h := range sc.view.hosts {
		if !h.Worker && sc.view.takesRecovery(a, home, h) {
			return h.Name, true
		}
	}
	return "", false
}

// noRemedyHostReason returns why withHost has found no host for an action.
func (sc *scheduler) noRemedyHostReason(action topology.RemedyAction, a *appPlan, home state.Home) string {
	switch to := sc.chooseRecoveryHost(a, home); {
	case to == nil:
		return sc.noRecoveryHostReason(a, home)
	case action == topology.RemedyRejoin:
		return a.quorumRiskText(to.Name)
	}
	return "only a worker could, and it would get the credentials of the backup target"
}

// drainedRecoveryHost returns a host that refuses a recovery only because it is drained, or nil.
func (sc *scheduler) drainedRecoveryHost(a *appPlan, home state.Home) *hostPlan {
	for _, h := range sc.view.hosts {
		drain := h.Drain
		if drain == topology.DrainNone || h.Removing || h.drainsForReboot {
			continue
		}
		h.Drain = topology.DrainNone
		takes := sc.view.takesRecovery(a, home, h) && !a.risksQuorumOn(home.N, h)
		if h.Drain = drain; takes {
			return h
		}
	}
	return nil
}

// projectRecoveryHost returns a host on which "ganglion move PROJECT/ HOST --from-mirror" starts a copy and other copies of
// its project. It tries the preferred host first. It returns nil if the copy should start alone.
func (sc *scheduler) projectRecoveryHost(a *appPlan, home state.Home, preferred *hostPlan) *hostPlan {
	members := sc.view.dataToRecoverWithProject(a, home)
	if len(members) < 2 {
		return nil
	}
	for _, h := range append([]*hostPlan{preferred}, sc.view.hosts...) {
		if sc.view.takesAllRecoveries(members, h) {
			return h
		}
	}
	return nil
}

// dataToRecoverWithProject returns the data that a move of an app's project from its mirrors would recover, with one entry for
// each group. It returns nil unless all of it was on the given home, has a whole mirror, and is not being recovered yet.
func (v *meshView) dataToRecoverWithProject(a *appPlan, home state.Home) (list []state.CopyDataLocation) {
	isOutOfReach := func(h state.Home) bool { host := v.byName[h.Host]; return host == nil || !host.reporting }
	if a.Set == "" || a.Spec.Service == "" || a.Spec.HasPeers() || !isOutOfReach(home) {
		return nil
	}

	covered := map[*appGroup]bool{}
	for _, member := range v.apps {
		if _, mirrored := member.Spec.Mirror(); member.Set != a.Set || member.Spec.HasPeers() || !mirrored {
			continue
		}
		for _, h := range member.Homes {
			if !isOutOfReach(h) || covered[member.group] {
				continue
			}
			_, moves := v.state.Transfer(member.copyKey(h))
			if _, newest := v.newestMirror(member, h); h.Host != home.Host || newest.Taken == 0 || moves {
				return nil
			}
			list, covered[member.group] = append(list, state.CopyDataLocation{App: member.Spec.Name, Home: h}), member.group != nil
		}
	}
	return list
}

// takesAllRecoveries reports whether a host has room for several recovered copies and their groups at once.
func (v *meshView) takesAllRecoveries(list []state.CopyDataLocation, h *hostPlan) bool {
	trial := *h
	trial.copiesByApp, trial.ports = maps.Clone(h.copiesByApp), maps.Clone(h.ports)
	for _, data := range list {
		a := v.app(data.App)
		if !v.takesRecovery(a, data.Home, h) || !v.takesRecovery(a, data.Home, &trial) {
			return false
		}
		for _, member := range a.groupMembers() {
			numbers := []int{data.N}
			if a.group != nil {
				numbers = member.copiesToPlace()
				for _, c := range member.copies {
					numbers = append(numbers, c.N)
				}
			}
			for _, number := range numbers {
				n := member.placementRequestForRecovery(state.Home{N: number})
				trial.reserve(member, n.buildPlacement(&trial, n.version))
			}
		}
	}
	return true
}

// takesRecovery reports whether the leader accepts the recovery of a copy on a host.
func (v *meshView) takesRecovery(a *appPlan, home state.Home, to *hostPlan) bool {
	if a.Spec.PerHost && !home.IsOn(to.Host) && (!v.state.DataHostIsGone(home) || slices.Contains(v.hostsOfOtherCopies(a, home), to.Name)) {
		return false
	}
	return a.recoveryRefusal(home, to) == ""
}
