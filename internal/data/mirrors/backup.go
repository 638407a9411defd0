//go:build linux

package mirrors

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/data/backups"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
)

const (
	backupFile = "backup.json" // record of the last backup, stored in the mirror's directory
	// firstSyncCheck bounds the wait of a backup for the mirror's first round, after which the loop reads its order again.
	firstSyncCheck = 10 * time.Minute
)

// backupLoop returns the loop that backs the mirror up. The mirror is its backups.Supplier.
func (l *localMirror) backupLoop() backups.Loop {
	return l.manager.Backups.NewLoop(l, filepath.Join(l.manager.mirrorDir(l.key), backupFile), l.wakeBackups)
}

func (l *localMirror) BackupAssignment() state.BackupOrder {
	return l.currentAssignment().BackupOrder()
}

func (l *localMirror) UpdateBackupStatus(change func(*state.BackupObs)) {
	l.updateStatus(func(obs *state.MirrorObs) { change(&obs.Backup) })
}

// AwaitReadyForBackup lets a backup begin once the mirror has finished its initial sync, or at once if a user has requested the
// backup.
func (l *localMirror) AwaitReadyForBackup(ctx context.Context, userRequested bool) bool {
	if userRequested || l.report().Taken != 0 {
		return true
	}
	wakeup.Wait(ctx, l.wakeBackups, firstSyncCheck)
	return false
}

// MakeBackup updates the mirror and then backs it up. A failed round does not stop the backup: the home may be lost,
// leaving the mirror as the only data. In that case it also returns an error, and it skips content that is already backed
// up.
func (l *localMirror) MakeBackup(ctx context.Context, o state.BackupOrder, repo restic.Repository, last backups.Record, _ func()) (backups.Record, error) {
	var staleErr error
	if err := l.updateOnce(ctx); err != nil {
		staleErr = fmt.Errorf("its mirror is old: %s", l.manager.describeRoundFailure(l.currentAssignment(), err))
		if taken := l.report().Taken; taken == 0 || taken == last.Taken {
			return backups.Record{}, staleErr
		}
	}
	if emptied := l.report().Emptied; emptied != "" && staleErr == nil {
		staleErr = fmt.Errorf("it has older files of %s, whose directory was replaced by an empty one; if that is intended, put a file there", emptied)
	}
	snapshot, err := l.backUpMirror(ctx, o, repo)
	return backups.RecordOf(snapshot), cmp.Or(err, staleErr)
}

// backUpMirror runs restic on the volumes in the mirror, and keeps the mirror's tree unchanged meanwhile.
func (l *localMirror) backUpMirror(ctx context.Context, assignment state.BackupOrder, repo restic.Repository) (restic.Snapshot, error) {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	l.mu.Lock()
	l.endBackup = end
	l.mu.Unlock()

	tree, st, release, err := l.lockMirrorFiles(ctx)
	if err != nil {
		return restic.Snapshot{}, err
	}
	defer release()
	paths, err := backups.VolumePaths(tree, assignment.Volumes)
	if err != nil {
		return restic.Snapshot{}, err
	}

	return repo.Backup(ctx, restic.Backup{
		BackupSource: backups.SnapshotSubjectForCopy(l.manager.cfg.Mesh, assignment.Copy), Labels: l.manager.Backups.Labels(assignment),
		Dir: tree, Paths: paths, Taken: st.Taken, UID: os.Getuid(), GID: os.Getgid(), Lineage: st.Label, OnDisk: st.Bytes,
		Progress: func(done, total int64) {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.obs.Backup.Done, l.obs.Backup.Total = done, total
		},
	})
}
