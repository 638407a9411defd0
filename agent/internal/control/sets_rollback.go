package control

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/lending"
)

// rollbackSet undoes the last apply that changed the version of an app of a set, with the values of secrets that came with
// it. If one app or secret cannot go back, none does.
func (ctl *Control) rollbackSet(ctx context.Context, tx *transaction, req Named[api.SetRollbackRequest]) (resp api.SetRollbackResponse, _ error) {
	set := req.Name
	st, apps, err := readSet(ctx, tx, "rollback", set)
	if err != nil {
		return resp, err
	}
	if req.Body.To != "" {
		return resp, api.Errorf(api.CodeInvalid, `rollback %s: "to" is a version of one app; roll back that app`, set)
	}
	last := findLastApply(st, apps)
	if err := tx.caller.CheckCoversApply(set, last.apps); err != nil {
		return resp, err
	}
	if err := last.checkReversible(set); err != nil {
		return resp, err
	}

	// An automatic rollback does not revert secrets, so the apps that it has taken back count too.
	resp.Secrets = earlierSecretVersions(st, set, slices.Concat(last.updated, last.rolledBack))
	resp.Kept, resp.Pruned, resp.Apps = last.kept, last.pruned, []api.AppRollback{}
	for _, app := range slices.Concat(state.DependencyWaves(specsOf(last.updated))...) {
		resp.Apps = append(resp.Apps, api.AppRollback{App: app})
	}

	// The secrets go first, because an app goes back only to a value that is current or in use.
	var steps []step
	for _, name := range slices.Sorted(maps.Keys(resp.Secrets)) {
		body := api.SecretRollbackRequest{To: resp.Secrets[name]}
		steps = append(steps, setStep(api.BatchRollbackSecret, name, func(tx *transaction) (*uint64, error) {
			answer, err := callInBatch(ctx, ctl, tx, string(api.BatchRollbackSecret), RollbackSecret, Named[api.SecretRollbackRequest]{name, body}, nil)
			return &answer.Revision, err
		}))
	}
	// An app that is refused for risks does not end the steps, so that one refusal names the risks of all apps.
	var refused api.Error
	for i := range resp.Apps {
		app := &resp.Apps[i]
		steps = append(steps, setStep(api.BatchRollback, app.App, func(tx *transaction) (*uint64, error) {
			answer, err := callInBatch(ctx, ctl, tx, string(api.BatchRollback), Rollback, Named[api.RollbackRequest]{app.App, req.Body.RollbackRequest}, nil)
			if e, ok := errors.AsType[*api.Error](err); ok && len(e.Risks) > 0 {
				refused.Risks, refused.Parted, err = append(refused.Risks, e.Risks...), append(refused.Parted, e.Parted...), nil
			}
			if err == nil && i == len(resp.Apps)-1 {
				err = refusal("rollback "+set, refused.Risks, refused.Parted)
			}
			app.RollbackResponse = *answer
			return &app.Revision, err
		}))
	}
	if err := runSteps(ctx, tx, st, set, steps, req.Body.DryRun); err != nil {
		return api.SetRollbackResponse{}, err
	}
	resp.Apps = append(resp.Apps, rollbacksOfEarlierAttempt(st, tx.caller.RequestID, last.rolledBack)...)
	return resp, nil
}

// rollbacksOfEarlierAttempt describes the rollbacks that a repeated request has committed before its answer was lost.
func rollbacksOfEarlierAttempt(st *state.State, requestID string, rolledBack []state.App) (list []api.AppRollback) {
	for _, app := range rolledBack {
		name, entry := app.Spec.Name, app.History[len(app.History)-1]
		if entry.Back && (st.HasAccepted(requestID) || st.HasAccepted(stepRequestID(requestID, setStepKey(api.BatchRollback, name)))) {
			done := api.ApplyResponse{Revision: entry.Index, Changes: []intent.Change{}, Versions: map[string]string{name: app.Version}}
			list = append(list, api.AppRollback{App: name, RollbackResponse: api.RollbackResponse{ApplyResponse: done, From: app.Version}})
		}
	}
	return list
}

func specsOf(apps []state.App) (specs []intent.App) {
	for _, app := range apps {
		specs = append(specs, app.Spec)
	}
	return specs
}

// lastApply describes the last apply that changed a version in a set. It groups the apps of that apply by how a rollback must
// treat them.
type lastApply struct {
	apps       []state.App
	isFirst    bool        // no app has a version from an earlier apply
	updated    []state.App // apps that can go back
	rolledBack []state.App // apps that have gone back already
	kept       []api.KeptVersion
	added      []string // Compose services that have no earlier version to return to
	retired    []string // removed services that remain as stubs, because other apps mount their volumes
	pruned     []string // services removed by that apply or a later one, and not declared again
}

func findLastApply(st *state.State, apps []state.App) (last lastApply) {
	oldest, newest := uint64(math.MaxUint64), uint64(0)
	for _, app := range apps {
		if entry, ok := lastAppliedEntry(app); ok {
			oldest, newest = min(oldest, app.History[0].Index), max(newest, entry.Index)
		}
	}
	last.isFirst = oldest == newest

	for _, app := range apps {
		if entry, ok := lastAppliedEntry(app); ok && entry.Index == newest {
			last.add(app, entry.Version, versionBefore(st, app, entry.Version))
			last.pruned = append(last.pruned, entry.Pruned...)
		}
	}
	slices.Sort(last.pruned)
	last.pruned = slices.DeleteFunc(slices.Compact(last.pruned), func(name string) bool {
		return slices.ContainsFunc(apps, func(app state.App) bool { return app.Spec.Name == name })
	})
	return last
}

// lastAppliedEntry returns the newest entry of an app's history that does not come from a rollback.
func lastAppliedEntry(app state.App) (state.Applied, bool) {
	for _, entry := range slices.Backward(app.History) {
		if !entry.Back {
			return entry, true
		}
	}
	return state.Applied{}, false
}

// versionBefore returns the version that worked before the applied one, or "".
func versionBefore(st *state.State, app state.App, applied string) string {
	if app.Version == applied && app.Spec.Kind() == intent.KindSchedule {
		return st.RollbackVersion(app)
	}
	for _, entry := range slices.Backward(app.History) {
		if entry.Outcome == topology.OutcomeDone && entry.Version != applied {
			return entry.Version
		}
	}
	return ""
}

// add puts an app of the apply into the list that says how a rollback must treat it.
func (a *lastApply) add(app state.App, applied, before string) {
	name := app.Spec.Name
	a.apps = append(a.apps, app)
	switch {
	case lending.ExistsOnlyForVolumes(app.Spec):
		a.retired = append(a.retired, name)
	case app.Version != applied:
		a.rolledBack = append(a.rolledBack, app)
	case app.Spec.Once:
		a.kept = append(a.kept, api.KeptVersion{App: name, Why: api.KeptOneShot})
	case before == "":
		a.kept = append(a.kept, api.KeptVersion{App: name, Why: api.KeptNoEarlier})
		if app.Spec.Service != "" {
			a.added = append(a.added, name)
		}
	case lending.ExistsOnlyForVolumes(app.Versions[before]):
		a.kept, a.added = append(a.kept, api.KeptVersion{App: name, Why: api.KeptOnlyVolumes}), append(a.added, name)
	default:
		a.updated = append(a.updated, app)
	}
}

// checkReversible returns an error if a rollback cannot undo the apply, because it would have to add or remove a service.
func (a *lastApply) checkReversible(set string) error {
	switch {
	case len(a.retired) > 0:
		return api.Errorf(api.CodeRejected, "rollback %s: all apps stay as they are, because the last apply removed the service of %s; apply the earlier files",
			set, strings.Join(a.retired, ", "))
	case len(a.added) > 0 && len(a.updated)+len(a.rolledBack) == 0 && !a.isFirst:
		return api.Errorf(api.CodeRejected, "rollback %s: all apps stay as they are, because the last apply added %s and updated no other service; "+
			"apply the earlier files with --prune", set, strings.Join(a.added, ", "))
	}
	return nil
}

// earlierSecretVersions returns the version that each secret of a set had before the last apply of these apps. It leaves out
// the secrets that did not change with that apply, or have changed again since.
func earlierSecretVersions(st *state.State, set string, apps []state.App) map[string]int {
	versions := map[string]int{}
	for _, app := range apps {
		newest := app.History[len(app.History)-1]
		if newest.Back {
			continue
		}
		for name, was := range app.Versions[versionBefore(st, app, newest.Version)].Secrets { // order does not matter
			secret, exists := state.SecretsOf(st).Get(name)
			if exists && secret.Owner() == set && was.Version != 0 && was.Version != secret.Current &&
				app.Versions[newest.Version].Secrets[name].Version == secret.Current {
				versions[name] = was.Version
			}
		}
	}
	return versions
}
