package server

import (
	"net"
	"net/http"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
)

// getSets lists each app with the project, or set, that it was applied in. If the query has able=true, the response also
// says which features the mesh supports.
func (s *appsAPI) getSets(r *http.Request, _ []byte) (any, error) {
	if r.URL.Query().Get("able") != "true" {
		state, err := s.raft.Settled(r.Context())
		if err != nil {
			return nil, err
		}
		return visibleSets(r, state), nil
	}
	state, obs, err := s.view.observedState(r.Context())
	if err != nil {
		return nil, err
	}
	sets := visibleSets(r, state)
	sets.Level, sets.OwnNetworks = state.Level(), mayRunOwnNetworks(obs)
	sets.Dev = state.MeshName() == api.DevMesh && !slices.ContainsFunc(s.view.pool.Members(), func(m gossip.Member) bool { return !net.ParseIP(m.Addr).IsLoopback() })
	if node := s.raft.Node(); node != nil {
		if sets.Level = node.UsableLevel(r.Context()); !node.Status().Leader {
			return nil, &consensus.NotLeaderError{}
		}
	}
	return sets, nil
}

// mayRunOwnNetworks reports whether some host may be able to give copies their own network. It is false only if hosts
// have reported, and none of them can.
func mayRunOwnNetworks(obs topology.Observations) bool {
	reported := false
	for _, h := range obs.Hosts {
		if h.Reported && h.NoNetwork == "" {
			return true
		}
		reported = reported || h.Reported
	}
	return !reported
}

func (s *leaderlessAPI) getSets(r *http.Request, state *topology.State) (any, error) {
	return visibleSets(r, state), nil
}

func visibleSets(r *http.Request, state *topology.State) api.Sets {
	sets := api.SetsIn(state)
	sets.Apps = filterVisible(r, sets.Apps, func(a api.SetApp) string { return a.App })
	return sets
}

// checkTakeFromOtherSet rejects a request that would take over declarations which belong to another project. The user can
// allow that explicitly, through req.Take.
func checkTakeFromOtherSet(state *topology.State, req api.ApplyRequest) error {
	if why := state.CheckTaking(req.Set, req.Intents); why != nil && !req.Take {
		return mesh.Rejection(why)
	}
	return nil
}
