package server

import (
	"net"
	"net/http"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// getAppSets lists each app with the project, or set, that it was applied in. If the query has able=true, the response also
// says which features the mesh supports.
func (aa *appsAPI) getAppSets(r *http.Request, _ []byte) (any, error) {
	if r.URL.Query().Get("able") != "true" {
		state, err := aa.raft.LinearizableState(r.Context())
		if err != nil {
			return nil, err
		}
		return visibleAppSets(r, state), nil
	}
	state, obs, err := aa.view.observedState(r.Context())
	if err != nil {
		return nil, err
	}
	sets := visibleAppSets(r, state)
	sets.Level, sets.OwnNetworks = state.FeatureLevel(), maySupportNetNamespaces(obs)
	sets.Dev = state.MeshName() == admit.DevMesh &&
		!slices.ContainsFunc(aa.view.pool.Members(), func(m gossip.Member) bool { return !net.ParseIP(m.Addr).IsLoopback() })
	if node := aa.raft.Node(); node != nil {
		if sets.Level = node.UsableFeatureLevel(r.Context()); !node.Status().Leader {
			return nil, &consensus.NotLeaderError{}
		}
	}
	return sets, nil
}

// maySupportNetNamespaces reports whether some host may be able to give copies their own network. It is false only if hosts
// have reported, and none of them can.
func maySupportNetNamespaces(obs state.Observations) bool {
	reported := false
	for _, h := range obs.Hosts {
		if h.Reported && h.NoNetwork == "" {
			return true
		}
		reported = reported || h.Reported
	}
	return !reported
}

func (a *leaderlessAPI) getAppSets(r *http.Request, state *state.State) (any, error) {
	return visibleAppSets(r, state), nil
}

func visibleAppSets(r *http.Request, state *state.State) api.Sets {
	sets := admit.SetsIn(state)
	for _, a := range sets.Apps {
		if a.Set != "" && !rightsOf(r).Covers(a.App) && !slices.Contains(sets.Partial, a.Set) {
			sets.Partial = append(sets.Partial, a.Set)
		}
	}
	sets.Apps = filterVisible(r, sets.Apps, func(a api.SetApp) string { return a.App })
	sets.Partial = slices.DeleteFunc(sets.Partial, func(set string) bool {
		return !slices.ContainsFunc(sets.Apps, func(a api.SetApp) bool { return a.Set == set })
	})
	return sets
}

// checkProjectTakeover rejects a request that would take over declarations which belong to another project. The user can
// allow that explicitly, through req.Take.
func checkProjectTakeover(state *state.State, req api.ApplyRequest) error {
	if why := state.CheckNoOwnershipConflict(req.Set, req.Intents); why != nil && !req.Take {
		return mesh.Rejection(why)
	}
	return nil
}
