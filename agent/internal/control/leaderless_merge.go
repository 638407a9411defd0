package control

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// leaderlessAppStatuses builds the status of apps while there is no leader. It merges the last known state, which may be
// stale or empty, with what each reachable host says about its own copies. It omits the scheduler's explanations, such as
// why a copy cannot be placed, because only a leader has the data for them.
func leaderlessAppStatuses(current *state.State, answers map[string][]topology.AppStatus, now time.Time) []topology.AppStatus {
	obs := state.Observations{Hosts: map[string]state.HostObs{}, Now: now}
	for host := range answers {
		obs.Hosts[host] = state.HostObs{Alive: true, Reported: true}
	}

	apps := map[string]*topology.AppStatus{}
	for _, st := range planner.Status(current, obs) {
		st.Data, st.OneHost = nil, "" // both depend on reports to a leader
		if g := st.Group; g != nil {
			st.Group = &topology.GroupStatus{Apps: g.Apps, Host: g.Host}
		}
		for i := range st.Copies {
			c := &st.Copies[i]
			c.NoPlace, c.WaitsFor, c.Stays, c.Token = "", "", "", 0
			if c.Host == "" {
				c.Why = "waiting for a leader to place it"
			} else if c.State == topology.CopyLost {
				c.Why = "host " + c.Host + " does not answer"
			}
		}
		apps[st.App] = &st
	}

	for _, host := range slices.Sorted(maps.Keys(answers)) {
		for _, local := range answers[host] {
			if apps[local.App] == nil {
				apps[local.App] = &topology.AppStatus{App: local.App, Kind: local.Kind, Version: local.Version}
			}
			for _, c := range local.Copies {
				c.Host = host
				upsertCopyStatus(apps[local.App], c)
			}
		}
	}

	out := make([]topology.AppStatus, 0, len(apps))
	for _, name := range slices.Sorted(maps.Keys(apps)) {
		_, declared := current.App(name)
		out = append(out, summarizeLeaderlessStatus(*apps[name], declared))
	}
	return out
}

// upsertCopyStatus replaces a copy in st by the status that its host reports, or adds the copy if st lacks it.
func upsertCopyStatus(st *topology.AppStatus, c topology.CopyStatus) {
	i := slices.IndexFunc(st.Copies, func(p topology.CopyStatus) bool { return p.ID == c.ID && (p.Host == c.Host || p.Host == "") })
	if i < 0 {
		st.Copies = append(st.Copies, c)
		return
	}
	c.Role = st.Copies[i].Role
	st.Copies[i] = c
}

// summarizeLeaderlessStatus counts the ready copies of an app and sets its overall state. If the app's declaration is
// unavailable, the desired number of copies is unknown, so the app is shown as degraded.
func summarizeLeaderlessStatus(st topology.AppStatus, declared bool) topology.AppStatus {
	slices.SortStableFunc(st.Copies, func(a, b topology.CopyStatus) int {
		return cmp.Or(cmp.Compare(len(a.ID), len(b.ID)), cmp.Compare(a.ID, b.ID)) // shorter IDs first, so that copies sort by number
	})

	st.Stale, st.Ready = true, 0
	cause, done := "", 0
	for _, c := range st.Copies {
		if c.Done {
			done++
		} else if c.Ready && c.Role != topology.RoleStandby {
			st.Ready++
		} else if !c.Ready && c.Why != "" && cause == "" {
			cause = "; " + c.ID + ": " + c.Why
		}
	}

	isJob := st.Kind == intent.KindOnce || st.Kind == intent.KindSchedule
	switch {
	case !declared:
		st.Want, st.State, st.Why = len(st.Copies), topology.AppDegraded, "only the copies on reachable hosts are known"+cause
	case st.State == topology.AppStopped, st.State == topology.AppHeld, isJob && st.Want == 0:
	case st.Ready+done < st.Want:
		st.State, st.Why = topology.AppDegraded, fmt.Sprintf("%d of %d copies are ready%s", st.Ready, st.Want, cause)
	case !isJob && (st.State == topology.AppRolling || st.State == topology.AppPending):
		st.Why = "the change waits for a leader"
	default:
		st.State, st.Why = topology.AppSteady, ""
	}
	return st
}

// leaderlessHostList builds the list of hosts while there is no leader. It has the hosts in the last known state, and any other
// gossip members that the state does not show as removed.
func leaderlessHostList(state *state.State, members []gossip.Member, servers []api.Peer) []api.Host {
	lines := map[string]api.Host{}
	add := func(name string, m gossip.Member, drain topology.Drain) {
		lines[name] = api.Host{
			Name: name, Addr: m.Addr, Status: string(cmp.Or(m.Status, gossip.StatusFailed)), Drain: drain, Role: roleAgent,
			Labels: map[string]string{}, Version: m.Tags[mesh.TagVersion], Stale: true,
		}
		if h, enrolled := state.Host(name); h.Worker || !enrolled && mesh.IsWorker(m) {
			lines[name] = markedAsWorker(lines[name])
		}
	}

	for _, m := range members {
		if _, removed := state.Revoked(m.Tags[mesh.TagHostID]); !removed {
			add(m.Name, m, topology.DrainNone)
		}
	}

	byName := mesh.ByName(members)
	for h := range state.EachHost() {
		add(h.Name, mesh.MemberOf(byName, *h), h.Drain)
	}

	for _, name := range votersOf(servers) {
		if _, ok := lines[name]; !ok {
			add(name, gossip.Member{}, topology.DrainNone)
		}
		line := lines[name]
		line.Role = roleVoter
		lines[name] = line
	}
	return slices.SortedFunc(maps.Values(lines), func(a, b api.Host) int { return cmp.Compare(a.Name, b.Name) })
}
