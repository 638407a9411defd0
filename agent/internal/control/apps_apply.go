package control

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// apply declares intents.
func (ctl *Control) apply(ctx context.Context, tx *transaction, req api.ApplyRequest) (api.ApplyResponse, error) {
	st, err := tx.read(ctx)
	if err != nil {
		return api.ApplyResponse{}, err
	}
	admitted, err := ctl.admitApply(ctx, tx, st, req)
	if err == nil { // a plan skips this check, because it pushes nothing
		err = ctl.checkPackagesOfApps(ctx, st, tx.caller, admitted.put.Intents.Apps)
	}
	if err != nil {
		return api.ApplyResponse{}, err
	}
	return ctl.commitAdmitted(ctx, tx, st, req, admitted)
}

// admitApply is admit for the declarations of a user. An apply commits its result, and a plan previews it.
func (ctl *Control) admitApply(ctx context.Context, tx *transaction, st *state.State, req api.ApplyRequest) (admittedRequest, error) {
	if err := checkNotOwnedByLiveProgram(tx.caller, st, "apply", req.Set, state.KeysOf(req.Intents)...); err != nil {
		return admittedRequest{}, err
	}
	req.Intents = state.SecretsOf(st).PinCurrentVersions(state.DisambiguateCronDays(req.Intents))
	admitted, err := ctl.admitNew(ctx, tx, st, req)
	if err == nil {
		admitted.put.Release, err = admitRelease(st, req)
	}
	admitted.put.Intents = admitted.put.WithSecretVersionsPinned(st) // to the values that the request brings
	return admitted, err
}

// redeclare commits stored apps again, with another count or other versions of secrets. st must come from the transaction.
func (ctl *Control) redeclare(ctx context.Context, tx *transaction, st *state.State, intents intent.Intents) (api.ApplyResponse, error) {
	req := api.ApplyRequest{Intents: intents}
	admitted, err := ctl.admit(ctx, tx, st, req)
	if err = cmp.Or(err, admitted.adminOnlyErr); err != nil {
		return api.ApplyResponse{}, err
	}
	admitted.redeclares = true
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
	}
	put, intents := admitted.put, admitted.put.Intents
	put.Expect, put.At = map[string]uint64{}, time.Now().Unix()

	if why := state.CheckDependencies(st, put); why != nil {
		return api.ApplyResponse{}, mesh.Rejection(why)
	}
	changes := append([]intent.Change{}, state.Changes(st, put)...)

	findings, err := admitted.lintReflexes(st)
	if err != nil {
		return api.ApplyResponse{}, err
	}
	obs, removed := tx.observe(st), ctl.dataOfRemovedApps(st, changes)
	risks := risksOf(tx.caller, st, obs, req, admitted, removed)
	if admitted.redeclares { // the secrets of the apps change only if the request names them
		risks = slices.DeleteFunc(risks, func(r api.Risk) bool { return r.Kind == api.RiskSecretRollout })
	}

	resp := api.ApplyResponse{Revision: st.Revision(), Changes: changes, Versions: map[string]string{}, Warnings: findings}
	resp.AddRisks(risks...)
	resp.Ready = planner.EstimateUpdateAvailability(st, state.AssumeSettingsApplied(admitted.withNewHostSettings, obs), state.WhatIf{Put: &put})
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
		if index, repeated := st.AcceptedAt(tx.caller.RequestID); repeated {
			resp.Release = releaseBegunAt(st, req.Set, index)
		}
		return resp, nil
	} else if res.Err == nil { // otherwise the commit reports the error, which no accepted risk would cure
		resp.Parted = planner.VolumesDetachedByApply(st, intents)
		if err := refusal("apply", risks, resp.Parted); err != nil {
			return api.ApplyResponse{}, err
		}
		if err := raiseLevelForNewPorts(ctx, tx, st, intents.Apps); err != nil {
			return api.ApplyResponse{}, err
		}
		if len(admitted.withoutWireGuard) > 0 { // the request has accepted that risk
			if err := choosePlainLink(ctx, tx); err != nil {
				return api.ApplyResponse{}, err
			}
		}
	}

	res, err := tx.commit(ctx, cmd)
	if err != nil {
		return api.ApplyResponse{}, err
	}
	resp.Revision, resp.Data, resp.Release = res.Revision, removed, releaseBegunAt(tx.latest(), req.Set, res.Revision)
	addStagedRules(tx.latest(), res.Revision, &resp)
	resp.AddRisks(newlyBrokenDependencies(st, tx.latest())...)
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
func newlyBrokenDependencies(before, after *state.State) (out []api.Risk) {
	for _, a := range after.Apps() {
		for _, line := range state.MissingDependencyWarnings(after, a.Spec) {
			if !slices.Contains(state.MissingDependencyWarnings(before, a.Spec), line) {
				out = append(out, api.NewRisks(api.RiskDangling, "", line)...)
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
	planning := *tx
	planning.caller = tx.caller.Planning(req)
	admitted, err := ctl.admitApply(ctx, &planning, st, req)
	if err = cmp.Or(err, checkHostsExist(st, slices.Concat(req.Lose, req.Drain))); err != nil {
		return topology.Preview{}, err
	}
	if admitted.waited {
		obs = tx.observe(st)
	}
	return ctl.preview(ctx, tx, st, ctl.withHolds(tx, st, obs), req, admitted)
}

// preview simulates an admitted request.
func (ctl *Control) preview(
	ctx context.Context, tx *transaction, st *state.State, obs state.Observations, req api.ApplyRequest, admitted admittedRequest,
) (topology.Preview, error) {
	caller, scenario := tx.caller, ctl.scenarioOf(st, req.Lose, req.Drain)
	if put := admitted.put; !put.Intents.Empty() || put.Prune {
		scenario.Put = &put
		if err := tx.rehearse(ctx, st, state.Command{PutIntents: &put}); err != nil {
			return topology.Preview{}, err
		}
	}

	preview := planner.Plan(st, obs, scenario)
	if preview.Err != nil {
		return topology.Preview{}, mesh.Rejection(preview.Err)
	}
	preview.Data, preview.Left = ctl.dataOfRemovedApps(st, preview.Changes), ctl.dataLeftByPlan(st, preview, req.Lose)
	preview.Hidden = admitted.hidden
	preview.Warnings = append(preview.Warnings, admitted.uncompared...)
	preview.SetRisks(risksOf(caller, st, obs, req, admitted, preview.Data))
	findings, err := admitted.lintReflexes(st)
	for _, finding := range findings {
		preview.Warnings = append(preview.Warnings, admit.WarningText(finding))
	}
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
