package control

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// getHistory lists the versions in an app's history, the newest first.
func (ctl *Control) getHistory(ctx context.Context, tx *transaction, name string) ([]api.AppVersion, error) {
	state, err := tx.read(ctx)
	if err != nil {
		return nil, err
	}
	app, ok := state.App(name)
	if !ok {
		return nil, api.Errorf(api.CodeNotFound, "find app %q: no such app in mesh %s (ganglion status)", name, ctl.self.MeshName())
	}
	return versionHistory(app), nil
}

func versionHistory(app state.App) []api.AppVersion {
	out := make([]api.AppVersion, 0, len(app.History))
	current := false
	for _, h := range slices.Backward(app.History) {
		v := api.AppVersion{Version: h.Version, Index: h.Index, By: h.By, Back: h.Back, Outcome: string(h.Outcome), Why: h.Reason, Pruned: h.Pruned}
		made := app.Versions[h.Version]
		v.Digest, v.Secrets = made.Run.Digest, map[string]int{}
		for name, use := range made.Secrets { // order does not matter
			v.Secrets[name] = use.Version
		}
		if h.Outcome == "" {
			v.Outcome = "under way"
		}
		if h.At > 0 {
			at := time.Unix(h.At, 0).UTC()
			v.Applied = &at
		}
		if v.Current = !current && h.Version == app.Version; v.Current {
			current = true
		}
		out = append(out, v)
	}
	return out
}

// rollback takes an app back to an earlier version. After an automatic rollback it does nothing unless the request
// names a version, because a second rollback would remove the good version.
func (ctl *Control) rollback(ctx context.Context, tx *transaction, req Named[api.RollbackRequest]) (api.RollbackResponse, error) {
	st, err := tx.read(ctx)
	if err = cmp.Or(err, api.CheckAccept(req.Body.Accept)); err != nil {
		return api.RollbackResponse{}, err
	}

	name := req.Name
	before, _ := st.App(name) // the commit below refuses an unknown app
	before = st.WithReleasedVersion(before, req.Body.To)
	out := api.RollbackResponse{From: before.Version}
	out.Revision, out.Changes, out.Versions = st.Revision(), []intent.Change{}, map[string]string{name: before.Version}
	if req.Body.To == "" {
		if out.GivenUp, out.Why = before.RolledBackVersion(); out.GivenUp != "" {
			out.Earlier = st.RollbackVersion(before)
			return out, nil
		}
	}

	version := cmp.Or(req.Body.To, st.RollbackVersion(before))
	target, kept := before.Versions[version]
	if err := tx.caller.CheckRollback(st, before, target); err != nil && kept {
		return api.RollbackResponse{}, err
	}
	if err := before.CheckRollback(version); err != nil && kept {
		return api.RollbackResponse{}, api.Errorf(api.CodeRejected, "%v", err)
	}
	if err := ctl.checkRollbackPackages(ctx, before, version); err != nil {
		return api.RollbackResponse{}, err
	}
	if kept {
		out.Parted = planner.VolumesDetachedBySpec(before, spec.WithVolumesOf(before.Spec, target))
	}

	cmd := state.Rollback{App: name, To: req.Body.To, At: time.Now().Unix()}
	// Pin the rollback to the version that was authorized above. A concurrent apply could change what "the previous version"
	// means. The state machine also does not know the default of a scheduled job.
	if tx.caller.Rights().Scoped() || version != before.DefaultRollbackVersion() {
		cmd.To = version
	}
	if next, res := st.Apply(st.Revision()+1, state.Command{Rollback: &cmd}); res.Err == nil { // otherwise the commit reports the error
		after, _ := next.App(name)
		addRollbackRisks(&out, before, after, req.Body)
	}
	if err := refusal("roll back", out.Risks, out.Parted); err != nil {
		return api.RollbackResponse{}, err
	}
	res, err := tx.commit(ctx, state.Command{Rollback: &cmd})
	if err != nil {
		return api.RollbackResponse{}, err
	}

	out.Revision = res.Revision
	if app, ok := tx.latest().App(name); ok {
		out.Versions[name] = app.Version
		out.Changes = intent.Diff(intent.Intents{Apps: []intent.App{before.Spec}}, intent.Intents{Apps: []intent.App{app.Spec}})
	}
	return out, nil
}

// addRollbackRisks adds the risks of taking an app back to a response that has its parted volumes.
func addRollbackRisks(out *api.RollbackResponse, present, earlier state.App, req api.RollbackRequest) {
	var risks []api.Risk
	for _, p := range out.Parted {
		risks = append(risks, api.NewRisks(api.RiskVolumeFiles, p.App, p.DescribeHiddenFiles()+"; the files stay on their hosts")...)
	}
	// A return to the version that has just failed repeats a change whose risks its user has accepted.
	if earlier.Version != present.Rollout.Failed {
		risks = append(risks, admit.RollbackRisks(present.Spec, earlier.Spec)...)
	}
	out.AddRisks(api.Accepting(risks, req.Accept, req.PartVolumes)...)
	out.SecretWarnings = api.TextsOf(out.Risks, api.RiskSecretChange)
}
