package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/data/series"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// This file backs up and restores a group of apps that were applied together, such as a Compose project. Order matters. A
// web app typically stores an upload first, and then records it in its database. Backing up the database first thus ensures
// that every recorded upload is also in the backup of the files.

// backupOrderByApp returns the position of each app in the backup order. Lower ranks are backed up first.
func backupOrderByApp(apps []intent.App) map[string]int {
	return state.RankAppsForBackup(apps, func(a intent.App) bool { _, saved := a.Backup(); return saved })
}

// backedUpCopy is a copy that has backups.
type backedUpCopy struct {
	topology.CopyData
	app  string
	rank int
	// isClusterMember is set if the copy belongs to a running cluster (an app with peers) whose copies each have
	// their own backups.
	isClusterMember bool
}

// copiesWithBackups returns the selected apps' copies that have backups configured. They are sorted with dependencies, such
// as databases, first.
func (c *Client) copiesWithBackups(ctx context.Context, verb string, selection Selection) (list []backedUpCopy, err error) {
	declared, err := c.Declared(ctx, selection)
	if err != nil {
		return nil, err
	}

	ranks := backupOrderByApp(declared.Apps)
	for _, app := range declared.Apps {
		if _, saved := app.Backup(); !saved {
			if slices.ContainsFunc(app.OwnVolumes(), func(name string) bool { return !slices.Contains(app.NoBackup, name) }) {
				c.notifyf(NoticeWarning, "%s has a volume without a backup, and is left out", app.Name)
			}
			continue
		}
		st, err := c.Status(ctx, app.Name)
		if err != nil {
			return nil, err
		}
		if len(st.Data) == 0 {
			c.notifyf(NoticeWarning, "%s was never placed, and is left out", app.Name)
		}
		for _, d := range st.Data {
			if d.Backup != nil && !d.Backup.Retired {
				list = append(list, backedUpCopy{d, app.Name, ranks[app.Name], HasMembers(st) && st.State != topology.AppStopped})
			}
		}
	}

	if len(list) == 0 {
		return nil, api.Invalidf("%s %s: none of its copies has a backup; add backup { to = \"TARGET\" } to a volume",
			verb, cmp.Or(selection.Name, "project "+selection.Set))
	}
	slices.SortStableFunc(list, func(a, b backedUpCopy) int { return cmp.Compare(a.rank, b.rank) })
	return list, nil
}

// BackUpSet backs up a group of apps that were applied together. The leader first checks the backups of all apps. They are
// then taken one app at a time, dependencies first. If a backup fails, it continues with the rest, and the error lists the apps
// that have no new backup. It also fails if an app has data that no backup takes, unless App.NoBackup lists it.
// The result always lists the copies that succeeded. The timeout works as in Change.Wait.
func (c *Client) BackUpSet(ctx context.Context, set string, timeout time.Duration) (saved []topology.CopyData, err error) {
	copies, err := c.copiesWithBackups(ctx, "back up", Selection{Set: set})
	if err != nil {
		return nil, err
	}
	copies = slices.CompactFunc(copies, func(a, b backedUpCopy) bool { return a.app == b.app })
	all := c.NewBatch(set)
	for _, cp := range copies {
		all.BackUp(cp.app)
	}
	if err := all.Check(ctx); err != nil {
		return nil, err
	}

	var left []string
	for _, cp := range copies {
		var result Result
		change, failure := c.BackUp(ctx, cp.app)
		if failure == nil {
			result, failure = change.Wait(ctx, timeout)
		}
		switch {
		case failure == nil:
			saved = append(saved, slices.DeleteFunc(result.Apps[0].Data, func(d topology.CopyData) bool { return d.Backup == nil || d.Backup.Retired })...)
			continue
		case err == nil:
			err = failure
		case ctx.Err() == nil:
			c.notifyf(NoticeWarning, "%v", failure)
		}
		left = append(left, cp.app)
	}
	if err != nil {
		err = fmt.Errorf("%w; left without a new backup: %s", err, strings.Join(left, ", "))
		return saved, err
	}
	return saved, c.checkBackupIsWhole(ctx, set)
}

// checkBackupIsWhole fails if an app of a set has data that no backup takes, and that App.NoBackup does not list.
func (c *Client) checkBackupIsWhole(ctx context.Context, set string) error {
	list, err := c.Apps(ctx)
	if err != nil {
		return fmt.Errorf("back up project %s: look for data that was left out: %w", set, err)
	}
	var left []string
	for _, st := range list {
		if st.Set == set && len(st.WithoutBackup) > 0 {
			left = append(left, st.App+" ("+textfile.OneLine(strings.Join(st.WithoutBackup, ", "))+")")
		}
	}
	if len(left) == 0 {
		return nil
	}
	return failedf("back up project %s: no backup has the data of %s; keep it in a volume with a backup, "+
		"or list it in no_backup of the app (Compose: x-ganglion: {backup: false})", set, phrase.List(left))
}

// SetRestoreRequest says which backups to restore for a set, which is a group of apps that were applied together, such as
// a Compose project. One of the fields Set and App must be given; all other fields are optional.
type SetRestoreRequest struct {
	Set          string
	App          string    // the app whose copies to restore; an alternative to Set
	Target, Mesh string    // the backup target, and the mesh that made the backups; see api.BackupChoice
	At           time.Time // restore the last backups up to this time; see api.BackupChoice
	Host         string    // the host to restore on; see api.RecoverRequest
	RestoreQuestions
}

// SetRestore is a plan to restore all copies of a set of apps from backups.
type SetRestore struct {
	Copies   []api.RecoverResponse // the responses of dry runs, in backup order
	Warnings []string
	// Stops lists the clustered apps (those with peers). They stay stopped until all their copies have their data.
	Stops []string

	client *Client
	req    SetRestoreRequest
}

// PlanSetRestore chooses consistent backups for the apps of a set: no app's backup is newer than the backup of an app that
// depends on it. It changes nothing, and fails if any copy cannot be restored.
func (c *Client) PlanSetRestore(ctx context.Context, req SetRestoreRequest) (*SetRestore, error) {
	copies, err := c.copiesWithBackups(ctx, "restore", Selection{Set: req.Set, Name: req.App})
	if err != nil {
		return nil, err
	}
	all, err := c.Backups(ctx, api.BackupQuery{Target: req.Target, Mesh: req.Mesh})
	if err != nil {
		return nil, err
	}

	plan := &SetRestore{client: c, req: req}
	var series []rankedSeries
	for _, cp := range copies {
		backups, err := plan.candidateBackups(cp, all)
		if err != nil {
			return nil, err
		}
		series = append(series, rankedSeries{cp.rank, backups})
		if cp.isClusterMember && !slices.Contains(plan.Stops, cp.app) {
			plan.Stops = append(plan.Stops, cp.app)
		}
	}

	chosen, warnings := chooseConsistentBackups(series)
	plan.Warnings = append(plan.Warnings, warnings...)
	if i := slices.IndexFunc(chosen, func(b api.Backup) bool { return b.ProofFailed }); i >= 0 {
		return nil, api.Errorf(api.CodeRejected, "restore %s: backup %s has failed its proof; nothing was changed; choose an earlier time with --at "+
			"(ganglion backup list %[1]s), or restore that copy by itself: ganglion backup restore %[1]s --id %[2]s", chosen[i].Copy, chosen[i].ID)
	}

	// A dry run, in the order of Run, shows whether all copies can be restored.
	batch, planned := c.NewBatch(req.Set), make([]*Change[api.RecoverResponse], len(chosen))
	for i, b := range slices.Backward(chosen) {
		planned[i] = batch.Recover(b.Copy, plan.recoverRequest(b))
	}
	if err := batch.Check(ctx); err != nil {
		return nil, err
	}
	for _, p := range planned {
		p.Response.Revision = 0
		plan.Copies, plan.Warnings = append(plan.Copies, p.Response), append(plan.Warnings, p.Response.Warnings...)
	}
	return plan, nil
}

// candidateBackups returns the backups among which the plan chooses for a copy, oldest first.
func (r *SetRestore) candidateBackups(cp backedUpCopy, all api.Backups) ([]api.Backup, error) {
	target := cmp.Or(r.req.Target, cp.Backup.Target)
	for _, t := range all.Targets {
		if t.Name == target && t.Error != "" {
			return nil, api.Errorf(api.CodeRejected, "restore %s: backup target %s: %s", cp.Copy, t.Name, t.Error)
		}
	}

	list := slices.DeleteFunc(slices.Clone(all.Backups), func(b api.Backup) bool { return b.Copy != cp.Copy || b.Target != target })
	backups, doubt := series.ChooseSeries(list, cmp.Or(cp.Backup.Series, cp.Lineage), r.req.At)
	switch {
	case len(backups) == 0:
		return nil, api.Errorf(api.CodeNotFound, "restore %s: there is no such backup of %s (ganglion backup list %[2]s); restore the others one by one",
			cmp.Or(r.req.App, "project "+r.req.Set), cp.Copy)
	case len(doubt.Others) == 0 || r.req.Choose == nil:
		r.Warnings = append(r.Warnings, doubt.Warnings()...)
		return backups, doubt.CheckDefault(backups[len(backups)-1])
	}

	last, err := r.req.Choose(backups[len(backups)-1], doubt)
	if err != nil {
		return nil, err
	}
	if !slices.Contains(list, last) {
		return nil, api.Invalidf("restore %s: the chosen backup is not one of this copy", cp.Copy)
	}
	return series.LeadingUpTo(list, last), nil
}

type rankedSeries struct {
	rank    int
	backups []api.Backup // oldest first; not empty
}

// chooseConsistentBackups picks one backup for each copy, as recent as possible. A dependency, such as a database, should
// not get a newer backup than the apps that use it. A warning is returned if that is impossible, or if it rules out the
// newest backup. The list must have dependencies first.
func chooseConsistentBackups(list []rankedSeries) (chosen []api.Backup, warnings []string) {
	chosen = make([]api.Backup, len(list))
	for i, s := range slices.Backward(list) {
		var bound api.Backup
		for j, later := range chosen {
			if list[j].rank > s.rank && (bound.ID == "" || later.Taken.Before(bound.Taken)) {
				bound = later
			}
		}
		last := s.backups[len(s.backups)-1]
		switch n := slices.IndexFunc(s.backups, func(b api.Backup) bool { return bound.ID != "" && b.Taken.After(bound.Taken) }); n {
		case -1:
			chosen[i] = last
		case 0:
			chosen[i] = s.backups[0]
			warnings = append(warnings, backupMismatchWarning(last.Copy, bound.Copy))
		default:
			chosen[i] = s.backups[n-1]
			warnings = append(warnings, fmt.Sprintf("%s has a backup of %s, which may name files that the backup of %s lacks; "+
				"to take it anyway, run afterwards: ganglion backup restore %[1]s --id %[4]s",
				last.Copy, last.Taken.UTC().Format(time.RFC3339), bound.Copy, last.ID))
		}
	}
	return chosen, warnings
}

func backupMismatchWarning(newerCopyID, olderCopyID string) string {
	return fmt.Sprintf("the backup of %s is newer than that of %s, and may name files that are not there", newerCopyID, olderCopyID)
}

func (r *SetRestore) recoverRequest(b api.Backup) api.RecoverRequest {
	return api.RecoverRequest{Host: r.req.Host, WithPeers: len(r.Stops) > 0, Backup: &api.BackupChoice{Target: b.Target, Mesh: r.req.Mesh, ID: b.ID}}
}

// Run restores the copies, and waits until they are ready. Even on failure, it returns the copies restored so far.
// Before a dump is loaded into a running app, it backs up the app's present data.
func (r *SetRestore) Run(ctx context.Context, timeout time.Duration) (done []api.RecoverResponse, _ error) {
	for _, planned := range r.Copies {
		if err := r.client.savePresentData(ctx, planned, r.req.RestoreQuestions, timeout); err != nil {
			return nil, err
		}
	}

	done, err := r.restoreCopies(ctx, timeout)
	if err == nil || len(done) == len(r.Copies) {
		return done, err
	}
	var left []string
	for _, planned := range r.Copies[:len(r.Copies)-len(done)] {
		left = append(left, planned.Copy)
	}
	return done, fmt.Errorf("%w; %d of %d copies are restored; left to restore: %s; fix the cause, and %s",
		err, len(done), len(r.Copies), strings.Join(left, ", "), repeatRestoreAdvice(r.Copies))
}

// repeatRestoreAdvice says how to retry a failed restore with the same backups. Restoring into a running database
// first backs up its current data, and a plain retry would pick that new backup. In that case the advice pins the time with
// --at.
func repeatRestoreAdvice(copies []api.RecoverResponse) string {
	if !slices.ContainsFunc(copies, func(r api.RecoverResponse) bool { return r.Live }) {
		return "run the command again"
	}
	newest := slices.MaxFunc(copies, func(a, b api.RecoverResponse) int { return a.Taken.Compare(b.Taken) })
	return "run the command again with --at " + newest.Taken.UTC().Format(time.RFC3339)
}

// restoreCopies begins with the last copy. Dependencies such as databases are so restored last, and never refer to files that a
// later step replaces.
func (r *SetRestore) restoreCopies(ctx context.Context, timeout time.Duration) (done []api.RecoverResponse, err error) {
	// Stop clustered apps first, because a running member would overwrite a restored one. For the same reason they stay
	// stopped after a failure.
	if err := r.stopOrStartReplicatedApps(ctx, Stop, timeout); err != nil {
		return nil, err
	}
	stopped := len(r.Stops) > 0
	defer func() {
		if err != nil && stopped {
			err = fmt.Errorf("%w; %s stays stopped until a restore has succeeded and you run ganglion start", err, strings.Join(r.Stops, ", "))
		}
	}()

	var changes []*Change[api.RecoverResponse]
	for _, planned := range slices.Backward(r.Copies) {
		change, err := r.client.sendRecovery(ctx, planned.Backup.Copy, r.recoverRequest(*planned.Backup))
		if err != nil {
			return done, err
		}
		// Wait only until the data has arrived, not until the copy is ready. The copy, or a group of apps that share its
		// host, may first need the data of a copy that is restored later.
		if changes = append(changes, change); change.Response.Waits == "" {
			arrival := *change
			if !change.Response.Live {
				arrival.goal.judge = func(_ context.Context, list []AppStatus) progressVerdict {
					return judgeDataArrival(change.Response, list)
				}
			}
			if _, err := arrival.Wait(ctx, timeout); err != nil {
				return done, fmt.Errorf("restore %s: %w", planned.Copy, err)
			}
		}
		done = append(done, change.Response)
	}

	stopped = false
	if err := r.stopOrStartReplicatedApps(ctx, Start, timeout); err != nil {
		return done, err
	}
	for _, change := range slices.Backward(changes) {
		if _, err := change.Wait(ctx, timeout); err != nil {
			return done, fmt.Errorf("start %s: %w", change.Response.Copy, err)
		}
	}
	return done, nil
}

// stopOrStartReplicatedApps stops or starts the apps whose copies replicate data among themselves, and waits until that is done.
func (r *SetRestore) stopOrStartReplicatedApps(ctx context.Context, verb Verb, timeout time.Duration) error {
	batch, changes := r.client.newControlBatch(verb, "", r.Stops)
	if err := batch.Commit(ctx); err != nil {
		return err
	}
	for _, change := range changes {
		// A restore is the remedy for a lost host, and its plan has warned of a copy that may run on there. A wait
		// that has timed out has no result.
		if result, err := change.Wait(ctx, timeout); err != nil && (!errors.Is(err, errStopUnconfirmed) || len(result.Apps) == 0) {
			return err
		}
	}
	return nil
}

// backupMismatchWarnings warns about restored backups that may not match each other. An example is a database whose backup is
// newer than that of the app using it, and may therefore refer to missing files.
func backupMismatchWarnings(apps []state.App, restored []api.Backup) (warnings []string) {
	sets, setOf := map[string][]intent.App{}, map[string]string{}
	for _, a := range apps {
		sets[a.Set], setOf[a.Spec.Name] = append(sets[a.Set], a.Spec), a.Set
	}

	ranks := map[string]map[string]int{}
	for _, b := range restored {
		app, _, _ := strings.Cut(b.Copy, "/")
		set := setOf[app]
		if set == "" {
			continue
		} else if ranks[set] == nil {
			ranks[set] = backupOrderByApp(sets[set])
		}
		if i := slices.IndexFunc(restored, func(files api.Backup) bool {
			other, _, _ := strings.Cut(files.Copy, "/")
			return ranks[set][other] > ranks[set][app] && files.Taken.Before(b.Taken)
		}); i >= 0 {
			warnings = append(warnings, backupMismatchWarning(b.Copy, restored[i].Copy)+"; to go back to backups that fit together: ganglion backup restore "+set+"/")
		}
	}
	return warnings
}
