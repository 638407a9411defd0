//go:build linux

package proofs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/data/backups"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/data/series"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/spec/scratchcopy"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/container"
	"github.com/ganglion-mesh/ganglion/internal/workload/dumpfile"
)

// proofTimeout limits the duration of a whole proof, in case loading a dump hangs.
const proofTimeout = 24 * time.Hour

// runProof restores a backup and tests the app on it. It leaves the files for the caller to remove.
func (t *Prover) runProof(ctx context.Context, assigned state.HostAssignments, order state.ProofOrder) (result state.ProofResult, err error) {
	key := order.Assignment.Placement.Key()
	repo, backup, err := t.findBackup(ctx, assigned, order)
	if err != nil {
		return result, err
	}
	var entries int64
	if err := repo.Files(ctx, backup.ID, "", true, func(restic.File) error { entries++; return nil }); err != nil {
		return state.ProofResult{Snapshot: backup.ID}, fmt.Errorf("backup %s: %w", backup.ID, err)
	}

	id := workload.CopyID(key).RestoreTestID()
	if err := t.cfg.AwaitNoScratch(ctx, id); err != nil {
		return result, err
	}
	t.removeScratchFiles() // the app of an earlier test may have written files while it was stopping
	dir := t.cfg.CopyDir(id)
	if err := errors.Join(os.MkdirAll(filepath.Dir(dir), 0o711), os.Mkdir(dir, 0o700)); err != nil {
		return result, err
	}

	disk := scratchDisk{host: assigned.Host, dir: dir}
	if err := disk.checkRoom(backup.OnDisk, entries); err != nil {
		return result, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, proofTimeout, fmt.Errorf("the proof has not ended within %v", proofTimeout))
	defer cancel()
	guarded, stop := disk.guard(ctx)
	result, err = t.proveBackup(guarded, assigned, order, repo, backup, dir)
	if noRoom := stop(); err != nil && noRoom != nil {
		return state.ProofResult{}, noRoom // the result names no backup, because the backup may be sound
	} else if err != nil {
		err = fmt.Errorf("backup %s: %w", backup.ID, cmp.Or(context.Cause(ctx), err))
	}
	return result, err
}

// proveBackup restores a backup into dir, and runs a scratch copy on it if it may.
func (t *Prover) proveBackup(
	ctx context.Context, assigned state.HostAssignments, order state.ProofOrder, repo restic.Repository, backup restic.Snapshot, dir string,
) (result state.ProofResult, err error) {
	result.Snapshot = backup.ID
	begun := time.Now()
	restored := func() { result.RestoreMS = time.Since(begun).Milliseconds() }
	if result.FilesOnly, err = t.restoreBackup(ctx, repo, backup.ID, dir, order); err != nil {
		return result, err
	}
	if err := prepareRestoredFiles(dir, backup, order); err != nil || result.FilesOnly != "" {
		restored()
		return result, err
	}

	req := copies.RestoreTest{Assignment: order.Assignment, NoRoot: assigned.ImageRootOff, Restored: restored, HostImage: t.cfg.ImageDir}
	if v := order.Backup.Verify; v != nil {
		req.Command, req.CommandOnly = v.Command, v.FilesOnly
	}
	if req.CommandOnly {
		req.Assignment.Spec, result.FilesOnly = scratchcopy.ForFileTest(order.Assignment.Spec), whyAppIsNotStarted(order)
	}
	if order.Assignment.Spec.Run.Image == "" {
		if req.HostBinds, err = container.WriteHostImage(ctx, req.HostImage, req.Assignment.Spec.Run.User, t.cfg.Hidden); err != nil {
			return result, err
		}
	}
	err = t.cfg.RunScratch(ctx, req)
	result.FilesTested = req.CommandOnly && err == nil
	return result, err
}

// restoreBackup restores a backup into dir. Unless the app is going to start on the files, it also compares them with the backup.
// It returns why no scratch copy may run, or "".
func (t *Prover) restoreBackup(ctx context.Context, repo restic.Repository, backup, dir string, order state.ProofOrder) (whyNothingRuns string, err error) {
	why := t.whyNothingRuns(order)
	compared := why != "" || scratchcopy.TestsFiles(order.Backup.Verify)
	if err := repo.RunRestoreTest(ctx, backup, dir, compared); err != nil || why != "" {
		return why, err
	}

	// Check again, because the restore takes time. A host socket that has appeared meanwhile could let the scratch copy reach
	// outside its sandbox.
	if why = t.whyNothingRuns(order); why != "" && !compared {
		err = repo.RunRestoreTest(ctx, backup, dir, true)
	}
	return why, err
}

// findBackup returns the backup that a proof takes. It fails if the copy's last backup is gone from the repository.
func (t *Prover) findBackup(ctx context.Context, assigned state.HostAssignments, order state.ProofOrder) (restic.Repository, restic.Snapshot, error) {
	target, _ := assigned.Target(order.Backup.To)
	repo, err := t.cfg.Repository(ctx, target)
	if err != nil {
		return repo, restic.Snapshot{}, err
	}

	// Ask before listing the repository, so that the reported backup must be in the listing.
	key := order.Assignment.Placement.Key()
	reported, err := t.cfg.LastBackup(ctx, key)
	for err != nil && sleep.For(ctx, reportRetry) {
		t.cfg.Logger.Debug("ask the leader for the last backup", "copy", key.String(), "error", err)
		reported, err = t.cfg.LastBackup(ctx, key)
	}
	if err != nil {
		return repo, restic.Snapshot{}, err
	}
	list, err := repo.Snapshots(ctx)
	if err != nil {
		return repo, restic.Snapshot{}, err
	}

	backup, found := backups.LatestRestorableSnapshot(list, backups.SnapshotSubjectForCopy(t.cfg.Mesh, key), t.cfg.MeshID, order.Lineage)
	listed := slices.ContainsFunc(list, func(s restic.Snapshot) bool { return s.ID == reported.Snapshot })
	// hosts report whole milliseconds
	superseded := backup.Taken.After(reported.Taken.Add(time.Millisecond)) && backup.Taken.Before(time.Now().Add(series.ClockSkew))
	switch {
	case !found:
		err = fmt.Errorf("%s has no backup of the present data; run ganglion backup now %s", order.Backup.To, key)
	case reported.Snapshot != "" && !listed && !superseded:
		err = fmt.Errorf("%s lacks the last backup, %s; find out what has removed it, and run ganglion backup now %s", order.Backup.To, reported.Snapshot, key)
	}
	return repo, backup, err
}

// prepareRestoredFiles prepares restored files for the app as a real restore does, and fails if there are no files.
func prepareRestoredFiles(dir string, backup restic.Snapshot, order state.ProofOrder) error {
	if backup.Dump {
		if order.Backup.Dump == nil {
			return errors.New("it is a dump, and the app no longer declares a command that reads it")
		}
		_, err := dumpfile.MarkForLoading(dir, restic.DumpName, order.Backup.Dump.Restore)
		return err
	}

	if err := backups.AlignBackupVolumeDirs(dir, spec.VolumeDirs(order.Assignment.Spec)); err != nil {
		return err
	}
	for _, volume := range spec.VolumeDirs(order.Assignment.Spec) {
		if hasFile(filepath.Join(dir, volume)) {
			return nil
		}
	}
	return errors.New("it has no file")
}

func hasFile(dir string) (found bool) {
	_ = filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error { // a missing volume directory counts as having no files
		if found = err == nil && !e.IsDir(); found {
			return fs.SkipAll
		}
		return nil
	})
	return found
}
