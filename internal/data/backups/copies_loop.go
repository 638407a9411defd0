//go:build linux

package backups

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/spec/cron"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/dumpfile"
)

const (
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
)

// Record describes the last backup of a copy. It is saved on disk.
type Record struct {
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
func (r Record) dueIn(o state.BackupOrder, repository string, now time.Time) time.Duration {
	if r.Repository != repository || r.Served < o.Requested || r.Began.After(now) || r.Method != "" && r.Method != backupMethodID(o.Backup) {
		return 0
	}
	schedule, err := cron.Parse(o.Backup.Schedule)
	if next := schedule.Next(r.Began); err == nil && !next.IsZero() {
		return min(next.Sub(now)+min(time.Duration(o.Rank)*rankDelay, maxRankDelay), clockCheck)
	}
	return clockCheck
}

func (r Record) toReport() state.BackupObs {
	return state.BackupObs{Snapshot: r.Snapshot, Taken: r.Taken, Served: r.Served, Database: r.Database, Vanished: r.Vanished}
}

// Supplier supplies the data for the backups of a copy, either from its mirror or directly on the host that runs it.
type Supplier interface {
	// BackupAssignment returns the backup settings that the leader has assigned for this copy. Their target is empty while this
	// host should make no backups.
	BackupAssignment() state.BackupOrder
	// UpdateBackupStatus changes the report of the backup.
	UpdateBackupStatus(change func(*state.BackupObs))
	// AwaitReadyForBackup reports whether the data is ready for a backup. If not, it waits for a change before it returns.
	AwaitReadyForBackup(ctx context.Context, requested bool) bool
	// MakeBackup makes a backup and returns a record of the snapshot. The caller fills in the repository and the scheduling
	// fields. If the backup succeeded with a problem, it returns both a record and an error. Backups to one target run one
	// at a time; it may call yield to let the next one begin early.
	MakeBackup(ctx context.Context, o state.BackupOrder, repo restic.Repository, last Record, yield func()) (Record, error)
}

// Loop schedules and makes the backups of one copy.
type Loop struct {
	copies *Copies
	source Supplier
	path   string          // file that stores the Record of the last backup
	wake   <-chan struct{} // signalled when the assignments change
}

// NewLoop returns the loop for one copy. The file at path stores the record of its last backup. A signal on wake means that
// the assignments have changed.
func (c *Copies) NewLoop(source Supplier, path string, wake <-chan struct{}) Loop {
	return Loop{copies: c, source: source, path: path, wake: wake}
}

// LastRecord reads the record of the last backup and adds it to the report. It returns the zero record if there is none, which
// makes a backup due.
func (b Loop) LastRecord() (last Record) {
	if durable.Read(b.path, backupFormat, &last) != nil {
		return Record{}
	}
	b.source.UpdateBackupStatus(func(obs *state.BackupObs) { *obs = last.toReport() })
	return last
}

// Run makes the copy's scheduled and requested backups until ctx ends. It idles while no backup target is assigned.
func (b Loop) Run(ctx context.Context, last Record) {
	var failed backupFailure
	for served := last.Served; ctx.Err() == nil; {
		o := b.source.BackupAssignment()
		target, _ := b.copies.cfg.Target(o.Backup.To)
		attempt, requested := fmt.Sprint(target, o.Requested, backupMethodID(o.Backup)), o.Requested > served

		if last.RepositoryID != "" && target.Spec.Repository == last.Repository && target.RepositoryID != last.RepositoryID {
			last = Record{Served: last.Served} // the repository was replaced, so it lacks the recorded backup
			b.source.UpdateBackupStatus(clearLastSnapshot)
		}
		if last.Repository != "" && target.Spec.Repository != "" && target.Spec.Repository != last.Repository {
			b.source.UpdateBackupStatus(clearLastSnapshot)
		}

		due := last.dueIn(o, target.Spec.Repository, time.Now())
		switch {
		case o.Backup.To == "", target.Opening:
			wakeup.Wait(ctx, b.wake, clockCheck)
		case attempt == failed.attempt && time.Now().Before(failed.retryAt):
			wakeup.Wait(ctx, b.wake, time.Until(failed.retryAt))
		case due > 0 && failed.attempt == "":
			wakeup.Wait(ctx, b.wake, due)
		case b.source.AwaitReadyForBackup(ctx, requested):
			err := restic.RetryWhileLocked(ctx, requested, func() error { return b.attemptBackup(ctx, o, target, &last) })
			if ctx.Err() != nil {
				return
			}
			now := last.toReport()
			served, now.Served, now.Why = o.Requested, o.Requested, failed.record(attempt, err, requested)
			b.source.UpdateBackupStatus(func(obs *state.BackupObs) { *obs = now })
			if now.Why != "" {
				b.copies.cfg.Logger.Warn("a backup has failed", "copy", o.Copy.String(), "why", now.Why)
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
func (b Loop) attemptBackup(ctx context.Context, o state.BackupOrder, target state.TargetOrder, last *Record) error {
	if target.Spec.Name == "" {
		return fmt.Errorf("there is no backup target %q; declare it", o.Backup.To)
	}
	b.source.UpdateBackupStatus(func(obs *state.BackupObs) { obs.Running = true })

	lock := b.copies.targetLock(target.Spec.Name)
	yield := sync.OnceFunc(func() { <-lock })
	select {
	case lock <- struct{}{}:
		defer yield()
	case <-ctx.Done():
		return ctx.Err()
	}

	repo, err := b.copies.cfg.Repository(ctx, target)
	if err != nil {
		return err
	}
	began, before := time.Now(), *last
	if before.Repository != target.Spec.Repository {
		before = Record{}
	}
	made, failure := b.source.MakeBackup(ctx, o, repo, before, yield)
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
		b.copies.cfg.Logger.Warn("record a backup", "copy", o.Copy.String(), "error", err)
	}
	return failure
}

// RecordOf returns the record of a backup that restic has made.
func RecordOf(s restic.Snapshot) Record {
	return Record{Snapshot: s.ID, Taken: s.Taken.UnixMilli(), Vanished: state.Clip(s.Vanished.String())}
}

// Labels returns the labels that a backup of the order gets.
func (c *Copies) Labels(o state.BackupOrder) restic.Labels {
	l := restic.Labels{MeshID: c.cfg.MeshID}
	if o.Backup.Dump == nil {
		l.Volumes = strings.Join(o.Volumes, " ")
	}
	return l
}

// VolumePaths returns the paths that a backup includes from a copy's directory, or from its mirror.
func VolumePaths(tree string, volumes []string) ([]string, error) {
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
