package control

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// apply declares intents.
func (ctl *Control) apply(ctx context.Context, tx *transaction, req api.ApplyRequest) (api.ApplyResponse, error) {
	st, err := tx.read(ctx)
	if err != nil {
		return api.ApplyResponse{}, err
	}
	if err := checkNotOwnedByLiveProgram(tx.caller, st, "apply", req.Set, state.KeysOf(req.Intents)...); err != nil {
		return api.ApplyResponse{}, err
	}
	req.Intents = state.SecretsOf(st).PinCurrentVersions(state.DisambiguateCronDays(req.Intents))
	return ctl.declare(ctx, tx, st, req)
}

// declare checks an apply request, compares it with st and commits the changes. st must come from the transaction.
func (ctl *Control) declare(ctx context.Context, tx *transaction, st *state.State, req api.ApplyRequest) (api.ApplyResponse, error) {
	admitted, err := ctl.admit(ctx, tx, st, req)
	if err != nil {
		return api.ApplyResponse{}, err
	}
	return ctl.commitAdmitted(ctx, tx, st, req, admitted)
}

// commitAdmitted commits an admitted request, unless it changes nothing. The command carries the Modified index of each app and
// reflex that was compared, so it fails if one of them changes before the commit.
func (ctl *Control) commitAdmitted(
	ctx context.Context, tx *transaction, st *state.State, req api.ApplyRequest, admitted admittedRequest,
) (api.ApplyResponse, error) {
	if len(admitted.put.Secrets) > 0 {
		if err := ctl.encryptSecrets(ctx, st, admitted.put.Secrets, req.Secrets); err != nil {
			return api.ApplyResponse{}, err
		}
		admitted.put.Intents = admitted.put.WithSecretVersionsPinned(st)
	}
	put, intents := admitted.put, admitted.put.Intents
	put.AwaitData, put.Expect, put.At = req.AwaitData, map[string]uint64{}, time.Now().Unix()

	if why := state.CheckDependencies(st, put); why != nil {
		return api.ApplyResponse{}, mesh.Rejection(why)
	}
	changes := append([]intent.Change{}, state.Changes(st, put)...)

	obs := tx.observe(st)
	resp, err := admitted.warnings(tx.caller, st, obs)
	if err != nil {
		return api.ApplyResponse{}, err
	}
	obs = state.AssumeSettingsApplied(admitted.withNewHostSettings, obs)
	resp.Revision, resp.Changes, resp.Versions = st.Revision(), changes, map[string]string{}
	resp.Unguarded = state.WarnIfAlertsOrBackupsEnd(st, changes)
	resp.Ready = planner.EstimateUpdateAvailability(st, obs, state.WhatIf{Put: &put})
	resp.WorkerWarnings = state.WorkerWarnings(st, obs, intents, changes)
	for _, app := range intents.Apps {
		resp.Versions[app.Name] = st.VersionOf(app)
	}

	for _, key := range state.KeysOf(intents) {
		put.Expect[key] = st.LastModifiedIndex(key)
	}
	put.Differs = state.ChangedFieldPaths(changes)
	cmd := state.Command{PutIntents: &put}

	// Do a dry run to see whether a commit is needed. An empty diff is not enough: applying the same spec can move an app to
	// another project, or retry a halted rollout.
	if _, res := st.Apply(st.Revision()+1, cmd); res.Err == nil && !res.Changed {
		return resp, nil
	} else if res.Err == nil {
		resp.Parted = planner.VolumesDetachedByApply(st, intents)
	}
	if parted := resp.Parted; len(parted) > 0 && !req.PartVolumes {
		return api.ApplyResponse{}, &api.Error{Code: api.CodeRejected, Parted: parted, Message: "apply: " + parted[0].String() + "; to go on anyway, see ganglion plan and say --yes"}
	}

	res, err := tx.commit(ctx, cmd)
	if err != nil {
		return api.ApplyResponse{}, err
	}
	resp.Revision, resp.Data = res.Revision, ctl.dataOfRemovedApps(st, changes)
	addStagedRules(tx.latest(), res.Revision, &resp)
	resp.Dangling = newlyBrokenDependencies(st, tx.latest())
	return resp, nil
}

// addStagedRules lists in the response the rules that this apply has begun to roll out gradually. The index is that of
// the apply's Raft entry.
func addStagedRules(state *state.State, index uint64, resp *api.ApplyResponse) {
	for _, st := range state.RuleRollouts() {
		if st.Begun == index {
			resp.Staged, resp.Stage = append(resp.Staged, st.Rule), state.RuleRolloutPolicy().String()
		}
	}
}

// newlyBrokenDependencies describes the references between apps that a change has just broken, by removing an app or a port.
func newlyBrokenDependencies(before, after *state.State) (out []string) {
	for _, a := range after.Apps() {
		for _, line := range state.MissingDependencyWarnings(after, a.Spec) {
			if !slices.Contains(state.MissingDependencyWarnings(before, a.Spec), line) {
				out = append(out, line)
			}
		}
	}
	return out
}

// plan previews an apply, or the loss or drain of hosts. It uses one consistent view of the state and the observations.
func (ctl *Control) plan(ctx context.Context, tx *transaction, req api.ApplyRequest) (topology.Preview, error) {
	st, obs, err := ctl.observedStateForLeaving(ctx, tx, slices.Concat(req.Lose, req.Drain)...)
	if err != nil {
		return topology.Preview{}, err
	}
	if err := checkNotOwnedByLiveProgram(tx.caller, st, "apply", req.Set, state.KeysOf(req.Intents)...); err != nil {
		return topology.Preview{}, err
	}
	admitted, err := ctl.admit(ctx, tx, st, req)
	if err = cmp.Or(err, checkHostsExist(st, slices.Concat(req.Lose, req.Drain))); err != nil {
		return topology.Preview{}, err
	}
	if admitted.waited {
		obs = tx.observe(st)
	}
	obs.Freeze = tx.observe(st).Freeze // a plan shows what the mesh would do by itself, and a freeze holds that back
	return ctl.preview(ctx, tx.caller, st, obs, req, admitted)
}

// preview simulates an admitted request.
func (ctl *Control) preview(
	ctx context.Context, caller rights.Caller, st *state.State, obs state.Observations, req api.ApplyRequest, admitted admittedRequest,
) (topology.Preview, error) {
	scenario := state.WhatIf{Lose: req.Lose, Drain: req.Drain, Voters: ctl.voterNames()}
	if put := admitted.put; !put.Intents.Empty() || put.Prune {
		put.Intents, scenario.Put = state.DisambiguateCronDays(put.Intents), &put
		if why := st.CheckGrowth(state.Command{PutIntents: &put}); why != nil {
			return topology.Preview{}, mesh.Rejection(why)
		}
	}

	preview := planner.Plan(st, obs, scenario)
	if preview.Err != nil {
		return topology.Preview{}, mesh.Rejection(preview.Err)
	}
	preview.Data, preview.Left = ctl.dataOfRemovedApps(st, preview.Changes), ctl.dataLeftByPlan(st, preview, req.Lose)
	preview.Hidden = admitted.hidden
	warnings, err := admitted.warnings(caller, st, obs)
	preview.Warnings = slices.Concat(preview.Warnings, admitted.uncompared, warningLines(warnings), state.WarnIfAlertsOrBackupsEnd(st, preview.Changes))
	preview.Warnings = append(preview.Warnings, ctl.trialWarnings(ctx, st, admitted.put.Intents)...)
	for _, p := range st.Programs() {
		if len(req.Lose)+len(req.Drain) > 0 && !p.Paused {
			preview.Warnings = append(preview.Warnings, "this plan leaves out what the live program "+p.Set+" would do; rehearse it with plan --live")
		}
	}
	return caller.VisiblePreview(preview), err
}

func checkHostsExist(state *state.State, hosts []string) error {
	for _, host := range hosts {
		if _, ok := state.Host(host); !ok {
			return api.Errorf(api.CodeNotFound, "plan: no host %q in mesh %s (ganglion hosts)", host, state.MeshName())
		}
	}
	return nil
}
