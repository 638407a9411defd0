package backups

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/data/series"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

// checkParts is the number of checks that together read all data of a repository.
const checkParts = 30

// LastCheckReport returns the report of the last check of a target since this host became the leader.
func (mgr *Manager) LastCheckReport(target string) api.CheckReport {
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	if w := mgr.workers[target]; w != nil {
		return w.lastReport
	}
	return api.CheckReport{}
}

// checkAndPruneRepository checks the repository and one part of its data, and then removes old backups. It removes them only after a good
// check, because in a damaged repository the old backups may be the only good ones.
func (w *targetWorker) checkAndPruneRepository(ctx context.Context, repo restic.Repository, part, parts int) error {
	select {
	case w.manager.checks <- struct{}{}:
		defer func() { <-w.manager.checks }()
	case <-ctx.Done():
		return ctx.Err()
	}

	report := api.CheckReport{Parts: parts}
	defer func() {
		w.manager.mu.Lock()
		defer w.manager.mu.Unlock()
		w.lastReport = report
	}()
	if err := repo.Check(ctx, part, parts); err != nil {
		return err
	}

	// Read the hosts' reports before listing the repository, so that every reported backup must be in the listing.
	state := w.node.State()
	reported := planner.LastBackups(state, w.manager.cfg.Observe(state), w.target)
	list, err := repo.Snapshots(ctx)
	if err != nil {
		return err
	}
	if err := checkLastBackups(state, w.target, reported, list, time.Now()); err != nil {
		return err
	}
	if report.Copies = len(reported); repo.AppendOnly {
		return nil
	}
	// The leader may have no report, as after an election, and then misses no backup. A prune would delete all data of
	// snapshots that somebody can still put back.
	if len(list) == 0 {
		return nil
	}

	if state, err = w.manager.cfg.Raft.LinearizableState(ctx); err != nil { // confirm leadership: a deposed leader must not apply an outdated retention policy
		return err
	}
	old := expiredSnapshots(state, w.target, list, time.Now())
	if err := repo.Forget(ctx, old); err != nil {
		return err
	}
	report.Removed = snapshotsToBackups(state, w.target, old)
	return repo.Prune(ctx)
}

// checkLastBackups returns an error if backups have vanished from the repository. For each copy, the snapshots must include
// the last backup that its host reported, or a newer one. A newer one does not count if it is dated in the future. If the
// mesh's own state was ever backed up here, at least one snapshot of it must exist.
func checkLastBackups(state *state.State, target string, reported map[topology.CopyKey]time.Time, snapshots []restic.Snapshot, now time.Time) error {
	saved := map[string][]time.Time{}
	for _, s := range snapshots {
		if s.Mesh == state.MeshName() && !isFromUnrelatedMesh(state, s) {
			saved[s.Name] = append(saved[s.Name], s.Taken.Truncate(time.Millisecond)) // hosts report times in whole milliseconds
		}
	}

	var lost []string
	horizon := now.Add(series.ClockSkew)
	for key, last := range reported {
		sameOrLater := func(taken time.Time) bool { return taken.Equal(last) || taken.After(last) && !taken.After(horizon) }
		if !slices.ContainsFunc(saved[key.String()], sameOrLater) {
			lost = append(lost, key.String())
		}
	}
	if len(lost) > 0 {
		slices.Sort(lost)
		return fmt.Errorf("the repository lacks the last backup of %s; find out what has removed it, and run ganglion backup now %s", phrase.List(lost), lost[0])
	}

	if t, _ := state.BackupTarget(target); t.Spec.Mesh != nil && t.Mesh.Done != 0 && len(saved[restic.MeshSubject]) == 0 {
		return errors.New("the repository lacks the backups of the mesh; find out what has removed them, and run ganglion backup mesh")
	}
	return nil
}
