//go:build linux

package mirrors

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/data/backups"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/data/transfer"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/spec/cron"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/dumpfile"
)

const (
	backupFile   = "backup.json" // record of the last backup, stored in the mirror's directory
	backupFormat = 1

	// The wait after a failed backup grows from backupRetry to maxBackupRetry.
	backupRetry    = 15 * time.Second
	maxBackupRetry = 15 * time.Minute
	// lockGrace is how long a scheduled backup quietly retries while the restic repository is locked. Such a lock is normal
	// while the leader prunes old backups.
	lockGrace = 30 * time.Minute
	// The scheduled backups of a set of apps are staggered: each is delayed by rankDelay for every app that comes before it
	// in the set, up to maxRankDelay.
	rankDelay    = 5 * time.Second
	maxRankDelay = 30 * time.Second
	// clockCheck bounds a wait for a scheduled time, because the wall clock may be changed meanwhile.
	clockCheck = 10 * time.Minute
)

// backupRecord describes the last backup of a copy. It is saved on disk.
type backupRecord struct {
	Repository string    `json:"repository"`
	Snapshot   string    `json:"snapshot"`
	Taken      int64     `json:"taken"`  // when the backed-up data was captured, in Unix milliseconds
	Began      time.Time `json:"began"`  // when the backup started, by this host's clock
	Served     uint64    `json:"served"` // the last user request that this backup fulfils (state.BackupOrder.Requested)

	RepositoryID string `json:"repository_id,omitempty"` // ID of the restic repository; empty if it was not recorded

	// Filled, Database and Vanished describe a file backup made on the host that runs the copy.
	Filled   uint64 `json:"filled,omitempty"` // ID of the copy's data (state.Data.ID) if its volumes were not empty; otherwise 0
	Database string `json:"database,omitempty"`
	Vanished string `json:"vanished,omitempty"`

	Method string `json:"method,omitempty"` // how the backup was made (see backupMethodID); empty if that was not recorded
}

// backupMethodID identifies how a backup is made: by a dump command, from files, or from a mirror. When that changes, a backup
// runs at once, so that a failure shows early.
func backupMethodID(b intent.Backup) string {
	switch {
	case b.Dump != nil:
		return fmt.Sprintf("dump %.8x", sha256.Sum256(fmt.Appendf(nil, "%q", b.Dump.Command)))
	case b.Files:
		return "files"
	}
	return "mirror"
}

// dueIn returns the time until the next backup is due, at most clockCheck, given that r is the last one. It returns 0 if a
// user has requested a backup, or the repository or method has changed.
func (r backupRecord) dueIn(o state.BackupOrder, repository string, now time.Time) time.Duration {
	if r.Repository != repository || r.Served < o.Requested || r.Began.After(now) || r.Method != "" && r.Method != backupMethodID(o.Backup) {
		return 0
	}
	schedule, err := cron.Parse(o.Backup.Schedule)
	if next := schedule.Next(r.Began); err == nil && !next.IsZero() {
		return min(next.Sub(now)+min(time.Duration(o.Rank)*rankDelay, maxRankDelay), clockCheck)
	}
	return clockCheck
}

func (r backupRecord) toReport() state.BackupObs {
	return state.BackupObs{Snapshot: r.Snapshot, Taken: r.Taken, Served: r.Served, Database: r.Database, Vanished: r.Vanished}
}

// backupSource supplies the data for the backups of a copy, either from its mirror or directly on the host that runs it.
type backupSource interface {
	// backupAssignment returns the backup settings that the leader has assigned for this copy. Their target is empty while this
	// host should make no backups.
	backupAssignment() state.BackupOrder
	updateBackupStatus(change func(*state.BackupObs))
	// awaitReadyForBackup reports whether the data is ready for a backup. If not, it waits for a change before it returns.
	awaitReadyForBackup(ctx context.Context, requested bool) bool
	// makeBackup makes a backup and returns a record of the snapshot. The caller fills in the repository and the scheduling
	// fields. If the backup succeeded with a problem, save returns both a record and an error. Backups to one target run one
	// at a time; save may call yield to let the next one begin early.
	makeBackup(ctx context.Context, o state.BackupOrder, repo restic.Repository, last backupRecord, yield func()) (backupRecord, error)
}

// backupSeries schedules and makes the backups of one copy.
type backupSeries struct {
	manager *Manager
	source  backupSource
	path    string          // file that stores the backupRecord of the last backup
	wake    <-chan struct{} // signalled when the assignments change
}

// loadLastBackupRecord reads the record of the last backup and adds it to the report. It returns the zero record if there is none, which
// makes a backup due.
func (b backupSeries) loadLastBackupRecord() (last backupRecord) {
	if durable.Read(b.path, backupFormat, &last) != nil {
		return backupRecord{}
	}
	b.source.updateBackupStatus(func(obs *state.BackupObs) { *obs = last.toReport() })
	return last
}

// run makes the copy's scheduled and requested backups until ctx ends. It idles while no backup target is assigned.
func (b backupSeries) run(ctx context.Context, last backupRecord) {
	var failed backupFailure
	for served := last.Served; ctx.Err() == nil; {
		o := b.source.backupAssignment()
		s, _ := b.manager.currentAssignments()
		target, _ := s.Target(o.Backup.To)
		attempt, requested := fmt.Sprint(target, o.Requested, backupMethodID(o.Backup)), o.Requested > served

		if last.RepositoryID != "" && target.Spec.Repository == last.Repository && target.RepositoryID != last.RepositoryID {
			last = backupRecord{Served: last.Served} // the repository was replaced, so it lacks the recorded backup
			b.source.updateBackupStatus(clearLastSnapshot)
		}
		if last.Repository != "" && target.Spec.Repository != "" && target.Spec.Repository != last.Repository {
			b.source.updateBackupStatus(clearLastSnapshot)
		}

		due := last.dueIn(o, target.Spec.Repository, time.Now())
		switch {
		case o.Backup.To == "", target.Opening:
			waitForSignal(ctx, b.wake, clockCheck)
		case attempt == failed.attempt && time.Now().Before(failed.retryAt):
			waitForSignal(ctx, b.wake, time.Until(failed.retryAt))
		case due > 0 && failed.attempt == "":
			waitForSignal(ctx, b.wake, due)
		case b.source.awaitReadyForBackup(ctx, requested):
			err := restic.RetryWhileLocked(ctx, requested, func() error { return b.attemptBackup(ctx, o, target, &last) })
			if ctx.Err() != nil {
				return
			}
			now := last.toReport()
			served, now.Served, now.Why = o.Requested, o.Requested, failed.record(attempt, err, requested)
			b.source.updateBackupStatus(func(obs *state.BackupObs) { *obs = now })
			if now.Why != "" {
				b.manager.cfg.Logger.Warn("a backup has failed", "copy", o.Copy.String(), "why", now.Why)
			}
		}
	}
}

// clearLastSnapshot removes the last backup from a report, because the present repository does not have it.
func clearLastSnapshot(obs *state.BackupObs) { obs.Snapshot, obs.Taken = "", 0 }

// backupFailure tracks consecutive failed backups. The zero value means that the last backup did not fail.
type backupFailure struct {
	// attempt is a fingerprint of the failed backup's target, request and method. If it changes, the back-off is skipped.
	attempt string
	since   time.Time
	retryAt time.Time
}

// record takes the result of an attempt, and returns the reason to report.
func (f *backupFailure) record(attempt string, err error, requested bool) (why string) {
	if err == nil {
		*f = backupFailure{}
		return ""
	}
	now := time.Now()
	if f.attempt != attempt {
		f.attempt, f.since = attempt, now
	}
	f.retryAt = now.Add(min(max(now.Sub(f.since), backupRetry), maxBackupRetry))
	if restic.Locked(err) && !requested && now.Sub(f.since) < lockGrace {
		return ""
	}
	return err.Error()
}

// attemptBackup tries one backup. If that creates a snapshot, it stores the snapshot's record in *last and on disk.
func (b backupSeries) attemptBackup(ctx context.Context, o state.BackupOrder, target state.TargetOrder, last *backupRecord) error {
	if target.Spec.Name == "" {
		return fmt.Errorf("there is no backup target %q; declare it", o.Backup.To)
	}
	b.source.updateBackupStatus(func(obs *state.BackupObs) { obs.Running = true })

	lock := b.manager.targetLock(target.Spec.Name)
	yield := sync.OnceFunc(func() { <-lock })
	select {
	case lock <- struct{}{}:
		defer yield()
	case <-ctx.Done():
		return ctx.Err()
	}

	repo, err := b.manager.cfg.Repository(ctx, target)
	if err != nil {
		return err
	}
	began, before := time.Now(), *last
	if before.Repository != target.Spec.Repository {
		before = backupRecord{}
	}
	made, failure := b.source.makeBackup(ctx, o, repo, before, yield)
	if made.Snapshot == "" {
		return failure
	}

	made.Repository, made.Began, made.Served = target.Spec.Repository, began, o.Requested
	made.RepositoryID, made.Method = target.RepositoryID, backupMethodID(o.Backup)
	*last = made

	data, err := durable.Marshal(backupFormat, made)
	if err == nil {
		err = errors.Join(durable.MkdirAll(filepath.Dir(b.path), 0o700), durable.Replace(b.path, data, 0o600))
	}
	if err != nil { // harmless: without the record, a restarted agent just repeats the backup
		b.manager.cfg.Logger.Warn("record a backup", "copy", o.Copy.String(), "error", err)
	}
	return failure
}

func backupRecordFromSnapshot(s restic.Snapshot) backupRecord {
	return backupRecord{Snapshot: s.ID, Taken: s.Taken.UnixMilli(), Vanished: state.Clip(s.Vanished.String())}
}

func (l *localMirror) backupSeries() backupSeries {
	return backupSeries{manager: l.manager, source: l, path: filepath.Join(l.manager.mirrorDir(l.key), backupFile), wake: l.wakeBackups}
}

func (l *localMirror) backupAssignment() state.BackupOrder {
	return l.currentAssignment().BackupOrder()
}

func (l *localMirror) updateBackupStatus(change func(*state.BackupObs)) {
	l.updateStatus(func(obs *state.MirrorObs) { change(&obs.Backup) })
}

// awaitReadyForBackup lets a backup begin once the mirror has finished its initial sync, or at once if a user has requested the
// backup.
func (l *localMirror) awaitReadyForBackup(ctx context.Context, userRequested bool) bool {
	if userRequested || l.report().Taken != 0 {
		return true
	}
	waitForSignal(ctx, l.wakeBackups, clockCheck)
	return false
}

// makeBackup updates the mirror and then backs it up. A failed round does not stop the backup: the home may be lost,
// leaving the mirror as the only data. In that case save also returns an error, and it skips content that is already backed
// up.
func (l *localMirror) makeBackup(ctx context.Context, o state.BackupOrder, repo restic.Repository, last backupRecord, _ func()) (backupRecord, error) {
	var staleErr error
	if err := l.updateOnce(ctx); err != nil {
		staleErr = fmt.Errorf("its mirror is old: %s", l.manager.describeRoundFailure(l.currentAssignment(), err))
		if taken := l.report().Taken; taken == 0 || taken == last.Taken {
			return backupRecord{}, staleErr
		}
	}
	if emptied := l.report().Emptied; emptied != "" && staleErr == nil {
		staleErr = fmt.Errorf("it has older files of %s, whose directory was replaced by an empty one; if that is intended, put a file there", emptied)
	}
	snapshot, err := l.backUpMirror(ctx, o, repo)
	return backupRecordFromSnapshot(snapshot), cmp.Or(err, staleErr)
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
	paths, err := volumePaths(tree, assignment.Volumes)
	if err != nil {
		return restic.Snapshot{}, err
	}

	return repo.Backup(ctx, restic.Backup{
		BackupSource: backups.SnapshotSubjectForCopy(l.manager.cfg.Mesh, assignment.Copy), Labels: l.manager.backupLabels(assignment),
		Dir: tree, Paths: paths, Taken: st.Taken, UID: os.Getuid(), GID: os.Getgid(), Lineage: st.Label, OnDisk: st.Bytes,
		Progress: func(done, total int64) {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.obs.Backup.Done, l.obs.Backup.Total = done, total
		},
	})
}

func (mgr *Manager) backupLabels(o state.BackupOrder) restic.Labels {
	l := restic.Labels{MeshID: mgr.cfg.MeshID}
	if o.Backup.Dump == nil {
		l.Volumes = strings.Join(o.Volumes, " ")
	}
	return l
}

// volumePaths returns the paths that a backup includes from a copy's directory, or from its mirror.
func volumePaths(tree string, volumes []string) ([]string, error) {
	if dumpfile.IsWaitingToLoad(tree) {
		return nil, errors.New("the copy has yet to load its dump")
	}
	paths := slices.DeleteFunc(slices.Clone(volumes), func(dir string) bool { return !isRealDir(tree, dir) })
	if len(paths) == 0 {
		return nil, errors.New("the copy has no volume yet")
	}
	// A volume may have been prefilled with initial files. Back up the marker that records this, or a restored copy would
	// get those files again even if the app had deleted them.
	for _, dir := range paths {
		if info, err := os.Lstat(filepath.Join(tree, dir+workload.SourceRecord)); err == nil && info.Mode().IsRegular() {
			paths = append(paths, dir+workload.SourceRecord)
		}
	}
	return paths, nil
}

// isRealDir reports whether a path below tree is a directory, with no symbolic link on the way. The copy controls the tree,
// and restic would follow such a link as root.
func isRealDir(tree, dir string) bool {
	for ; dir != "."; dir = filepath.Dir(dir) {
		if info, err := os.Lstat(filepath.Join(tree, dir)); err != nil || !info.IsDir() {
			return false
		}
	}
	return true
}

// Restore downloads the requested backup into the empty directory dir. It fails if the volumes in the backup do not match
// those that the app declares.
func (mgr *Manager) Restore(ctx context.Context, o state.TransferOrder, dir string, progress func(done, total int64)) error {
	s, _ := mgr.currentAssignments()
	target, ok := s.Target(o.Source.Target)
	if !ok {
		return fmt.Errorf("there is no backup target %q; declare it", o.Source.Target)
	}
	repo, err := mgr.cfg.Repository(ctx, target)
	if err != nil {
		return err
	}

	if err := repo.Restore(ctx, o.Source.Snapshot, dir, progress); err != nil {
		return err
	}

	if o.Source.Dump != "" {
		return prepareRestoredDump(dir, o)
	}
	if err := AlignBackupVolumeDirs(dir, spec.VolumeDirs(o.Spec)); err != nil {
		return err
	}

	if os.Geteuid() != 0 {
		return nil
	}
	// Record the files' original owner on the directory. When the copy starts, the driver changes all files with that owner
	// to the copy's user.
	return os.Chown(dir, o.Source.UID, o.Source.GID)
}

// prepareRestoredDump prepares a restored dump for the copy's next start. It fails if less space is free than the dump takes, because
// the loaded data is seldom smaller.
func prepareRestoredDump(dir string, o state.TransferOrder) error {
	if len(o.Load) == 0 {
		return fmt.Errorf("app %s no longer declares backup.dump", o.Source.Dump)
	}
	size, err := dumpfile.MarkForLoading(dir, restic.DumpName, o.Load)
	if free := durable.AvailableBytes(dir); err == nil && free < size {
		return &transfer.FreeSpaceError{Dir: dir, Need: 2 * size, Free: free + size}
	}
	return err
}

// AlignVolumeDirs checks that restored data in tree fits the volume directories that an app wants. If both the data and the app
// have exactly one volume, it renames that directory to match.
func AlignVolumeDirs(tree string, wanted []string) error { return alignVolumeDirs(tree, wanted, false) }

// AlignBackupVolumeDirs is like AlignVolumeDirs, for data restored from a backup. The difference concerns the "state" directory,
// which every copy has but which need not be a volume. A backup contains only volumes, so here it always counts as one.
func AlignBackupVolumeDirs(tree string, wanted []string) error {
	return alignVolumeDirs(tree, wanted, true)
}

func alignVolumeDirs(tree string, wanted []string, stateIsVolume bool) error {
	present := []string{"state"}
	entries, _ := os.ReadDir(filepath.Join(tree, "volumes")) // the volumes directory may not exist
	for _, e := range entries {
		present = append(present, filepath.Join("volumes", e.Name()))
	}
	present = slices.DeleteFunc(present, func(dir string) bool { return !isRealDir(tree, dir) })
	if len(present) > 1 && present[0] == "state" && isEmptyDir(filepath.Join(tree, "state")) { // every copy has a state directory, which is usually empty
		present = present[1:]
	}

	// Detect a renamed volume: the app declares a volume that the data lacks, while the data has files in a directory that
	// the app does not declare.
	unseen := slices.DeleteFunc(slices.Clone(present), func(dir string) bool { return slices.Contains(wanted, dir) })
	lacking := slices.ContainsFunc(wanted, func(dir string) bool { return !isRealDir(tree, dir) })
	renamed := lacking && slices.ContainsFunc(unseen, func(dir string) bool {
		return (dir != "state" || stateIsVolume) && !isEmptyDir(filepath.Join(tree, dir))
	})
	switch {
	case len(unseen) < len(present) && !renamed:
		return nil
	case len(present) != 1 || len(wanted) != 1:
		return fmt.Errorf("the data has the directories %q, and the app's volumes are %q; give the volumes the names and paths that they had", present, wanted)
	}

	root, err := os.OpenRoot(tree)
	if err != nil {
		return err
	}
	defer root.Close()
	_ = root.Remove(wanted[0]) // an empty state directory may be in the way of the rename
	err = errors.Join(root.MkdirAll(filepath.Dir(wanted[0]), 0o700), root.Rename(present[0], wanted[0]))
	_ = root.Rename(present[0]+workload.SourceRecord, wanted[0]+workload.SourceRecord) // move the marker of a prefilled volume too; it usually does not exist
	return err
}

func isEmptyDir(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	_, err = f.Readdirnames(1)
	return errors.Is(err, io.EOF)
}
