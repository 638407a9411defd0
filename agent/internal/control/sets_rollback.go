package control

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/lending"
)

// rollbackSet returns the apps of a project, and the secrets that came with its applies, to an earlier release. If one app or
// secret cannot go back, none does.
func (ctl *Control) rollbackSet(ctx context.Context, tx *transaction, req Named[api.SetRollbackRequest]) (none api.SetRollbackResponse, _ error) {
	set, body := req.Name, req.Body
	st, apps, err := readSet(ctx, tx, "rollback", set)
	if err = cmp.Or(err, api.CheckAccept(body.Accept)); err != nil {
		return none, err
	}
	if body.To != "" {
		return none, api.Errorf(api.CodeInvalid, `rollback %s: "to" is a version of one app; name a release in "release", or roll back that app`, set)
	}
	if index, ok := st.AcceptedAt(tx.caller.RequestID); ok {
		return describeCommittedRollback(st, set, apps, index), nil
	}

	plan := projectRollback{state: st, name: set, project: st.Project(set)}
	if plan.target, err = findRollbackTarget(st, set, apps, body.Release); err != nil {
		return none, err
	}
	plan.sortApps(apps)
	if err := cmp.Or(tx.caller.CheckCoversApply(set, plan.differing), plan.checkReversible()); err != nil {
		return none, err
	}

	resp := api.SetRollbackResponse{Apps: []api.AppRollback{}, Kept: plan.kept, Pruned: plan.prunedApps(tx.caller), RollbackTo: plan.target.Number}
	resp.Secrets, resp.Risks = plan.earlierSecrets()
	if len(plan.updated)+len(resp.Secrets) == 0 {
		resp.Risks = nil
		return resp, nil
	}
	if body.Release == 0 { // the rollback of the last release only warns of its migration
		body.Accept = append(slices.Clip(body.Accept), api.RiskMigration)
	}
	resp.Risks = api.Accepting(append(resp.Risks, plan.migrationRisks()...), body.Accept, false)

	// The rights for the whole project are checked above.
	if err := runSteps(ctx, tx, st, "", ctl.rollbackSteps(ctx, plan, body.RollbackRequest, &resp), body.DryRun); err != nil {
		return none, err
	}
	resp.Apps = slices.DeleteFunc(resp.Apps, func(a api.AppRollback) bool { return a.From == "" })
	if latest := tx.latest().Project(set).Latest(); latest.Number != plan.project.Latest().Number && latest.RollbackTo == plan.target.Number {
		resp.Release = latest.Number
	}
	return resp, nil
}

// rollbackSteps returns the steps that carry out a rollback. They fill in resp.Apps, and leave From empty for an app that
// turns out to have its version already.
func (ctl *Control) rollbackSteps(ctx context.Context, plan projectRollback, req api.RollbackRequest, resp *api.SetRollbackResponse) (steps []step) {
	// The secrets go first, because an app goes back only to a value that is current or in use.
	for _, name := range slices.Sorted(maps.Keys(resp.Secrets)) {
		body := api.SecretRollbackRequest{To: resp.Secrets[name]}
		steps = append(steps, setStep(api.BatchRollbackSecret, name, func(tx *transaction) (*uint64, error) {
			answer, err := callInBatch(ctx, ctl, tx, string(api.BatchRollbackSecret), RollbackSecret, Named[api.SecretRollbackRequest]{name, body}, nil)
			return &answer.Revision, err
		}))
	}

	// An app that is refused for risks does not end the steps, so that one refusal names the risks of all apps.
	refused := api.Error{Risks: slices.Clone(resp.Risks)}
	for _, app := range slices.Concat(state.DependencyWaves(plan.updated)...) {
		resp.Apps = append(resp.Apps, api.AppRollback{App: app})
	}
	for i := range resp.Apps {
		app, body := &resp.Apps[i], req
		body.To = plan.target.Apps[app.App].Version
		steps = append(steps, setStep(api.BatchRollback, app.App, func(tx *transaction) (*uint64, error) {
			if !tx.latest().RollbackChangesVersion(app.App, body.To) {
				return &app.Revision, nil
			}
			answer, err := callInBatch(ctx, ctl, tx, string(api.BatchRollback), Rollback, Named[api.RollbackRequest]{app.App, body}, nil)
			if e, ok := errors.AsType[*api.Error](err); ok && len(e.Risks) > 0 {
				refused.Risks, refused.Parted, err = append(refused.Risks, e.Risks...), append(refused.Parted, e.Parted...), nil
			}
			app.RollbackResponse = *answer
			return &app.Revision, err
		}))
	}

	return append(steps, setStep("release", plan.name, func(tx *transaction) (*uint64, error) {
		err := refusal("rollback "+plan.name, refused.Risks, refused.Parted)
		if err == nil && plan.target.Number != 0 && len(tx.draft.commands) > 0 {
			release := state.BeginRelease{Project: plan.name, Note: plan.target.Note, RollbackTo: plan.target.Number}
			_, err = tx.commit(ctx, state.Command{Release: &release})
		}
		return new(uint64), err
	}))
}

// describeCommittedRollback answers a repeated request, whose first attempt was committed at the given log index.
func describeCommittedRollback(st *state.State, set string, apps []state.App, index uint64) api.SetRollbackResponse {
	release, _ := st.Project(set).Release(releaseBegunAt(st, set, index))
	resp := api.SetRollbackResponse{Apps: []api.AppRollback{}, Release: release.Number, RollbackTo: release.RollbackTo}
	for _, app := range apps {
		if i := slices.IndexFunc(app.History, func(h state.Applied) bool { return h.Index == index }); i >= 0 {
			name, version := app.Spec.Name, app.History[i].Version
			done := api.ApplyResponse{Revision: index, Changes: []intent.Change{}, Versions: map[string]string{name: version}}
			resp.Apps = append(resp.Apps, api.AppRollback{App: name, RollbackResponse: api.RollbackResponse{ApplyResponse: done, From: version}})
		}
	}
	return resp
}

// findRollbackTarget returns the release with the given number. For 0 it returns the last good release before the last one
// that updated an app. After a rollback it returns the same target again, so that a repeated command goes no further back.
func findRollbackTarget(st *state.State, set string, apps []state.App, number int) (state.StoredRelease, error) {
	p := st.Project(set)
	last := p.LastUpdate()
	switch {
	case number != 0:
		return findRelease(p, set, number)
	case last < 0:
		return versionsBeforeLastApply(st, apps), nil
	case last == 0:
		return p.Releases[0], nil
	case p.Releases[last].RollbackTo != 0:
		return findRelease(p, set, p.Releases[last].RollbackTo)
	}

	newest := p.Last
	for i, r := range slices.Backward(p.Releases[:last]) {
		switch {
		case r.Number > newest:
		case r.Outcome == topology.ReleaseDone && !wasAppRolledBackBetween(apps, r, p.Releases[i+1]):
			return r, nil
		case r.RollbackTo != 0 && r.Outcome != topology.ReleaseFailed:
			newest = r.RollbackTo // a user has rejected the releases in between, even if their rollback did not finish
		}
	}
	return state.StoredRelease{}, api.Errorf(api.CodeRejected, "rollback %s: no earlier release has succeeded; choose one with --to (ganglion history %[1]s)", set)
}

// wasAppRolledBackBetween reports whether a user has taken a single app back from a release, before the next one began.
func wasAppRolledBackBetween(apps []state.App, release, next state.StoredRelease) bool {
	return slices.ContainsFunc(apps, func(app state.App) bool {
		return slices.ContainsFunc(app.History, func(h state.Applied) bool {
			return h.Back && release.Index != 0 && release.Index < h.Index && h.Index < next.Index
		})
	})
}

// versionsBeforeLastApply stands in for a release if none has updated an app yet, as in a mesh just upgraded from 0.6. The
// apps that still have their versions from the newest apply return to their previous ones.
func versionsBeforeLastApply(st *state.State, apps []state.App) state.StoredRelease {
	var newest uint64
	for _, app := range apps {
		newest = max(newest, app.LastApplied().Index)
	}
	return st.ReleaseOf(apps, func(app state.App) string {
		if entry := app.LastApplied(); entry.Index == newest && entry.Version == app.Version {
			return cmp.Or(st.RollbackVersion(app), app.Version)
		}
		return app.Version
	})
}

// projectRollback compares a project with the release to which it is to return.
type projectRollback struct {
	state   *state.State
	name    string
	project state.Project
	target  state.StoredRelease

	differing []state.App  // the apps that have another version in the target, or none
	updated   []intent.App // those of them that go back
	kept      []api.KeptVersion
	added     []string // services that have no version to return to
	retired   []string // removed services that remain as stubs, because other apps mount their volumes
}

func (p *projectRollback) sortApps(apps []state.App) {
	for _, app := range apps {
		name := app.Spec.Name
		released, existed := p.target.Apps[name]
		if released.Version == app.Version {
			continue
		}
		p.differing = append(p.differing, app)

		earlier, _ := p.state.DeclarationIn(p.project, p.target, name)
		switch {
		case lending.ExistsOnlyForVolumes(app.Spec):
			p.retired = append(p.retired, name)
		case app.Spec.Once:
			p.kept = append(p.kept, api.KeptVersion{App: name, Why: api.KeptOneShot})
		case !existed:
			p.kept = append(p.kept, api.KeptVersion{App: name, Why: api.KeptNoEarlier})
			if app.Spec.Service != "" {
				p.added = append(p.added, name)
			}
		case lending.ExistsOnlyForVolumes(earlier):
			p.kept, p.added = append(p.kept, api.KeptVersion{App: name, Why: api.KeptOnlyVolumes}), append(p.added, name)
		default:
			p.updated = append(p.updated, app.Spec)
		}
	}
}

// checkReversible returns an error if the rollback would have to add or remove a service in order to have any effect.
func (p *projectRollback) checkReversible() error {
	switch {
	case len(p.retired) > 0:
		return api.Errorf(api.CodeRejected, "rollback %s: all apps stay as they are, because a later apply removed the service of %s; apply the earlier files",
			p.name, strings.Join(p.retired, ", "))
	case len(p.added) > 0 && len(p.updated) == 0 && p.project.Latest().Outcome != topology.ReleaseFailed && p.project.Latest().RollbackTo == 0:
		return api.Errorf(api.CodeRejected, "rollback %s: all apps stay as they are, because the last apply added %s and updated no other service; "+
			"apply the earlier files with --prune", p.name, strings.Join(p.added, ", "))
	}
	return nil
}

// prunedApps returns the services of the target that the project no longer has, as far as the caller may see them.
func (p *projectRollback) prunedApps(caller rights.Caller) (names []string) {
	for _, name := range slices.Sorted(maps.Keys(p.target.Apps)) {
		earlier, _ := p.state.DeclarationIn(p.project, p.target, name)
		if app, _ := p.state.App(name); app.Set != p.name && earlier.Service != "" && !earlier.Once && caller.CoversReleasedApp(p.state, p.name, name) {
			names = append(names, name)
		}
	}
	return names
}

// earlierSecrets returns the version to which each secret returns, and the risks of that. Only the values that came with an
// apply go back. A value that a user has set by hand stays.
func (p *projectRollback) earlierSecrets() (versions map[string]int, risks []api.Risk) {
	recent := p.target.Secrets // the values from just before the last release, or later ones
	if last := p.project.LastUpdate(); last > 0 && p.target.Number < p.project.Releases[last-1].Number {
		recent = p.project.Releases[last-1].Secrets
	}

	versions = map[string]int{}
	for _, ref := range p.target.Secrets {
		secret, _ := state.SecretsOf(p.state).Get(ref.Name)
		if secret.Owner() != p.name || secret.Current == ref.Version {
			continue
		}
		if value, ok := secret.Value(ref.Version); !ok || value.ID != ref.ID {
			risks = append(risks, api.NewRisks(api.RiskOldSecret, "", fmt.Sprintf(
				"secret %s keeps its present value, because the mesh no longer stores its value v%d", ref.Name, ref.Version))...)
			continue
		}
		if versions[ref.Name] = ref.Version; !slices.Contains(recent, ref) {
			risks = append(risks, api.NewRisks(api.RiskOldSecret, "", fmt.Sprintf(
				"secret %s returns to its value v%d from before the last release, which may be revoked or known to others", ref.Name, ref.Version))...)
		}
	}
	return versions, risks
}

// migrationRisks returns a risk for each one-shot job that has had another version since the target, even if it is pruned by now.
func (p *projectRollback) migrationRisks() (risks []api.Risk) {
	jobs := map[string]bool{}
	for _, kept := range p.kept {
		if kept.Why == api.KeptOneShot {
			jobs[kept.App] = true
		}
	}
	for _, r := range p.project.Releases {
		for name, released := range r.Apps { // order does not matter
			spec, _ := p.state.DeclarationIn(p.project, r, name)
			if spec.Once && p.target.Number != 0 && r.Number > p.target.Number && released.Version != p.target.Apps[name].Version {
				jobs[name] = true
			}
		}
	}

	for _, job := range slices.Sorted(maps.Keys(jobs)) {
		risks = append(risks, api.NewRisks(api.RiskMigration, job,
			"job "+job+" has changed since that release, and may have migrated data that the earlier versions cannot read")...)
	}
	return risks
}
