package planner

import (
	"fmt"
	"math"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// maxCopiesPerHost returns how many of an app's copies may share a host, so that the app keeps its quorum if that host
// fails. It returns math.MaxInt for an app without a quorum.
func (a *appPlan) maxCopiesPerHost() int {
	if !a.hasPeers || a.minReady == 0 {
		return math.MaxInt
	}
	return max(a.want-a.minReady, 1)
}

// risksQuorumOn reports whether placing copy n on a host would give that host more copies than the app's quorum can lose.
func (a *appPlan) risksQuorumOn(n int, h *hostPlan) bool {
	most := a.maxCopiesPerHost()
	if most == math.MaxInt {
		return false
	}
	others := h.copiesByApp[a.Spec.Name]
	if c := a.copyByNumber(n); c != nil && c.host == h {
		others--
	}
	for moving, to := range a.memberTargets {
		if c := a.copyByNumber(moving); to == h && moving != n && (c == nil || c.host != h) {
			others++
		}
	}
	return others >= most
}

// quorumMemberDestinations returns the hosts to which an app's copies are currently moving, by copy number. The scheduler
// counts these arrivals, so that it does not put too many members of a quorum on one host. The result is nil for an app that
// needs no quorum.
func (v *meshView) quorumMemberDestinations(a *appPlan) map[int]*hostPlan {
	if a.maxCopiesPerHost() == math.MaxInt {
		return nil
	}
	targets := map[int]*hostPlan{}
	for _, h := range a.Homes {
		if x, moves := v.state.Transfer(a.copyKey(h)); moves {
			targets[h.N] = v.byName[x.To]
		}
	}
	return targets
}

func (a *appPlan) quorumRiskText(host string) string {
	return fmt.Sprintf("host %s would have more copies of %s than it can lose, with min_ready = %d of %d", host, a.Spec.Name, a.minReady, a.want)
}

// QuorumRiskWarningForMove returns a warning if a user's move would put so many copies on one host that its loss breaks the app's
// quorum, or "".
func QuorumRiskWarningForMove(s *state.State, obs state.Observations, key topology.CopyKey, host string) string {
	view := newMeshView(s, obs)
	a, to := view.app(key.App), view.byName[host]
	if a == nil || to == nil || a.copyByNumber(key.N) != nil && a.copyByNumber(key.N).host == to || !a.risksQuorumOn(key.N, to) {
		return ""
	}
	return a.quorumRiskText(host)
}

// quorumSafeHost returns a host that could take copy n, and whose failure would then not break the app's quorum. It returns
// "" if there is none.
func (sc *scheduler) quorumSafeHost(a *appPlan, n int) string {
	if to := sc.chooseRecoveryHost(a, state.Home{N: n}); to != nil && !a.risksQuorumOn(n, to) {
		return to.Name
	}
	return ""
}

// hasQuorumWithout reports whether a clustered app has enough ready copies for its quorum, not counting the given one.
func (a *appPlan) hasQuorumWithout(n int) bool {
	ready := 0
	for _, c := range a.copies {
		ready += countIf(c.ready && c.N != n)
	}
	return spec.Quorum(a.Spec) > 0 && ready >= spec.Quorum(a.Spec)
}

func (sb *statusBuilder) quorumStatus(a *appPlan) *topology.QuorumStatus {
	if spec.Quorum(a.Spec) == 0 {
		return nil
	}
	st := &topology.QuorumStatus{MinReady: a.minReady}
	for _, c := range slices.Backward(a.sortPrimariesLast(a.copies)) { // the last match wins, which is the copy with the least important role
		if a.risksQuorumOn(c.N, c.host) {
			st.Crowded, st.CrowdedHost, st.Spare = c.Key().String(), c.Host, sb.scheduler.quorumSafeHost(a, c.N)
		}
	}
	for _, h := range a.Homes {
		if h.N < a.want && !sb.view.isDataAvailable(h) {
			st.Spare = sb.scheduler.quorumSafeHost(a, h.N)
			break
		}
	}
	return st
}

// MemberWarnings warns when an apply would scale a clustered app (peers = true) up or down. The mesh only starts and stops
// copies. The user must update the app's own member list.
func MemberWarnings(s *state.State, decls intent.Intents) (warnings []string) {
	for _, spec := range decls.Apps {
		app, _ := s.App(spec.Name)
		oldCount, newCount := app.Spec.Copies(), spec.Copies()
		switch {
		case !app.Spec.HasPeers() || !spec.HasPeers() || oldCount == 0 || newCount == 0:
		case newCount > oldCount:
			warnings = append(warnings, fmt.Sprintf("%s grows from %d to %d copies, and the mesh does not add them to its cluster; "+
				"its start script or you must (GANGLION_EMPTY=added)", spec.Name, oldCount, newCount))
		case newCount < oldCount:
			warnings = append(warnings, fmt.Sprintf("%s shrinks from %d to %d copies, and its cluster goes on counting %[2]d; "+
				"remove the highest numbers with its own commands, or it may lose its quorum", spec.Name, oldCount, newCount))
		}
	}
	return warnings
}

// canSafelyDiscardVolumes reports whether a copy can safely restart elsewhere with empty volumes. That holds for a backup
// client, which stores nothing itself and only dumps another app's database. It must not be in a group with apps that have
// data, because they would lose theirs.
func (a *appPlan) canSafelyDiscardVolumes(home state.Home) bool {
	return a.BacksUpAnotherAppsData(home) && (a.group == nil || len(a.group.homes) == 1)
}

// hasReadyPeer reports whether the app is clustered (peers = true) and has a ready copy besides the given one.
func (a *appPlan) hasReadyPeer(n int) bool {
	return a.Spec.HasPeers() && slices.ContainsFunc(a.copies, func(peer *copyPlan) bool { return peer.N != n && peer.ready })
}

// restoreAffectsOtherCopies reports whether a restore of a copy's backup would replace more than the copy's own data. For
// example, a clustered app replicates a restored dump to its other copies like any other write.
func (a *appPlan) restoreAffectsOtherCopies(home state.Home) bool {
	b, _ := a.Spec.Backup()
	return b.Dump != nil && (a.Spec.DumpPort() != "" || a.hasReadyPeer(home.N) || a.BacksUpAnotherAppsData(home))
}
