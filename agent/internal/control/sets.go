package control

import (
	"context"
	"net"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// SetsQuery selects the optional parts of api.Sets.
type SetsQuery struct {
	Able     bool // the features that the mesh supports
	Deployed bool
	Images   bool
}

// getSets lists each app with the project, or set, that it was applied in.
func (ctl *Control) getSets(ctx context.Context, tx *transaction, q SetsQuery) (api.Sets, error) {
	st, err := tx.read(ctx)
	if err != nil {
		return api.Sets{}, err
	}
	sets := tx.caller.VisibleSets(st)
	if q.Deployed {
		if sets.Deployed, err = ctl.describeDeployed(ctx, tx, st); err != nil {
			return api.Sets{}, err
		}
	}
	if q.Images {
		images, err := ctl.listImages(ctx, tx, None{})
		if err != nil {
			return api.Sets{}, err
		}
		sets.Images = &images
	}
	if q.Able {
		err = ctl.addAbilities(ctx, tx, &sets)
	}
	return sets, err
}

// describeDeployed returns the apps and secrets that the caller may see.
func (ctl *Control) describeDeployed(ctx context.Context, tx *transaction, st *state.State) (*api.Deployed, error) {
	deployed := &api.Deployed{Apps: []api.DeployedApp{}, SecretSets: map[string]string{}}
	for _, spec := range tx.caller.VisibleIntents(st.DeclarationsInSet("")).Apps {
		app, _ := st.App(spec.Name)
		line := api.DeployedApp{Spec: spec, Stopped: app.Stopped, AwaitsData: app.AwaitsData}
		for _, h := range app.History {
			line.Worked = line.Worked || h.Outcome == topology.OutcomeDone
		}
		deployed.Apps = append(deployed.Apps, line)
	}

	secrets, err := ctl.listSecrets(ctx, tx, None{})
	for _, x := range secrets {
		deployed.SecretSets[x.Name] = x.OfSet
	}
	return deployed, err
}

// addAbilities fills in the features that the mesh supports.
func (ctl *Control) addAbilities(ctx context.Context, tx *transaction, sets *api.Sets) error {
	state, obs, err := ctl.observedState(ctx, tx)
	if err != nil {
		return err
	}
	sets.Level, sets.OwnNetworks = state.FeatureLevel(), maySupportNetNamespaces(obs)
	sets.Dev = state.MeshName() == admit.DevMesh &&
		!slices.ContainsFunc(ctl.pool.Members(), func(m gossip.Member) bool { return !net.ParseIP(m.Addr).IsLoopback() })
	if node := ctl.raft.Node(); node != nil {
		if sets.Level = node.UsableFeatureLevel(ctx); !node.Status().Leader {
			return &consensus.NotLeaderError{}
		}
	}
	return nil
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

// getStaleSets is getSets from the state that this host knows. A name may narrow the answer to what resolves that name.
func (ctl *Control) getStaleSets(_ context.Context, tx *transaction, name string) (api.Sets, error) {
	return tx.caller.VisibleSetsForName(ctl.router.KnownState(), name), nil
}

// checkProjectTakeover rejects a request that would take over declarations which belong to another project. The user can
// allow that explicitly, through req.Take.
func checkProjectTakeover(state *state.State, req api.ApplyRequest) error {
	if why := state.CheckNoOwnershipConflict(req.Set, req.Intents.Normalize(), req.Shared); why != nil && !req.Take {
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
	apps := st.AppsOfProject(set)
	coversAny := func(has topology.Rights) bool {
		return slices.ContainsFunc(apps, func(a state.App) bool { return has.Covers(a.Spec.Name) })
	}
	switch has := tx.caller.Rights(); {
	case set == "" || !coversAny(has.At(topology.CanRead)):
		return nil, nil, api.Errorf(api.CodeNotFound, "%s: there is no project %q (ganglion status)", verb, clip.Text(set))
	case !coversAny(has):
		return nil, nil, tx.caller.OutOfScope(verb + " " + set)
	}
	return st, apps, nil
}

// setStep returns a step of an operation on a whole set.
func setStep(action api.BatchAction, target string, run func(*transaction) (*uint64, error)) step {
	return step{name: api.Operation{Action: action, Target: target}, key: setStepKey(action, target), run: run}
}

// setStepKey identifies a step by its name. A repeated request finds its steps anew, so their positions may differ.
func setStepKey(action api.BatchAction, target string) string { return string(action) + "/" + target }
