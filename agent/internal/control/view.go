package control

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/workload/removed"
)

// observedState returns the current state with the leader's observations of the hosts. A new leader first waits for the
// hosts' reports, because the hosts would otherwise look lost.
func (ctl *Control) observedState(ctx context.Context, tx *transaction) (*state.State, state.Observations, error) {
	for {
		changed := ctl.reports.News()
		st, err := tx.read(ctx)
		if err != nil {
			return nil, state.Observations{}, err
		}
		obs := tx.observe(st)
		obs.Freeze = state.Freeze{} // "ganglion freeze" pauses only automatic actions, not what users request
		if obs.Settled {
			return st, obs, nil
		}
		select {
		case <-ctx.Done():
			return nil, obs, ctx.Err()
		case <-changed:
		case <-time.After(time.Second):
		}
	}
}

// withHolds adds the freeze and the voters that do not answer to the result of observedState. A preview needs both, because
// it shows what the mesh would do by itself.
func (ctl *Control) withHolds(tx *transaction, st *state.State, obs state.Observations) state.Observations {
	obs.Freeze, obs.Voters = tx.observe(st).Freeze, ctl.leader.Voters()
	return obs
}

// scenarioOf returns the input of a preview in which hosts are lost or drained.
func (ctl *Control) scenarioOf(st *state.State, lose, drain []string) state.WhatIf {
	scenario := state.WhatIf{Lose: lose, Drain: drain, Voters: ctl.voterNames()}
	if node := ctl.raft.Node(); node != nil {
		if below := node.BelowFloor(st); below != nil && len(below.Voters) > 0 {
			scenario.Blocked = below.Error()
		}
	}
	return scenario
}

// voterNames lists the hosts that vote.
func (ctl *Control) voterNames() []string { return votersOf(ctl.raftServers()) }

func votersOf(servers []api.Peer) (names []string) {
	for _, p := range servers {
		if p.Voter {
			names = append(names, p.Name)
		}
	}
	return names
}

// raftServers lists the Raft servers, with the names of their hosts.
func (ctl *Control) raftServers() []api.Peer {
	node := ctl.raft.Node()
	if node == nil {
		return []api.Peer{}
	}
	hostOf := map[string]string{} // by Raft server id, or by host id if a broken disk has stopped the host's server
	for _, m := range ctl.pool.Members() {
		if id := m.Tags[mesh.TagRaftID]; id != "" {
			hostOf[id] = m.Name
		} else if id := m.Tags[mesh.TagHostID]; id != "" && m.Tags[mesh.TagCordon] != "" {
			hostOf[id] = m.Name
		}
	}
	hostOf[node.ServerID()] = ctl.self.Name

	out := []api.Peer{}
	for _, p := range node.Status().Peers {
		name := cmp.Or(hostOf[p.ID], hostOf[consensus.HostOf(p.ID)])
		if name == "" {
			name = p.ID // gossip has forgotten its host
		}
		out = append(out, api.Peer{Name: name, Addr: p.Addr, Voter: p.Voter, Leader: p.Leader, Healthy: p.Healthy})
	}
	return out
}

// dataOfRemovedApps lists, for each host, the data of the apps that the given changes would delete.
func (ctl *Control) dataOfRemovedApps(state *state.State, changes []intent.Change) (out []topology.AppData) {
	gone := func(d topology.AppData) bool {
		return slices.ContainsFunc(changes, func(c intent.Change) bool {
			return c.Op == intent.OpRemove && c.Kind == intent.ChangeApp && c.Name == d.App
		})
	}
	if !slices.ContainsFunc(changes, func(c intent.Change) bool { return c.Op == intent.OpRemove && c.Kind == intent.ChangeApp }) {
		return nil
	}

	now := time.Now()
	for _, h := range state.Hosts() {
		for _, d := range ctl.appDataOnHost(state, h, now) {
			if gone(d) {
				out = append(out, d)
			}
		}
	}
	return out
}

// appDataOnHost lists the data of apps on a host. It includes volumes that the host has not
// reported, because they are new or the host is off.
func (ctl *Control) appDataOnHost(st *state.State, h state.Host, now time.Time) []topology.AppData {
	out := ctl.appDataFromHostReport(h, now)
	for _, a := range st.Apps() {
		if !a.KeepsData() {
			continue
		}
		if i := slices.IndexFunc(out, func(d topology.AppData) bool { return d.App == a.Spec.Name }); i >= 0 {
			out[i].Volume = true
		} else if slices.ContainsFunc(a.Homes, func(home state.Home) bool { return home.Host == h.Name }) {
			out = append(out, topology.AppData{App: a.Spec.Name, Host: h.Name, Bytes: -1, Volume: true})
		}
	}
	return out
}

// appDataFromHostReport lists the data of apps on a host, from its last report.
func (ctl *Control) appDataFromHostReport(h state.Host, now time.Time) (out []topology.AppData) {
	r, ok := ctl.reports.Of(h.Name, now).LastKnown()
	if !ok || r.HostID != h.ID {
		return nil
	}

	for _, st := range r.Stored {
		if st.Bytes == 0 && (st.Scratch > 0 || st.File != "") {
			continue
		}
		out = append(out, topology.AppData{
			App: st.App, Host: h.Name, Bytes: st.Bytes, More: st.More,
			Kept: filepath.Join(r.Removed, st.App), Until: now.Add(removed.Keep).UTC().Truncate(time.Second),
		})
	}
	return out
}

// dataOutsideVolumes finds data that an app has written outside its volumes, and that a move or a lost host can cost. It
// looks for modified config files, a large container layer, and a large STATE_DIR in an app that has no volumes.
func (ctl *Control) dataOutsideVolumes(current *state.State, app string) (out []topology.AppData) {
	a, ok := current.App(app)
	stays := a.KeepsData() || a.Spec.PerHost
	if !ok || stays && a.Spec.Run.Image == "" && len(a.Spec.Files) == 0 {
		return nil
	}

	now, seen := time.Now(), map[string]bool{}
	for _, p := range current.PlacementsOf(app) {
		r, ok := ctl.reports.Of(p.Host, now).LastKnown()
		if !ok || seen[p.Host] {
			continue
		}
		seen[p.Host] = true
		for _, st := range r.Stored {
			if st.App == app && st.Scratch > 0 {
				out = append(out, topology.AppData{App: app, Host: p.Host, Bytes: st.Scratch, Scratch: st.ScratchDir})
			}
			if st.App == app && st.File != "" {
				out = append(out, topology.AppData{App: app, Host: p.Host, File: st.File})
			}
			if st.App == app && !stays && st.Bytes >= state.MuchData {
				out = append(out, topology.AppData{App: app, Host: p.Host, Bytes: st.Bytes, More: st.More})
			}
		}
	}
	return out
}

// dataLeftByPlan lists the data outside of volumes that a planned change puts at risk. It covers the copies that would move
// and the apps that would be updated. An app's STATE_DIR is listed only if its host is lost.
func (ctl *Control) dataLeftByPlan(state *state.State, p topology.Preview, lost []string) (out []topology.AppData) {
	moves := p.Moves
	if p.IfRemoved != nil {
		moves = slices.Concat(moves, p.IfRemoved.Moves)
	}

	seen := map[topology.AppData]bool{}
	for _, c := range p.Changes {
		if c.Kind != intent.ChangeApp || c.Op != intent.OpChange {
			continue
		}
		for _, d := range ctl.dataOutsideVolumes(state, c.Name) {
			if d.Scratch != "" || d.File != "" {
				seen[d] = true
				out = append(out, d)
			}
		}
	}

	for _, m := range moves {
		for _, d := range ctl.dataOutsideVolumes(state, m.Copy.App) {
			if d.Host == m.From && !seen[d] && (!d.MovesWithCopy() || slices.Contains(lost, d.Host)) {
				seen[d] = true
				out = append(out, d)
			}
		}
	}
	return out
}
