package server

import (
	"bytes"
	"context"
	"net/http"
	"net/url"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/mesh/freeze"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// leaderlessAPI answers reads that allow stale data (?stale=) while there is no leader. It uses the state of this host's
// Raft server, gossip, and the answers of reachable hosts.
type leaderlessAPI struct {
	self        *mesh.Self
	pool        *gossip.Pool
	connections *mesh.HostConnections
	router      *mesh.Router
	host        Host
	warnings    *mesh.HostWarnings
	reflexes    Reflexes
	assignments mesh.Assignments
	freeze      *freeze.Manager
	dispatcher  *dispatcher
}

// staleHandler answers a read from a state that may be out of date. The state is empty on a host without a Raft server.
type staleHandler func(r *http.Request, state *state.State) (any, error)

// atLeaderOrStale returns a handler that serves a read at the leader. If there is no leader and the caller allows stale
// data, the given staleHandler answers instead.
func (a *leaderlessAPI) atLeaderOrStale(atLeader handler, stale staleHandler) http.HandlerFunc {
	strict := a.dispatcher.atLeader(atLeader)
	return func(w http.ResponseWriter, r *http.Request) {
		switch mode := r.URL.Query().Get("stale"); {
		case mode == api.StaleNow:
			a.answerStale(w, r, stale)
		case mode != api.StaleAllowed:
			strict(w, r)
		// An election may be in progress, so do not answer with stale data yet. The host that forwarded this request will
		// retry until there is a leader.
		case forwardingHops(r) > 0 && !a.router.QuorumGone():
			strict(w, r)
		case !a.tryAnswerAtLeader(w, r, atLeader):
			a.answerStale(w, r, stale)
		}
	}
}

// tryAnswerAtLeader waits for a leader, has it answer r, and reports whether that worked. It gives up when the quorum is lost
// or after mesh.LeaderTimeout.
func (a *leaderlessAPI) tryAnswerAtLeader(w http.ResponseWriter, r *http.Request, h handler) bool {
	ctx, cancel := context.WithTimeout(r.Context(), mesh.LeaderTimeout)
	defer cancel()
	for !a.router.QuorumGone() {
		if done, _ := a.dispatcher.tryLeader(w, r, nil, forwardingHops(r), h); done {
			return true
		}
		if !a.dispatcher.awaitLeader(ctx) {
			break
		}
	}
	return false
}

// answerStale answers a read from the last known state, without a leader. If this host has no Raft state, it first tries to
// forward the request to a host that does.
func (a *leaderlessAPI) answerStale(w http.ResponseWriter, r *http.Request, h staleHandler) {
	state := a.router.KnownState()
	if state.MeshID() == "" && forwardingHops(r) == 0 && a.relayToRaftServer(w, r) {
		return
	}

	mark := api.Leaderless{Quorum: a.router.Quorum(), Host: a.self.Name, Revision: state.Revision()}
	mark.Behind = mark.Revision > 0 && a.assignments.Current().Index > mark.Revision
	if !mark.Gone() {
		mark.Why = a.host.NoLeader().Error()
	}

	v, err := h(r, state)
	if api.CodeOf(err) == api.CodeNotFound { // only a leader can say that something does not exist
		err = api.Errorf(api.CodeNoLeader, "%v; %s", err, mark.Trouble())
	}
	wire.MarkLeaderless(mark, w.Header())
	a.dispatcher.respond(w, r, v, err)
}

// relayToRaftServer forwards r to the hosts with a Raft server, passes on the first answer, and reports whether there was one.
func (a *leaderlessAPI) relayToRaftServer(w http.ResponseWriter, r *http.Request) bool {
	staleReq := r.Clone(r.Context())
	staleReq.URL.RawQuery = queryWith(r.URL.Query(), "stale", api.StaleNow).Encode()
	ctx, cancel := context.WithTimeout(r.Context(), 2*askHostsTimeout)
	defer cancel()
	for _, m := range a.pool.Tagged(mesh.TagRaftID) {
		if m.Name == a.self.Name {
			continue
		}
		if resp, _ := a.dispatcher.forwardTo(ctx, staleReq, nil, m.Tags[mesh.TagMesh], 1); resp != nil {
			copyResponse(w, resp)
			return true
		}
	}
	return false
}

// statuses asks all hosts for the status of their copies of app, or of all apps if app is empty.
func (a *leaderlessAPI) statuses(ctx context.Context, state *state.State, app string) []topology.AppStatus {
	answers, _ := askHosts[[]topology.AppStatus](ctx, a.pool, a.connections, "/v1/local/status", url.Values{"app": {app}})
	for _, m := range a.pool.Members() {
		if answer, ok := answers[m.Name]; ok && mesh.IsWorker(m) {
			answers[m.Name] = dropCopiesNotPlacedOn(state, m.Name, answer)
		}
	}
	return leaderlessAppStatuses(state, answers, time.Now())
}

func (a *leaderlessAPI) getStatus(r *http.Request, state *state.State) (any, error) {
	app := r.URL.Query().Get("app")
	if app == "" {
		return visibleStatus(r, a.statuses(r.Context(), state, "")), nil
	}
	if err := checkCoveredByRights(r, "read the status of", app); err != nil {
		return nil, err
	}
	for _, st := range a.statuses(r.Context(), state, app) {
		if st.App == app {
			return st, nil
		}
	}
	return nil, api.Errorf(api.CodeNotFound, "find app %q: no host that %s reaches knows it", app, a.self.Name)
}

func (a *leaderlessAPI) getHosts(r *http.Request, state *state.State) (any, error) {
	hosts := leaderlessHostList(state, a.pool.Members(), a.router.Servers())
	running := map[string]int{}
	if state.MeshID() == "" {
		for _, st := range a.statuses(r.Context(), state, "") {
			for _, c := range st.Copies {
				running[c.Host]++
			}
		}
	}
	for i := range hosts {
		h := &hosts[i]
		h.Vitals, h.Copies = mesh.VitalsOf(a.pool, h.Name), countCopiesOn(state, h.Name)+running[h.Name]
		if h.Name == a.self.Name {
			h.Notes, h.Note = mesh.FormatWarnings(a.warnings.All())
			h.Reflexes = filterRuleTroublesByAccess(r, a.reflexes.RulesNeedingAttention())
		}
	}
	return visibleHosts(r, hosts), nil
}

func (a *leaderlessAPI) getPeers(*http.Request, *state.State) (any, error) {
	peers := a.router.Servers()
	for i := range peers {
		peers[i].Stale = true
	}
	return peers, nil
}

func (a *leaderlessAPI) getMesh(r *http.Request, state *state.State) (any, error) {
	m := api.Mesh{ID: a.self.MeshID(), Name: a.self.MeshName(), Voters: []string{}}
	if state.MeshID() != "" {
		m = meshSettingsOf(state)
	}
	m.Voters = append(m.Voters, votersOf(a.router.Servers())...)
	m.Frozen, m.Stale = visibleFreeze(r, frozenView(a.freeze.FreezeState())), true
	return m, nil
}

func (a *leaderlessAPI) getIntents(r *http.Request, state *state.State) (any, error) {
	if state.MeshID() == "" {
		return nil, a.noStateError("read declarations")
	}
	return intentsMatchingQuery(r, state)
}

// getSnapshot returns a snapshot of this host's state, without a leader. The observations in it say only which hosts
// are alive.
func (a *leaderlessAPI) getSnapshot(_ *http.Request, st *state.State) (any, error) {
	if st.MeshID() == "" {
		return nil, a.noStateError("save snapshot")
	}
	seen, members := state.Observations{Hosts: map[string]state.HostObs{}, Now: time.Now()}, mesh.ByName(a.pool.Members())
	for h := range st.EachHost() {
		seen.Hosts[h.Name] = state.HostObs{Alive: mesh.MemberOf(members, *h).Status == gossip.StatusAlive}
	}
	b := state.Backup{State: st.WithoutSecrets(), Seen: seen, Voters: votersOf(a.router.Servers()), Saved: time.Now(), By: a.host.Version().Version}
	var file bytes.Buffer
	err := b.Write(&file)
	return api.Snapshot{Data: file.Bytes()}, err
}

func (a *leaderlessAPI) noStateError(operation string) error {
	return api.Errorf(api.CodeNotFound, "%s: no host that %s reaches has the state of the mesh", operation, a.self.Name)
}
