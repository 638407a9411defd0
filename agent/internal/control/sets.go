package control

import (
	"context"
	"net"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// getSets lists each app with the project, or set, that it was applied in. With withAbilities, the response also
// says which features the mesh supports.
func (ctl *Control) getSets(ctx context.Context, tx *transaction, withAbilities bool) (api.Sets, error) {
	if !withAbilities {
		state, err := tx.read(ctx)
		if err != nil {
			return api.Sets{}, err
		}
		return tx.caller.VisibleSets(state), nil
	}
	state, obs, err := ctl.observedState(ctx, tx)
	if err != nil {
		return api.Sets{}, err
	}
	sets := tx.caller.VisibleSets(state)
	sets.Level, sets.OwnNetworks = state.FeatureLevel(), maySupportNetNamespaces(obs)
	sets.Dev = state.MeshName() == admit.DevMesh &&
		!slices.ContainsFunc(ctl.pool.Members(), func(m gossip.Member) bool { return !net.ParseIP(m.Addr).IsLoopback() })
	if node := ctl.raft.Node(); node != nil {
		if sets.Level = node.UsableFeatureLevel(ctx); !node.Status().Leader {
			return api.Sets{}, &consensus.NotLeaderError{}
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

func (ctl *Control) getStaleSets(_ context.Context, tx *transaction, _ None) (api.Sets, error) {
	return tx.caller.VisibleSets(ctl.router.KnownState()), nil
}

// checkProjectTakeover rejects a request that would take over declarations which belong to another project. The user can
// allow that explicitly, through req.Take.
func checkProjectTakeover(state *state.State, req api.ApplyRequest) error {
	if why := state.CheckNoOwnershipConflict(req.Set, req.Intents); why != nil && !req.Take {
		return mesh.Rejection(why)
	}
	return nil
}
