package client

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// This file backs up and restores the apps of a set. An app writes a file before the row that names
// it, so no row lacks its file if the database is taken first.

// backupRanks returns the place of each app in the order of backups. An app comes after those that it
// needs. One with a shared volume comes after its equals, and one with backup.files after all others:
// neither is a database.
func backupRanks(apps []intent.App) map[string]int {
	byName := map[string]intent.App{}
	for _, a := range apps {
		byName[a.Name] = a
	}
	ranks := map[string]int{}
	for _, a := range apps {
		reached := map[string]bool{a.Name: true}
		var reach func(intent.App)
		reach = func(user intent.App) {
			needs := slices.Clone(user.After)
			for _, ref := range user.References() {
				needs = append(needs, ref.App)
			}
			for _, name := range needs {
				if other, ok := byName[name]; ok && !reached[name] {
					reached[name] = true
					reach(other)
				}
			}
		}
		reach(a)
		shared := 0
		for _, v := range a.Volumes {
			if v.Shared {
				shared = 1
			}
		}
		for name := range reached { // an app reaches more than each app that it needs
			if _, saved := byName[name].Backup(); saved {
				ranks[a.Name] += 2
			}
		}
		ranks[a.Name] += shared
		if b, _ := a.Backup(); b.Files {
			ranks[a.Name] += 2 * len(apps)
		}
	}
	return ranks
}

// savedCopy is a copy that has backups.
type savedCopy struct {
	topology.CopyData
	app  string
	rank int
}

// savedCopies returns the copies of a set that have backups, by rank.
func (c *Client) savedCopies(ctx context.Context, verb, set string) (list []savedCopy, err error) {
	in, err := c.Declared(ctx, Selection{Set: set})
	if err != nil {
		return nil, err
	}
	ranks := backupRanks(in.Apps)
	for _, app := range in.Apps {
		if _, saved := app.Backup(); !saved {
			if app.KeepsData() {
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
			if d.Backup != nil {
				list = append(list, savedCopy{d, app.Name, ranks[app.Name]})
			}
		}
	}
	if len(list) == 0 {
		return nil, api.Invalidf("%s project %s: none of its copies has a backup; add backup { to = \"TARGET\" } to a volume", verb, set)
	}
	slices.SortStableFunc(list, func(a, b savedCopy) int { return cmp.Compare(a.rank, b.rank) })
	return list, nil
}

// BackUpSet backs up the apps of a set one after the other, each after those that it needs. It goes on
// after a failure, and returns the copies that are saved with the first error. timeout is as in Wait.
func (c *Client) BackUpSet(ctx context.Context, set string, timeout time.Duration) (saved []topology.CopyData, err error) {
	copies, err := c.savedCopies(ctx, "back up", set)
	for _, cp := range slices.CompactFunc(copies, func(a, b savedCopy) bool { return a.app == b.app }) {
		var result Result
		change, failure := c.BackUp(ctx, cp.app)
		if failure == nil {
			result, failure = change.Wait(ctx, timeout)
		}
		switch {
		case failure == nil:
			saved = append(saved, slices.DeleteFunc(result.Apps[0].Data, func(d topology.CopyData) bool { return d.Backup == nil })...)
		case err == nil:
			err = failure
		case ctx.Err() == nil:
			c.notifyf(NoticeWarning, "%v", failure)
		}
	}
	return saved, err
}

// SetRestoreRequest selects the backups of a set. Only Set is required.
type SetRestoreRequest struct {
	Set          string
	Target, Mesh string    // as in api.BackupChoice
	At           time.Time // likewise
	Host         string    // as in api.RecoverRequest
	// Choose is called for each copy with several series of backups. It returns last, which ends the
	// default series, or one of doubt.Others. Without it, the default is taken with a warning.
	Choose func(last api.Backup, doubt api.BackupDoubt) (api.Backup, error)
}

// SetRestore is the plan to restore the copies of a set.
type SetRestore struct {
	Copies   []api.RecoverResponse // of dry runs, in the order of their backups
	Warnings []string

	client *Client
	req    SetRestoreRequest
}

// PlanSetRestore chooses backups that fit together: none is newer than that of an app which needs it.
// It changes nothing, and fails if one copy cannot be restored.
func (c *Client) PlanSetRestore(ctx context.Context, req SetRestoreRequest) (*SetRestore, error) {
	copies, err := c.savedCopies(ctx, "restore", req.Set)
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
		backups, err := plan.seriesOf(cp, all)
		if err != nil {
			return nil, err
		}
		series = append(series, rankedSeries{cp.rank, backups})
	}
	chosen, warnings := fitting(series)
	plan.Warnings = append(plan.Warnings, warnings...)
	for _, b := range chosen {
		planned, err := plan.recover(ctx, b, true)
		if err != nil {
			return nil, err
		}
		plan.Copies, plan.Warnings = append(plan.Copies, planned.Response), append(plan.Warnings, planned.Response.Warnings...)
	}
	return plan, nil
}

// seriesOf returns the backups among which the plan chooses for a copy, oldest first.
func (p *SetRestore) seriesOf(cp savedCopy, all api.Backups) ([]api.Backup, error) {
	target := cmp.Or(p.req.Target, cp.Backup.Target)
	for _, t := range all.Targets {
		if t.Name == target && t.Error != "" {
			return nil, api.Errorf(api.CodeRejected, "restore %s: backup target %s: %s", cp.Copy, t.Name, t.Error)
		}
	}
	list := slices.DeleteFunc(slices.Clone(all.Backups), func(b api.Backup) bool { return b.Copy != cp.Copy || b.Target != target })
	series, doubt := api.ChooseSeries(list, cp.Lineage, p.req.At)
	switch {
	case len(series) == 0:
		return nil, api.Errorf(api.CodeNotFound, "restore project %s: there is no such backup of %s (ganglion backup list %[2]s); restore the other apps one by one", p.req.Set, cp.Copy)
	case len(doubt.Others) == 0 || p.req.Choose == nil:
		p.Warnings = append(p.Warnings, doubt.Warnings()...)
		return series, nil
	}
	last, err := p.req.Choose(series[len(series)-1], doubt)
	if err != nil {
		return nil, err
	}
	if series = api.SeriesOf(list, last.Lineage); !slices.Contains(series, last) {
		return nil, api.Invalidf("restore %s: the chosen backup is not one of this copy", cp.Copy)
	}
	return series[:slices.Index(series, last)+1], nil
}

type rankedSeries struct {
	rank    int
	backups []api.Backup // oldest first; not empty
}

// fitting returns the last backup of each series that is not newer than a chosen one of a higher rank.
// The list is ordered by rank.
func fitting(list []rankedSeries) (chosen []api.Backup, warnings []string) {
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
			warnings = append(warnings, misfit(last.Copy, bound.Copy))
		default:
			chosen[i] = s.backups[n-1]
			warnings = append(warnings, fmt.Sprintf("%s has a backup of %s, which may name files that the backup of %s lacks; to take it anyway, run afterwards: ganglion backup restore %[1]s --id %[4]s",
				last.Copy, last.Taken.UTC().Format(time.RFC3339), bound.Copy, last.ID))
		}
	}
	return chosen, warnings
}

func misfit(rows, files string) string {
	return fmt.Sprintf("the backup of %s is newer than that of %s, and may name files that are not there", rows, files)
}

func (p *SetRestore) recover(ctx context.Context, b api.Backup, dry bool) (*Change[api.RecoverResponse], error) {
	return p.client.Recover(ctx, b.Copy, api.RecoverRequest{Host: p.req.Host, DryRun: dry, Backup: &api.BackupChoice{Target: b.Target, Mesh: p.req.Mesh, ID: b.ID}})
}

// Run restores the copies, and waits until they are ready. It returns those that have got their data,
// also with an error. The database comes last, so that no row stays whose file a later step replaces.
func (p *SetRestore) Run(ctx context.Context, timeout time.Duration) (done []api.RecoverResponse, err error) {
	var changes []*Change[api.RecoverResponse]
	for _, planned := range slices.Backward(p.Copies) {
		change, err := p.recover(ctx, *planned.Backup, false)
		if err != nil {
			return done, err
		}
		// A copy may be ready only with the data of the next one, and a group may wait for it.
		if changes = append(changes, change); change.Response.Waits == "" {
			arrival := *change
			arrival.goal.judge = func(_ context.Context, list []AppStatus) verdict { return judgeArrival(change.Response, list) }
			if _, err := arrival.Wait(ctx, timeout); err != nil {
				return done, fmt.Errorf("restore %s: %w", planned.Copy, err)
			}
		}
		done = append(done, change.Response)
	}
	for _, change := range slices.Backward(changes) {
		if _, err := change.Wait(ctx, timeout); err != nil {
			return done, fmt.Errorf("start %s: %w", change.Response.Copy, err)
		}
	}
	return done, nil
}

// misfits returns a warning for each restored copy of a set whose backup is newer than that of a copy
// with a higher rank.
func misfits(apps []topology.App, restored []api.Backup) (warnings []string) {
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
			ranks[set] = backupRanks(sets[set])
		}
		if i := slices.IndexFunc(restored, func(files api.Backup) bool {
			other, _, _ := strings.Cut(files.Copy, "/")
			return ranks[set][other] > ranks[set][app] && files.Taken.Before(b.Taken)
		}); i >= 0 {
			warnings = append(warnings, misfit(b.Copy, restored[i].Copy)+"; to go back to backups that fit together: ganglion backup restore "+set+"/")
		}
	}
	return warnings
}
