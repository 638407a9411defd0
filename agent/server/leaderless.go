package server

import (
	"bytes"
	"context"
	"net/http"
	"net/url"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/freeze"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
)

// leaderlessAPI answers reads with ?stale= while there is no leader: from the state of this
// host's Raft server, from gossip, and from the hosts that answer.
type leaderlessAPI struct {
	self        *mesh.Self
	pool        *gossip.Pool
	links       *mesh.Links
	router      *mesh.Router
	host        Host
	notes       *mesh.Notes
	reflexes    Reflexes
	assignments mesh.Assignments
	freeze      *freeze.Keeper
	to          *dispatcher
}

// staleHandler answers a read from a state that may be behind. That of a host without one is empty.
type staleHandler func(r *http.Request, state *topology.State) (any, error)

// or serves a read at the leader. If the caller allows it, stale answers when there is none.
func (s *leaderlessAPI) or(atLeader handler, stale staleHandler) http.HandlerFunc {
	strict := s.to.atLeader(atLeader)
	return func(w http.ResponseWriter, r *http.Request) {
		switch mode := r.URL.Query().Get("stale"); {
		case mode == api.StaleNow:
			s.answer(w, r, stale)
		case mode != api.StaleAllowed:
			strict(w, r)
		case hopsOf(r) > 0 && !s.router.QuorumGone(): // the forwarder waits for the election
			strict(w, r)
		case !s.tryElected(w, r, atLeader):
			s.answer(w, r, stale)
		}
	}
}

// tryElected answers r if a leader is found before the quorum is gone or the wait for it ends.
func (s *leaderlessAPI) tryElected(w http.ResponseWriter, r *http.Request, h handler) bool {
	ctx, cancel := context.WithTimeout(r.Context(), mesh.LeaderTimeout)
	defer cancel()
	for !s.router.QuorumGone() {
		if done, _ := s.to.tryLeader(w, r, nil, hopsOf(r), h); done {
			return true
		}
		if !s.to.awaitLeader(ctx) {
			break
		}
	}
	return false
}

// answer answers r without a leader. A host without a state first asks the Raft servers.
func (s *leaderlessAPI) answer(w http.ResponseWriter, r *http.Request, h staleHandler) {
	state := s.router.KnownState()
	if state.MeshID() == "" && hopsOf(r) == 0 && s.relay(w, r) {
		return
	}
	mark := api.Leaderless{Quorum: s.router.Quorum(), Host: s.self.Name, Revision: state.Revision()}
	mark.Behind = mark.Revision > 0 && s.assignments.Current().Index > mark.Revision
	if !mark.Gone() {
		mark.Why = s.host.NoLeader().Error()
	}
	v, err := h(r, state)
	if api.CodeOf(err) == api.CodeNotFound { // only a leader can say that something does not exist
		err = api.Errorf(api.CodeNoLeader, "%v; %s", err, mark.Trouble())
	}
	mark.Mark(w.Header())
	s.to.respond(w, r, v, err)
}

// relay passes on the answer of the first Raft server that gives one.
func (s *leaderlessAPI) relay(w http.ResponseWriter, r *http.Request) bool {
	now := r.Clone(r.Context())
	now.URL.RawQuery = cloneQuery(r.URL.Query(), "stale", api.StaleNow).Encode()
	ctx, cancel := context.WithTimeout(r.Context(), 2*askTime)
	defer cancel()
	for _, m := range s.pool.Tagged(mesh.TagRaftID) {
		if m.Name == s.self.Name {
			continue
		}
		if resp, _ := s.to.ask(ctx, now, nil, m.Tags[mesh.TagMesh], 1); resp != nil {
			passBack(w, resp)
			return true
		}
	}
	return false
}

// statuses asks all hosts for their copies of an app, or of all apps for "".
func (s *leaderlessAPI) statuses(ctx context.Context, state *topology.State, app string) []topology.AppStatus {
	answers, _ := askHosts[[]topology.AppStatus](ctx, s.pool, s.links, "/v1/local/status", url.Values{"app": {app}})
	for _, m := range s.pool.Members() {
		if answer, ok := answers[m.Name]; ok && mesh.IsWorker(m) {
			answers[m.Name] = keepPlaced(state, m.Name, answer)
		}
	}
	return staleStatuses(state, answers, time.Now())
}

func (s *leaderlessAPI) getStatus(r *http.Request, state *topology.State) (any, error) {
	app := r.URL.Query().Get("app")
	if app == "" {
		return visibleStatus(r, s.statuses(r.Context(), state, "")), nil
	}
	if err := checkCovered(r, "read the status of", app); err != nil {
		return nil, err
	}
	for _, st := range s.statuses(r.Context(), state, app) {
		if st.App == app {
			return st, nil
		}
	}
	return nil, api.Errorf(api.CodeNotFound, "find app %q: no host that %s reaches knows it", app, s.self.Name)
}

func (s *leaderlessAPI) getHosts(r *http.Request, state *topology.State) (any, error) {
	hosts := staleHosts(state, s.pool.Members(), s.router.Servers())
	running := map[string]int{}
	if state.MeshID() == "" {
		for _, st := range s.statuses(r.Context(), state, "") {
			for _, c := range st.Copies {
				running[c.Host]++
			}
		}
	}
	for i := range hosts {
		h := &hosts[i]
		h.Vitals, h.Copies = mesh.VitalsOf(s.pool, h.Name), copiesOn(state, h.Name)+running[h.Name]
		if h.Name == s.self.Name {
			h.Notes, h.Note = mesh.ShowNotes(s.notes.All())
			h.Reflexes = visibleReflexTroubles(r, s.reflexes.Troubles())
		}
	}
	return ownHost(r, hosts), nil
}

func (s *leaderlessAPI) getPeers(*http.Request, *topology.State) (any, error) {
	peers := s.router.Servers()
	for i := range peers {
		peers[i].Stale = true
	}
	return peers, nil
}

func (s *leaderlessAPI) getMesh(r *http.Request, state *topology.State) (any, error) {
	m := api.Mesh{ID: s.self.MeshID(), Name: s.self.MeshName(), Voters: []string{}}
	if state.MeshID() != "" {
		m = meshIn(state)
	}
	m.Voters = append(m.Voters, votersOf(s.router.Servers())...)
	m.Frozen, m.Stale = visibleFrozen(r, frozenView(s.freeze.View())), true
	return m, nil
}

func (s *leaderlessAPI) getIntents(r *http.Request, state *topology.State) (any, error) {
	if state.MeshID() == "" {
		return nil, s.noState("read declarations")
	}
	return intentsIn(r, state)
}

// getSnapshot returns this host's state. Its observations say only which hosts are alive.
func (s *leaderlessAPI) getSnapshot(_ *http.Request, state *topology.State) (any, error) {
	if state.MeshID() == "" {
		return nil, s.noState("save snapshot")
	}
	seen, members := topology.Observations{Hosts: map[string]topology.HostObs{}, Now: time.Now()}, mesh.ByName(s.pool.Members())
	for h := range state.EachHost() {
		seen.Hosts[h.Name] = topology.HostObs{Alive: mesh.MemberOf(members, *h).Status == gossip.StatusAlive}
	}
	b := topology.Backup{State: state.WithoutSecrets(), Seen: seen, Voters: votersOf(s.router.Servers()), Saved: time.Now(), By: s.host.Version().Version}
	var file bytes.Buffer
	err := b.Write(&file)
	return api.Snapshot{Data: file.Bytes()}, err
}

func (s *leaderlessAPI) noState(what string) error {
	return api.Errorf(api.CodeNotFound, "%s: no host that %s reaches has the state of the mesh", what, s.self.Name)
}
