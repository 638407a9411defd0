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
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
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

// readSet returns the state and all apps of a set. A set of which the caller may see no app counts as unknown.
func readSet(ctx context.Context, tx *transaction, verb, set string) (*state.State, []state.App, error) {
	st, err := tx.read(ctx)
	if err != nil {
		return nil, nil, err
	}
	apps := slices.DeleteFunc(st.Apps(), func(a state.App) bool { return a.Set != set })
	if set == "" || !slices.ContainsFunc(apps, func(a state.App) bool { return tx.caller.Rights().Covers(a.Spec.Name) }) {
		return nil, nil, api.Errorf(api.CodeNotFound, "%s: there is no project %q (ganglion status)", verb, clip.Text(set))
	}
	return st, apps, nil
}

// setStep returns a step of an operation on a whole set.
func setStep(action api.BatchAction, target string, run func(*transaction) (*uint64, error)) step {
	return step{name: api.Operation{Action: action, Target: target}, key: setStepKey(action, target), run: run}
}

// setStepKey identifies a step by its name. A repeated request finds its steps anew, so their positions may differ.
func setStepKey(action api.BatchAction, target string) string { return string(action) + "/" + target }
