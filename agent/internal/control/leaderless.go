package control

import (
	"bytes"
	"context"
	"net/url"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// The operations of this file answer reads while there is no leader. They use gossip, the answers of reachable hosts, and the
// state of this host's Raft server. That state may be out of date, and is empty on a host without a Raft server.

// askForStatuses asks all hosts for the status of their copies of app, or of all apps if app is empty.
func (ctl *Control) askForStatuses(ctx context.Context, state *state.State, app string) []topology.AppStatus {
	answers, _ := AskHosts[[]topology.AppStatus](ctx, ctl.pool, ctl.connections, "/v1/local/status", url.Values{"app": {app}})
	for _, m := range ctl.pool.Members() {
		if answer, ok := answers[m.Name]; ok && mesh.IsWorker(m) {
			answers[m.Name] = rights.DropCopiesNotPlacedOn(state, m.Name, answer)
		}
	}
	return leaderlessAppStatuses(state, answers, time.Now())
}

func (ctl *Control) getStaleStatus(ctx context.Context, tx *transaction, q StatusQuery) (Status, error) {
	state := ctl.router.KnownState()
	app := q.App
	if app == "" {
		return Status{Apps: tx.caller.VisibleStatus(ctl.askForStatuses(ctx, state, ""))}, nil
	}
	if err := tx.caller.CheckCovers("read the status of", app); err != nil {
		return Status{}, err
	}
	for _, st := range ctl.askForStatuses(ctx, state, app) {
		if st.App == app {
			return Status{Apps: []topology.AppStatus{st}}, nil
		}
	}
	return Status{}, api.Errorf(api.CodeNotFound, "find app %q: no host that %s reaches knows it", app, ctl.self.Name)
}

func (ctl *Control) listStaleHosts(ctx context.Context, tx *transaction, _ None) ([]api.Host, error) {
	state := ctl.router.KnownState()
	hosts := leaderlessHostList(state, ctl.pool.Members(), ctl.router.Servers())
	running := map[string]int{}
	if state.MeshID() == "" {
		for _, st := range ctl.askForStatuses(ctx, state, "") {
			for _, c := range st.Copies {
				running[c.Host]++
			}
		}
	}
	for i := range hosts {
		h := &hosts[i]
		h.Vitals, h.Copies = mesh.VitalsOf(ctl.pool, h.Name), countCopiesOn(state, h.Name)+running[h.Name]
		if h.Name == ctl.self.Name {
			h.Notes, h.Note = mesh.FormatWarnings(ctl.cfg.Notes.All())
			h.Reflexes = tx.caller.VisibleReflexTroubles(ctl.cfg.Reflexes.RulesNeedingAttention())
		}
	}
	return tx.caller.VisibleHosts(hosts), nil
}

func (ctl *Control) listStalePeers(context.Context, *transaction, None) ([]api.Peer, error) {
	peers := ctl.router.Servers()
	for i := range peers {
		peers[i].Stale = true
	}
	return peers, nil
}

func (ctl *Control) getStaleMesh(_ context.Context, tx *transaction, _ None) (api.Mesh, error) {
	state := ctl.router.KnownState()
	m := api.Mesh{ID: ctl.self.MeshID(), Name: ctl.self.MeshName(), Voters: []string{}}
	if state.MeshID() != "" {
		m = meshSettingsOf(state)
	}
	m.Voters = append(m.Voters, votersOf(ctl.router.Servers())...)
	m.Frozen, m.Stale = tx.caller.VisibleFreeze(frozenView(ctl.cfg.Freeze.FreezeState())), true
	return m, nil
}

func (ctl *Control) getStaleIntents(_ context.Context, tx *transaction, q IntentsQuery) (intent.Intents, error) {
	state := ctl.router.KnownState()
	if state.MeshID() == "" {
		return intent.Intents{}, ctl.noStateError("read declarations")
	}
	return intentsMatchingQuery(tx.caller, state, q)
}

// getStaleSnapshot returns a snapshot of this host's state, without a leader. The observations in it say only which hosts
// are alive.
func (ctl *Control) getStaleSnapshot(context.Context, *transaction, None) (api.Snapshot, error) {
	st := ctl.router.KnownState()
	if st.MeshID() == "" {
		return api.Snapshot{}, ctl.noStateError("save snapshot")
	}
	seen, members := state.Observations{Hosts: map[string]state.HostObs{}, Now: time.Now()}, mesh.ByName(ctl.pool.Members())
	for h := range st.EachHost() {
		seen.Hosts[h.Name] = state.HostObs{Alive: mesh.MemberOf(members, *h).Status == gossip.StatusAlive}
	}
	b := state.Backup{State: st.WithoutSecrets(), Seen: seen, Voters: votersOf(ctl.router.Servers()), Saved: time.Now(), By: ctl.cfg.Host.Version().Version}
	var file bytes.Buffer
	err := b.Write(&file)
	return api.Snapshot{Data: file.Bytes()}, err
}

func (ctl *Control) noStateError(operation string) error {
	return api.Errorf(api.CodeNotFound, "%s: no host that %s reaches has the state of the mesh", operation, ctl.self.Name)
}
