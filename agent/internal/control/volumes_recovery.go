package control

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/data/series"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// backUpCopies asks for a backup of each copy of an app, or of one.
func (ctl *Control) backUpCopies(ctx context.Context, tx *transaction, req AppCopies) (api.BackupResponse, error) {
	res, err := tx.commit(ctx, state.Command{Backup: &state.RequestBackup{App: req.App, N: req.N}})
	return api.BackupResponse{Revision: res.Revision}, err
}

// verifyBackups starts a proof of the last backup of each copy of an app, or of one copy.
func (ctl *Control) verifyBackups(ctx context.Context, tx *transaction, req AppCopies) (api.VerifyResponse, error) {
	st, obs, err := ctl.observedState(ctx, tx)
	if err != nil {
		return api.VerifyResponse{}, err
	}
	name := req.App
	proofs, err := planner.PlanRestoreTests(st, obs, name, req.N)
	if err != nil {
		return api.VerifyResponse{}, api.Errorf(api.CodeRejected, "verify %s: %v", clip.Text(name), err)
	}

	// Drop the idempotency key, because it can cover only one Raft command and there is one for each copy. A retried request
	// therefore starts the proofs again.
	resp := api.VerifyResponse{Revisions: map[string]uint64{}}
	for _, o := range proofs {
		res, err := tx.commitWithoutKey(ctx, state.Command{BeginOneOff: &o})
		if err != nil {
			return api.VerifyResponse{}, err
		}
		resp.Revisions[topology.CopyKey{App: o.App, N: o.N}.String()] = res.Revision
	}
	return resp, nil
}

// recoverCopy restarts a copy with its data taken from a mirror, from a backup, or from an old data directory that a host
// has kept.
func (ctl *Control) recoverCopy(ctx context.Context, tx *transaction, req OnCopies[api.RecoverRequest]) (api.RecoverResponse, error) {
	st, err := tx.read(ctx)
	if err != nil {
		return api.RecoverResponse{}, err
	}

	// Find the copy to recover.
	name, n := req.App, req.N
	if err := tx.caller.CheckCoversGroup(st, "recover", name); err != nil {
		return api.RecoverResponse{}, err
	}
	// This is a recovery from mirrors, and the app must run on one host together with others. They are all recovered at
	// once, so address the request to one that has a mirror.
	if st.ColocationGroup(name) != nil && req.Body.Backup == nil && req.Body.Kept == "" {
		mirrored := findMirroredCopyInGroup(st, topology.CopyKey{App: name, N: *cmp.Or(n, new(0))})
		name, n = mirrored.App, &mirrored.N
	}
	into, _ := st.App(name)
	oneDump := into.Spec.DumpPort() != "" && req.Body.Backup != nil
	if oneDump {
		n = cmp.Or(n, new(0))
	}
	key, err := copyToRecover(st, name, n)
	if err != nil {
		return api.RecoverResponse{}, err
	}
	if _, ok := st.Host(req.Body.Host); !ok && req.Body.Host != "" {
		return api.RecoverResponse{}, api.Errorf(api.CodeNotFound, "recover %s: no host %q in mesh %s (ganglion hosts)", key, req.Body.Host, st.MeshName())
	}

	// Find the source of its data.
	resp, move := api.RecoverResponse{Copy: key.String()}, state.MoveCopy{App: key.App, N: key.N, Host: req.Body.Host}
	if move.Source, err = ctl.findRestoreSource(ctx, tx, st, key, req.Body, &resp); err != nil {
		return api.RecoverResponse{}, ctl.withRemediesIfNoBackupExists(ctx, tx, err, key, req.Body)
	}
	if oneDump && move.Source.Dump != "" {
		return ctl.loadDumpIntoPeers(ctx, tx, name, req.Body, resp)
	}

	// Choose the host, from fresh observations.
	ctl.awaitDataHostStatus(ctx, tx, st, key)
	st, obs, err := ctl.observedState(ctx, tx) // read the state again, because the wait may have taken seconds
	if err != nil {
		return api.RecoverResponse{}, err
	}
	if move, err = planner.ResolveRecoveryRequest(st, obs, move); err != nil {
		return api.RecoverResponse{}, api.Errorf(api.CodeRejected, "recover %s: %v", key, err)
	}
	if err := tx.caller.CheckRestoreHost(st, move, req.Body.Host); err != nil {
		return api.RecoverResponse{}, err
	}

	// Describe the recovery, with its warnings.
	app, _ := st.App(key.App)
	home, _ := app.DataLocation(key.N)
	move.Source.Interrupts = move.Source.Dump != "" && home.Replaced != "" && obs.Hosts[home.Host].Copies[key].Loading
	resp.From, resp.To, resp.Holder, resp.Taken = home.Host, move.Host, move.Source.Holder.Host, time.UnixMilli(move.Source.Taken).UTC()
	resp.Group, resp.Waits = appGroupMembers(st, key.App), planner.WhyRecoveryMustWait(st, obs, move)
	resp.Warnings = append(planner.RecoveryWarnings(st, obs, move), resp.Doubt.Warnings()...)
	if move.Source.Holder.ID != 0 && !req.Body.WithProject {
		resp.Warnings = append(resp.Warnings, planner.WarningsForComposeSiblings(st, obs, move)...)
	}
	if !req.Body.WithPeers {
		resp.Warnings = append(resp.Warnings, planner.ClusteredAppRestoreWarnings(st, obs, key, move.Source)...)
	}
	if k := resp.Kept; k != nil && k.Copy == key && k.Relation == topology.RelationUnrelated {
		resp.Warnings = append(resp.Warnings, fmt.Sprintf("the kept data %s is unrelated to the present data of %s, and may be that of a deleted app", k.ID, key))
	}
	if resp.Backup != nil {
		resp.Warnings = slices.Concat(resp.Warnings, failedProofWarning(st, *resp.Backup),
			passwordWarning(st, *resp.Backup, app.Spec), backupContentWarnings(*resp.Backup, app.Spec))
	}

	if req.Body.DryRun {
		return resp, nil
	}
	res, err := tx.commit(ctx, state.Command{MoveCopy: &move})
	resp.Revision = res.Revision
	return resp, err
}

// withRemediesIfNoBackupExists adds the remaining ways to start a copy to the error that it has no backup at all.
func (ctl *Control) withRemediesIfNoBackupExists(ctx context.Context, tx *transaction, err error, key topology.CopyKey, req api.RecoverRequest) error {
	if req.Backup == nil || *req.Backup != (api.BackupChoice{}) || api.CodeOf(err) != api.CodeNotFound {
		return err
	}
	state, obs, stateErr := ctl.observedState(ctx, tx)
	if stateErr != nil {
		return err
	}
	return api.Errorf(api.CodeNotFound, "%v%s", err, planner.RemediesWithoutBackup(state, obs, key))
}

// loadDumpIntoPeers restores a database dump into a running, self-replicating app. The dump is fed to the copy that has the
// primary role. resp.Backup must already identify the dump.
func (ctl *Control) loadDumpIntoPeers(
	ctx context.Context, tx *transaction, app string, req api.RecoverRequest, resp api.RecoverResponse,
) (api.RecoverResponse, error) {
	st, obs, err := ctl.observedState(ctx, tx)
	if err != nil {
		return api.RecoverResponse{}, err
	}
	load, err := planner.PlanDumpImport(st, obs, app, req.Host, state.Load{Target: resp.Backup.Target, Snapshot: resp.Backup.ID})
	if err != nil {
		return api.RecoverResponse{}, api.Errorf(api.CodeRejected, "restore %s: %v", app, err)
	}
	resp.Copy = topology.CopyKey{App: app, N: load.N}.String()
	if cmp.Or(req.Host, load.Host) != load.Host {
		return api.RecoverResponse{}, api.Errorf(api.CodeInvalid, "restore %s: the selected copy %s on host %s loads the dump; leave --host out", app, resp.Copy, load.Host)
	}

	resp.Live, resp.From, resp.To, resp.Taken = true, load.Host, load.Host, resp.Backup.Taken
	resp.Warnings = slices.Concat(resp.Doubt.Warnings(), failedProofWarning(st, *resp.Backup), backupContentWarnings(*resp.Backup, intent.App{}))
	if req.DryRun {
		return resp, nil
	}
	res, err := tx.commit(ctx, state.Command{BeginOneOff: &load})
	resp.Revision = res.Revision
	return resp, err
}

// failedProofWarning warns if a backup has failed its proof, and names the last one of its copy that has passed.
func failedProofWarning(state *state.State, b api.Backup) []string {
	var key topology.CopyKey
	if !b.ProofFailed || key.UnmarshalText([]byte(b.Copy)) != nil {
		return nil
	}
	app, _ := state.App(key.App)
	warning := "backup " + b.ID + " has failed its proof"
	if passed := app.BackupVerification(key.N).Passed; passed.Snapshot != "" && passed.Snapshot != b.ID && !passed.SkipsCommandOf(app.Spec) {
		warning += "; the last one that passed is --id " + passed.Snapshot
	}
	return []string{warning}
}

// passwordWarning warns that restored data may contain other passwords than the app expects. It does so if the app's secrets
// or environment differ from those of the app that was backed up. Databases typically read such passwords only when they
// first initialize their data.
func passwordWarning(state *state.State, b api.Backup, destApp intent.App) []string {
	name, _, _ := strings.Cut(b.Copy, "/")
	from, _ := state.App(name)
	if len(destApp.Secrets)+len(destApp.Run.Env) == 0 || maps.Equal(from.Spec.Secrets, destApp.Secrets) && maps.Equal(from.Spec.Run.Env, destApp.Run.Env) {
		return nil
	}
	return []string{
		fmt.Sprintf("the data keeps the users and passwords of %s; if %s has others, change them in the data after the restore", clip.Text(name), destApp.Name),
	}
}

// backupContentWarnings warns if a backup comes from another mesh, is a dump, or has directories for which the app has no
// volume.
func backupContentWarnings(b api.Backup, destApp intent.App) (warnings []string) {
	if b.Foreign {
		warnings = append(warnings, "backup "+b.ID+" is of another mesh with the same name")
	}
	if b.Dump && len(destApp.Volumes) > 0 { // this warning does not apply to loadDumpIntoPeers, which passes an empty app
		warnings = append(warnings, "backup "+b.ID+" is a dump, and is loaded into empty volumes; files beside the database stay with the former data")
	}
	saved := strings.Fields(string(b.Volumes))
	for _, dir := range saved {
		if len(saved) > 1 && !slices.Contains(spec.VolumeDirs(destApp), dir) {
			warnings = append(warnings, fmt.Sprintf("backup %s has the directory %s, and %s has no such volume, so it will not see those files",
				b.ID, clip.Text(dir), destApp.Name))
		}
	}
	return warnings
}

// findRestoreSource looks up the backup or the kept data directory that a recovery request names, and adds it to the
// response. If the request names neither, it returns the zero Source, and the copy is recovered from a mirror.
func (ctl *Control) findRestoreSource(
	ctx context.Context, tx *transaction, st *state.State, key topology.CopyKey, req api.RecoverRequest, resp *api.RecoverResponse,
) (state.Source, error) {
	switch {
	case req.Backup != nil && req.Kept != "":
		return state.Source{}, api.Errorf(api.CodeInvalid, "recover %s: name a backup or kept data, not both", key)
	case req.Backup != nil:
		series, doubt, err := ctl.findBackups(ctx, tx.caller, st, key, *req.Backup)
		if err != nil {
			return state.Source{}, err
		}
		b := series[len(series)-1]
		if err := doubt.CheckDefault(b); err != nil && !req.DryRun { // a dry run lists the alternatives
			return state.Source{}, err
		}
		if failed := failedProofWarning(st, b); len(failed) > 0 && req.Backup.ID == "" {
			return state.Source{}, api.Errorf(api.CodeRejected, "restore %s: %s; nothing was changed; to restore the failed one anyway, say --id %s", key, failed[0], b.ID)
		}
		resp.Backup, resp.Doubt = &b, doubt
		from := state.Source{Target: b.Target, Snapshot: b.ID, UID: b.UID, GID: b.GID, Taken: b.Taken.UnixMilli(), Lineage: b.Lineage, Bytes: b.OnDisk}
		if b.Dump {
			from.Dump, err = appThatLoadsDump(st, key, b)
		}
		return from, err
	case req.Kept == "":
		return state.Source{}, nil
	case tx.caller.Rights().Scoped() || tx.caller.Rights().Confined: // an earlier app of that name may have belonged to another operator
		return state.Source{}, tx.caller.OutOfScope("restore kept data")
	}
	k, err := ctl.findKeptData(ctx, tx, "restore", req.Kept)
	resp.Kept = &k
	return state.Source{Holder: state.Holder{Host: k.Host}, Kept: k.ID, Taken: k.Written.UnixMilli(), Lineage: k.Lineage}, err
}

// appThatLoadsDump returns the app whose declared command loads a dump into a copy: the copy's own app, or else the app that
// the backup was taken of.
func appThatLoadsDump(state *state.State, key topology.CopyKey, b api.Backup) (string, error) {
	into, _ := state.App(key.App)
	if why := into.Spec.WhyNoDump(); why != "" {
		return "", api.Errorf(api.CodeRejected, "restore %s: backup %s is a dump, and %s; restore it into another app with --as", key, b.ID, why)
	}
	of, _, _ := strings.Cut(b.Copy, "/")
	for _, name := range []string{key.App, of} {
		app, _ := state.App(name)
		if declared, _ := app.Spec.Backup(); declared.Dump != nil {
			return name, nil
		}
	}
	return "", api.Errorf(api.CodeRejected,
		"restore %s: backup %s is a dump, and the app has no command that reads it; declare backup.dump, or take another backup with --id", key, b.ID)
}

// dataHostFailureTimeout is how long gossip may take to notice the death of a copy's home, the host that has its data.
const dataHostFailureTimeout = 15 * time.Second

// awaitDataHostStatus waits until the host that has a copy's data reports again, or gossip marks it as failed. A host that
// has just died would otherwise still count as alive.
func (ctl *Control) awaitDataHostStatus(ctx context.Context, tx *transaction, state *state.State, key topology.CopyKey) {
	ctx, cancel := context.WithTimeout(ctx, dataHostFailureTimeout)
	defer cancel()
	app, _ := state.App(key.App)
	home, _ := app.DataLocation(key.N)
	const tick = 250 * time.Millisecond // polling interval; a report that arrives within the first tick may predate this call
	for after := time.Now().Add(tick); tx.observe(state).Hosts[home.Host].Alive && sleep.For(ctx, tick); {
		if ctl.reports.Of(home.Host, time.Now()).Age < time.Since(after) {
			return
		}
	}
}

// copyToRecover returns copy n, or the only copy of the app that has data if n is nil.
func copyToRecover(state *state.State, app string, n *int) (topology.CopyKey, error) {
	a, ok := state.App(app)
	switch {
	case !ok:
		return topology.CopyKey{}, api.Errorf(api.CodeNotFound, "recover app %q: no such app in mesh %s; apply its declaration first", app, state.MeshName())
	case n != nil:
		return topology.CopyKey{App: app, N: *n}, nil
	case !a.KeepsData() && len(a.Spec.Volumes) > 0:
		return topology.CopyKey{}, api.Errorf(api.CodeRejected,
			"recover app %s: its volumes have the files of another app; name that app (ganglion status %[1]s)", app)
	case len(a.Homes) == 0:
		return topology.CopyKey{}, api.Errorf(api.CodeRejected, "recover app %s: it has no volume, or was never placed (ganglion status %[1]s)", app)
	case len(a.Homes) > 1 && slices.ContainsFunc(a.Spec.OwnVolumes(), func(name string) bool { return !a.Spec.Volumes[name].Shared }):
		return topology.CopyKey{}, api.Errorf(api.CodeInvalid, "recover app %s: %d copies have data; name one, as in %[1]s/%[3]d (ganglion volume list %[1]s)",
			app, len(a.Homes), a.Homes[0].N)
	}
	return topology.CopyKey{App: app, N: a.Homes[0].N}, nil
}

// findBackups searches the backup repositories for the backup that the user has asked for. That backup is last in the
// returned list, after its predecessors. The second result warns if the choice was not clear-cut.
func (ctl *Control) findBackups(
	ctx context.Context, caller rights.Caller, st *state.State, key topology.CopyKey, choice api.BackupChoice,
) (_ []api.Backup, ambiguity api.BackupDoubt, _ error) {
	choice.Of = cmp.Or(choice.Of, key.String())
	name, _, _ := strings.Cut(choice.Of, "/")
	if err := caller.CheckCovers("restore a backup of", name); err != nil {
		return nil, ambiguity, err
	}

	app, _ := st.App(name)
	declared, _ := app.Spec.Backup()
	if caller.Rights().Scoped() && (choice.Mesh != "" || declared.To == "" || cmp.Or(choice.Target, declared.To) != declared.To) {
		return nil, ambiguity, caller.OutOfScope("restore from another mesh, or from a target that the app does not declare")
	}
	if into, _ := st.App(key.App); caller.Rights().Confined && state.MixesContainerAndNative(app.Spec, into.Spec) {
		return nil, ambiguity, caller.OutOfScope("restore files between an image and a program of the hosts")
	}

	list, err := ctl.cfg.Backups.List(ctx, st, api.BackupQuery{Target: cmp.Or(choice.Target, declared.To), Of: choice.Of, Mesh: choice.Mesh})
	if err != nil {
		return nil, ambiguity, err
	}
	for _, t := range list.Targets {
		if t.Error != "" { // refuse, because the unreadable target may have a newer backup
			return nil, ambiguity, api.Errorf(api.CodeRejected, "restore %s: backup target %s: %s", key, t.Name, caller.VisibleBackupTargetError(t.Error))
		}
	}

	if caller.Rights().Scoped() {
		list.Backups = slices.DeleteFunc(list.Backups, func(b api.Backup) bool { return b.Foreign })
	}
	return chooseBackups(st, list.Backups, key, choice)
}

// chooseBackups picks the backup to restore, by the ID or time that the user has given. That backup is last in the returned
// list, after the earlier backups of the same data.
func chooseBackups(
	state *state.State, list []api.Backup, key topology.CopyKey, choice api.BackupChoice,
) (_ []api.Backup, ambiguity api.BackupDoubt, _ error) {
	subject := clip.Text(choice.Of)
	if choice.ID != "" {
		list = slices.DeleteFunc(list, func(b api.Backup) bool { return b.ID != choice.ID })
	}
	switch {
	case len(list) == 0:
		return nil, ambiguity, api.Errorf(api.CodeNotFound, "restore %s: there is no such backup of %s (ganglion backup list %[2]s)", key, subject)
	case slices.ContainsFunc(list, func(b api.Backup) bool { return b.Copy != list[0].Copy }):
		return nil, ambiguity, api.Errorf(api.CodeInvalid, "restore %s: several copies of %s have backups; name one, as in %s", key, subject, clip.Text(list[0].Copy))
	}

	var saved topology.CopyKey
	_ = saved.UnmarshalText([]byte(list[0].Copy)) // if this is not a copy's name, the lookups below simply find nothing
	app, _ := state.App(saved.App)
	home, _ := app.DataLocation(saved.N)
	if series, doubt := series.ChooseSeries(list, cmp.Or(state.HistoryIDForDumps(app), home.Lineage), choice.At); len(series) > 0 {
		return series, doubt, nil
	}
	return nil, ambiguity, api.Errorf(api.CodeNotFound, "restore %s: the oldest backup of %s is of %s (ganglion backup list %[2]s)",
		key, subject, list[0].Taken.UTC().Format(time.RFC3339))
}
