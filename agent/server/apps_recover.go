package server

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/clip"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// postBackup asks for a backup of each copy of an app, or of one.
func (s *appsAPI) postBackup(r *http.Request, _ []byte) (any, error) {
	n, err := copyNumber(r)
	if err != nil {
		return nil, err
	}
	res, err := commit(r, s.raft, topology.Command{Backup: &topology.RequestBackup{App: r.PathValue("app"), N: n}})
	return api.BackupResponse{Revision: res.Revision}, err
}

// postRecover starts a copy from a mirror, a backup or kept data.
func (s *appsAPI) postRecover(r *http.Request, body []byte) (any, error) {
	n, err := copyNumber(r)
	if err != nil {
		return nil, err
	}
	var req api.RecoverRequest
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	state, err := s.raft.Settled(r.Context())
	if err != nil {
		return nil, err
	}
	name := r.PathValue("app")
	if err := checkGroupCovered(r, state, "recover", name); err != nil {
		return nil, err
	}
	if state.Group(name) != nil && req.Backup == nil && req.Kept == "" { // any member stands for the group
		mirrored := mirroredMember(state, topology.CopyKey{App: name, N: *cmp.Or(n, new(0))})
		name, n = mirrored.App, &mirrored.N
	}
	key, err := copyToRecover(state, name, n)
	if err != nil {
		return nil, err
	}
	if _, ok := state.Host(req.Host); !ok && req.Host != "" {
		return nil, api.Errorf(api.CodeNotFound, "recover %s: no host %q in mesh %s (ganglion hosts)", key, req.Host, state.MeshName())
	}
	resp, move := api.RecoverResponse{Copy: key.String()}, topology.MoveCopy{App: key.App, N: key.N, Host: req.Host}
	if move.Source, err = s.findSource(r, state, key, req, &resp); err != nil {
		return nil, err
	}
	s.awaitNewsOfHome(r.Context(), state, key)
	state, obs, err := s.view.instant(r.Context()) // seconds may have passed
	if err != nil {
		return nil, err
	}
	if move, err = planner.Recovery(state, obs, move); err != nil {
		return nil, api.Errorf(api.CodeRejected, "recover %s: %v", key, err)
	}
	if err := checkRestoreHost(r, state, move, req.Host); err != nil {
		return nil, err
	}
	if (req.Kept != "" || move.Source.Dump != "") && obs.Hosts[move.Host].LevelsBehind > topology.Level-topology.LineageLevel {
		return nil, api.Errorf(api.CodeRejected, "recover %s: the agent of host %s is of an earlier release; upgrade it, or name another host with --host", key, move.Host)
	}
	app, _ := state.App(key.App)
	home, _ := app.Home(key.N)
	resp.From, resp.To, resp.Holder, resp.Taken = home.Host, move.Host, move.Source.Holder.Host, time.UnixMilli(move.Source.Taken).UTC()
	resp.Group, resp.Waits = membersOf(state, key.App), planner.RecoveryWaits(state, obs, move)
	resp.Warnings = append(planner.RecoveryWarnings(state, obs, move), resp.Doubt.Warnings()...)
	if resp.Backup != nil {
		resp.Warnings = append(resp.Warnings, passwordWarning(state, *resp.Backup, app.Spec)...)
	}
	if req.DryRun {
		return resp, nil
	}
	res, err := commit(r, s.raft, topology.Command{MoveCopy: &move})
	resp.Revision = res.Revision
	return resp, err
}

// passwordWarning warns of a restore into an app with other secrets or variables. A database
// takes its password from those only at its first start.
func passwordWarning(state *topology.State, b api.Backup, into intent.App) []string {
	name, _, _ := strings.Cut(b.Copy, "/")
	from, _ := state.App(name)
	if len(into.Secrets)+len(into.Run.Env) == 0 || maps.Equal(from.Spec.Secrets, into.Secrets) && maps.Equal(from.Spec.Run.Env, into.Run.Env) {
		return nil
	}
	return []string{fmt.Sprintf("the data keeps the users and passwords of %s; if %s has others, change them in the data after the restore", clip.Text(name), into.Name)}
}

// findSource returns the backup or the kept data that a request names, and adds it to resp. It returns
// no source for a mirror.
func (s *appsAPI) findSource(r *http.Request, state *topology.State, key topology.CopyKey, req api.RecoverRequest, resp *api.RecoverResponse) (topology.Source, error) {
	switch {
	case req.Backup != nil && req.Kept != "":
		return topology.Source{}, api.Errorf(api.CodeInvalid, "recover %s: name a backup or kept data, not both", key)
	case req.Backup != nil:
		series, doubt, err := s.findBackups(r, state, key, *req.Backup)
		if err != nil {
			return topology.Source{}, err
		}
		b := series[len(series)-1]
		resp.Backup, resp.Doubt = &b, doubt
		from := topology.Source{Target: b.Target, Snapshot: b.ID, UID: b.UID, GID: b.GID, Taken: b.Taken.UnixMilli(), Lineage: b.Lineage, Bytes: b.OnDisk}
		if b.Dump {
			from.Dump, err = dumpReader(state, key, b)
		}
		return from, err
	case req.Kept == "":
		return topology.Source{}, nil
	case rightsOf(r).Scoped() || rightsOf(r).Confined: // an app of that name may have been somebody else's
		return topology.Source{}, outOfScope(r, "restore kept data")
	}
	k, err := s.view.findKept(r.Context(), "restore", req.Kept)
	resp.Kept = &k
	return topology.Source{Holder: topology.Holder{Host: k.Host}, Kept: k.ID, Taken: k.Written.UnixMilli(), Lineage: k.Lineage}, err
}

// dumpReader returns the app whose command reads a dump into a copy: its own, or else that of the backup.
func dumpReader(state *topology.State, key topology.CopyKey, b api.Backup) (string, error) {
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
	return "", api.Errorf(api.CodeRejected, "restore %s: backup %s is a dump, and the app has no command that reads it; declare backup.dump, or take another backup with --id", key, b.ID)
}

// homePatience is how long gossip may take to notice that the home of a copy has died.
const homePatience = 15 * time.Second

// awaitNewsOfHome waits until the home of a copy reports again, or gossip calls it failed. A host
// that has just died would otherwise be said to answer.
func (s *appsAPI) awaitNewsOfHome(ctx context.Context, state *topology.State, key topology.CopyKey) {
	ctx, cancel := context.WithTimeout(ctx, homePatience)
	defer cancel()
	app, _ := state.App(key.App)
	home, _ := app.Home(key.N)
	const tick = 250 * time.Millisecond // also the time for a last report that is on its way
	for after := time.Now().Add(tick); s.view.leader.Observations(state).Hosts[home.Host].Alive && pause.For(ctx, tick); {
		if s.view.reports.Of(home.Host, time.Now()).Age < time.Since(after) {
			return
		}
	}
}

// checkRestoreHost refuses to restore a backup on a worker, unless a caller with rights for the whole
// mesh has named it. The host gets the credentials of the target, which open all backups there.
func checkRestoreHost(r *http.Request, state *topology.State, move topology.MoveCopy, named string) error {
	switch to, _ := state.Host(move.Host); {
	case !to.Worker || move.Source.Target == "":
		return nil
	case rightsOf(r).Scoped():
		return outOfScope(r, "restore a backup on the worker "+to.Name)
	case named == "":
		return api.Errorf(api.CodeRejected, "restore %s: host %s is a worker, and would get the credentials of backup target %s, which open all its backups; name another host with --host, or this one if you trust it",
			topology.CopyKey{App: move.App, N: move.N}, to.Name, move.Source.Target)
	}
	return nil
}

// copyToRecover returns copy n, or the only copy of the app that has data if n is nil.
func copyToRecover(state *topology.State, app string, n *int) (topology.CopyKey, error) {
	a, ok := state.App(app)
	switch {
	case !ok:
		return topology.CopyKey{}, api.Errorf(api.CodeNotFound, "recover app %q: no such app in mesh %s; apply its declaration first", app, state.MeshName())
	case n != nil:
		return topology.CopyKey{App: app, N: *n}, nil
	case !a.KeepsData() && len(a.Spec.Volumes) > 0:
		return topology.CopyKey{}, api.Errorf(api.CodeRejected, "recover app %s: its volumes have the files of another app; name that app (ganglion status %[1]s)", app)
	case len(a.Homes) == 0:
		return topology.CopyKey{}, api.Errorf(api.CodeRejected, "recover app %s: it has no volume, or was never placed (ganglion status %[1]s)", app)
	case len(a.Homes) > 1 && slices.ContainsFunc(a.Spec.OwnVolumes(), func(name string) bool { return !a.Spec.Volumes[name].Shared }):
		return topology.CopyKey{}, api.Errorf(api.CodeInvalid, "recover app %s: %d copies have data; name one, as in %[1]s/%[3]d (ganglion volume list %[1]s)", app, len(a.Homes), a.Homes[0].N)
	}
	return topology.CopyKey{App: app, N: a.Homes[0].N}, nil
}

// findBackups reads the targets for the series from whose last backup a copy is to start.
func (s *appsAPI) findBackups(r *http.Request, state *topology.State, key topology.CopyKey, want api.BackupChoice) (_ []api.Backup, none api.BackupDoubt, _ error) {
	want.Of = cmp.Or(want.Of, key.String())
	name, _, _ := strings.Cut(want.Of, "/")
	if err := checkCovered(r, "restore a backup of", name); err != nil {
		return nil, none, err
	}
	app, _ := state.App(name)
	declared, _ := app.Spec.Backup()
	if rightsOf(r).Scoped() && (want.Mesh != "" || declared.To == "" || cmp.Or(want.Target, declared.To) != declared.To) {
		return nil, none, outOfScope(r, "restore from another mesh, or from a target that the app does not declare")
	}
	if into, _ := state.App(key.App); rightsOf(r).Confined && topology.MixesKinds(app.Spec, into.Spec) {
		return nil, none, outOfScope(r, "restore files between an image and a program of the hosts")
	}
	list, err := s.backups.List(r.Context(), state, api.BackupQuery{Target: cmp.Or(want.Target, declared.To), Of: want.Of, Mesh: want.Mesh})
	if err != nil {
		return nil, none, err
	}
	for _, t := range list.Targets {
		if t.Error != "" { // it may have a newer backup
			return nil, none, api.Errorf(api.CodeRejected, "restore %s: backup target %s: %s", key, t.Name, targetError(r, t.Error))
		}
	}
	return chooseBackups(state, list.Backups, key, want)
}

// chooseBackups returns the backups of a list that match, of one series.
func chooseBackups(state *topology.State, list []api.Backup, key topology.CopyKey, want api.BackupChoice) (_ []api.Backup, none api.BackupDoubt, _ error) {
	of := clip.Text(want.Of)
	if want.ID != "" {
		list = slices.DeleteFunc(list, func(b api.Backup) bool { return b.ID != want.ID })
	}
	switch {
	case len(list) == 0:
		return nil, none, api.Errorf(api.CodeNotFound, "restore %s: there is no such backup of %s (ganglion backup list %[2]s)", key, of)
	case slices.ContainsFunc(list, func(b api.Backup) bool { return b.Copy != list[0].Copy }):
		return nil, none, api.Errorf(api.CodeInvalid, "restore %s: several copies of %s have backups; name one, as in %s", key, of, clip.Text(list[0].Copy))
	}
	var saved topology.CopyKey
	_ = saved.UnmarshalText([]byte(list[0].Copy)) // any other subject has no home
	app, _ := state.App(saved.App)
	home, _ := app.Home(saved.N)
	if series, doubt := api.ChooseSeries(list, home.Lineage, want.At); len(series) > 0 {
		return series, doubt, nil
	}
	return nil, none, api.Errorf(api.CodeNotFound, "restore %s: the oldest backup of %s is of %s (ganglion backup list %[2]s)", key, of, list[0].Taken.UTC().Format(time.RFC3339))
}
