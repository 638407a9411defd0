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
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/backups"
	"github.com/ganglion-mesh/ganglion/agent/copies"
	"github.com/ganglion-mesh/ganglion/agent/internal/dump"
	"github.com/ganglion-mesh/ganglion/agent/mirrors"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/container"
	"github.com/ganglion-mesh/ganglion/workload/restic"
)

const (
	// spaceReserve is how many bytes of disk a restore test must leave free for the running apps.
	spaceReserve    = 256 << 20
	spaceCheckEvery = 100 * time.Millisecond
	// restoreTestTimeout limits the duration of a whole restore test, in case loading a dump hangs.
	restoreTestTimeout = 24 * time.Hour
)

// runRestoreTest restores a backup and tests the app on it. It leaves the files for the caller to remove.
func (t *RestoreTester) runRestoreTest(ctx context.Context, assigned topology.HostAssignments, test topology.ProofOrder) (result topology.ProofResult, err error) {
	key := test.Assignment.Placement.Key()
	repo, backup, err := t.findBackup(ctx, assigned, test)
	if err != nil {
		return result, err
	}
	result.Snapshot = backup.ID

	id := workload.CopyID(key).RestoreTestID()
	if err := t.cfg.AwaitNoScratch(ctx, id); err != nil {
		return result, err
	}
	t.removeScratchFiles() // the app of an earlier test may have written files while it was stopping
	dir := t.cfg.CopyDir(id)
	if err := errors.Join(os.MkdirAll(filepath.Dir(dir), 0o711), os.Mkdir(dir, 0o700)); err != nil {
		return result, err
	}
	ctx, stop := guardDiskSpace(ctx, assigned.Host, dir, backup.OnDisk)
	defer func() {
		if cause := stop(); err != nil {
			err = fmt.Errorf("backup %s: %w", backup.ID, cmp.Or(cause, err))
		}
	}()

	begun := time.Now()
	restored := func() { result.RestoreMS = time.Since(begun).Milliseconds() }
	if result.FilesOnly, err = t.restoreBackup(ctx, repo, backup.ID, dir, test); err != nil {
		return result, err
	}
	if err := prepareRestoredFiles(dir, backup, test); err != nil || result.FilesOnly != "" {
		restored()
		return result, err
	}

	req := copies.RestoreTest{Assignment: test.Assignment, NoRoot: assigned.ImageRootOff, Restored: restored, HostImage: t.cfg.ImageDir}
	if v := test.Backup.Verify; v != nil {
		req.Command = v.Command
	}
	if test.Assignment.Spec.Run.Image == "" {
		if req.HostBinds, err = container.WriteHostImage(req.HostImage, t.cfg.Hidden); err != nil {
			return result, err
		}
	}
	err = t.cfg.RunScratch(ctx, req)
	return result, err
}

// restoreBackup restores a backup into dir. Some apps cannot be started for a test. For those it also verifies the files against
// the backup, and returns why the app cannot be started.
func (t *RestoreTester) restoreBackup(ctx context.Context, repo restic.Repository, backup, dir string, test topology.ProofOrder) (skipAppReason string, err error) {
	if skipAppReason = t.whyAppCannotBeTested(test); skipAppReason == "" {
		if err := repo.RunRestoreTest(ctx, backup, dir, false); err != nil {
			return "", err
		}
		// Check again, because the restore takes time. A host socket that has appeared meanwhile could let the app reach
		// outside its sandbox.
		if skipAppReason = t.whyAppCannotBeTested(test); skipAppReason == "" {
			return "", nil
		}
	}
	return skipAppReason, repo.RunRestoreTest(ctx, backup, dir, true)
}

func (t *RestoreTester) findBackup(ctx context.Context, assigned topology.HostAssignments, test topology.ProofOrder) (restic.Repository, restic.Snapshot, error) {
	target, _ := assigned.Target(test.Backup.To)
	repo, err := t.cfg.Repository(ctx, target)
	if err != nil {
		return repo, restic.Snapshot{}, err
	}
	list, err := repo.Snapshots(ctx)
	if err != nil {
		return repo, restic.Snapshot{}, err
	}
	key := test.Assignment.Placement.Key()
	backup, found := backups.LatestRestorableSnapshot(list, backups.SnapshotSubjectForCopy(t.cfg.Mesh, key), t.cfg.MeshID, test.Lineage)
	if !found {
		return repo, backup, fmt.Errorf("%s has no backup of the present data; run ganglion backup now %s", test.Backup.To, key)
	}
	return repo, backup, nil
}

// guardDiskSpace keeps a restore test from filling the disk that holds dir. The returned context is cancelled at once if the
// backup does not fit, or later if free space drops below spaceReserve. It also expires after restoreTestTimeout. The stop
// function ends the monitoring and returns why the context was cancelled, if it was.
func guardDiskSpace(parent context.Context, host, dir string, neededBytes int64) (_ context.Context, stop func() error) {
	ctx, cancel := context.WithCancelCause(parent)
	full := fmt.Errorf("host %s has too little free space for a scratch copy: %s", host, topology.DataSize(durable.AvailableBytes(dir)))
	if durable.AvailableBytes(dir) < neededBytes+spaceReserve {
		cancel(full)
	}

	var watching sync.WaitGroup
	watching.Go(func() {
		for begun := time.Now(); sleep.For(ctx, spaceCheckEvery); {
			if durable.AvailableBytes(dir) < spaceReserve {
				cancel(full)
			} else if time.Since(begun) > restoreTestTimeout {
				cancel(fmt.Errorf("the proof has not ended within %v", restoreTestTimeout))
			}
		}
	})
	return ctx, func() error {
		cause := context.Cause(ctx)
		cancel(nil)
		watching.Wait()
		return cause
	}
}

// prepareRestoredFiles prepares restored files for the app as a real restore does, and fails if there are no files.
func prepareRestoredFiles(dir string, backup restic.Snapshot, test topology.ProofOrder) error {
	if backup.Dump {
		if test.Backup.Dump == nil {
			return errors.New("it is a dump, and the app no longer declares a command that reads it")
		}
		_, err := dump.MarkForLoading(dir, restic.DumpName, test.Backup.Dump.Restore)
		return err
	}

	if err := mirrors.AlignBackupVolumeDirs(dir, test.Assignment.Spec.VolumeDirs()); err != nil {
		return err
	}
	for _, volume := range test.Assignment.Spec.VolumeDirs() {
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
