//go:build linux

package mirrors

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/backups"
	"github.com/ganglion-mesh/ganglion/agent/internal/dump"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent/cron"
	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/restic"
	"github.com/ganglion-mesh/ganglion/workload/transfer"
)

const (
	backupFile   = "backup.json" // in the directory of a mirror
	backupFormat = 1

	// The wait after a failed backup grows from backupRetry to backupRetryMost.
	backupRetry     = 15 * time.Second
	backupRetryMost = 15 * time.Minute
	// lockPatience is for how long a locked repository is not reported: the leader locks it to prune.
	lockPatience = 30 * time.Minute
	// clockCheck bounds a wait for a time of day, because the clock may be set.
	clockCheck = 10 * time.Minute
)

// backupRecord is the last backup of a series.
type backupRecord struct {
	Repository string    `json:"repository"`
	Snapshot   string    `json:"snapshot"`
	Taken      int64     `json:"taken"`  // of its content
	Began      time.Time `json:"began"`  // by this host's clock
	Served     uint64    `json:"served"` // topology.BackupOrder.Requested

	RepositoryID string `json:"repository_id,omitempty"` // empty: it was not recorded yet

	// Of a backup of files at the home:
	Filled   uint64 `json:"filled,omitempty"` // topology.Data.ID, if its volumes had a file
	Database string `json:"database,omitempty"`
}

// dueIn returns the time until the next backup of an order into a repository.
func (r backupRecord) dueIn(o topology.BackupOrder, repository string, now time.Time) time.Duration {
	if r.Repository != repository || r.Served < o.Requested || r.Began.After(now) {
		return 0
	}
	schedule, err := cron.Parse(o.Backup.Schedule)
	if next := schedule.Next(r.Began); err == nil && !next.IsZero() {
		return min(next.Sub(now), clockCheck)
	}
	return clockCheck
}

func (r backupRecord) obs() topology.BackupObs {
	return topology.BackupObs{Snapshot: r.Snapshot, Taken: r.Taken, Served: r.Served, Database: r.Database}
}

// backupSource is the origin of the backups of a copy: a holder, or the home.
type backupSource interface {
	// backupOrder returns the current order. It has no target while this host is to make no backups.
	backupOrder() topology.BackupOrder
	setBackup(change func(*topology.BackupObs))
	// awaitData reports whether an attempt can begin. If not, it has first waited for a change.
	awaitData(ctx context.Context, requested bool) bool
	// save makes a backup, and returns its record without Repository, Began and Served. It may return
	// both a record and an error.
	save(ctx context.Context, o topology.BackupOrder, repo restic.Repository, last backupRecord) (backupRecord, error)
}

// series makes the backups of one copy.
type series struct {
	k      *Keeper
	source backupSource
	path   string          // of the record
	wake   <-chan struct{} // the assignments have changed
}

// last reads and reports the record of the last backup. Without one, a backup is due.
func (b series) last() (last backupRecord) {
	if durable.Read(b.path, backupFormat, &last) != nil {
		return backupRecord{}
	}
	b.source.setBackup(func(obs *topology.BackupObs) { *obs = last.obs() })
	return last
}

// run makes backups until ctx ends, while the order asks for them.
func (b series) run(ctx context.Context, last backupRecord) {
	var failed backupFailure
	for served := last.Served; ctx.Err() == nil; {
		o := b.source.backupOrder()
		s, _ := b.k.current()
		target, _ := s.Target(o.Backup.To)
		attempt, requested := fmt.Sprint(target, o.Requested), o.Requested > served
		if last.RepositoryID != "" && target.Spec.Repository == last.Repository && target.RepositoryID != last.RepositoryID {
			last = backupRecord{Served: last.Served} // that backup is in another repository
		}
		due := last.dueIn(o, target.Spec.Repository, time.Now())
		switch {
		case o.Backup.To == "", target.Opening:
			wait(ctx, b.wake, clockCheck)
		case attempt == failed.attempt && time.Now().Before(failed.retryAt):
			wait(ctx, b.wake, time.Until(failed.retryAt))
		case due > 0 && failed.attempt == "":
			wait(ctx, b.wake, due)
		case b.source.awaitData(ctx, requested):
			err := restic.AwaitLock(ctx, requested, func() error { return b.attempt(ctx, o, target, &last) })
			if ctx.Err() != nil {
				return
			}
			now := last.obs()
			served, now.Served, now.Why = o.Requested, o.Requested, failed.record(attempt, err, requested)
			b.source.setBackup(func(obs *topology.BackupObs) { *obs = now })
			if now.Why != "" {
				b.k.cfg.Logger.Warn("a backup has failed", "copy", o.Copy.String(), "why", now.Why)
			}
		}
	}
}

// backupFailure tracks failed backups in a row. The zero value is none.
type backupFailure struct {
	attempt string // the target and the request; another one is tried at once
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
	f.retryAt = now.Add(min(max(now.Sub(f.since), backupRetry), backupRetryMost))
	if restic.Locked(err) && !requested && now.Sub(f.since) < lockPatience {
		return ""
	}
	return err.Error()
}

// attempt tries one backup, and updates the record if there is a new one.
func (b series) attempt(ctx context.Context, o topology.BackupOrder, target topology.TargetOrder, last *backupRecord) error {
	if target.Spec.Name == "" {
		return fmt.Errorf("there is no backup target %q; declare it", o.Backup.To)
	}
	b.source.setBackup(func(obs *topology.BackupObs) { obs.Running = true })
	turn := b.k.turnAt(target.Spec.Name)
	select {
	case turn <- struct{}{}:
		defer func() { <-turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	repo, err := b.k.cfg.Repository(ctx, target)
	if err != nil {
		return err
	}
	began, before := time.Now(), *last
	if before.Repository != target.Spec.Repository {
		before = backupRecord{}
	}
	made, failure := b.source.save(ctx, o, repo, before)
	if made.Snapshot == "" {
		return failure
	}
	made.Repository, made.Began, made.Served = target.Spec.Repository, began, o.Requested
	made.RepositoryID = target.RepositoryID
	*last = made
	data, err := durable.Marshal(backupFormat, made)
	if err == nil {
		err = errors.Join(durable.MkdirAll(filepath.Dir(b.path), 0o700), durable.Replace(b.path, data, 0o600))
	}
	if err != nil { // the next agent only repeats the backup
		b.k.cfg.Logger.Warn("record a backup", "copy", o.Copy.String(), "error", err)
	}
	return failure
}

func recordOf(s restic.Snapshot) backupRecord {
	return backupRecord{Snapshot: s.ID, Taken: s.Taken.UnixMilli()}
}

func (h *holder) series() series {
	return series{k: h.k, source: h, path: filepath.Join(h.k.dir(h.name), backupFile), wake: h.backups}
}

func (h *holder) backupOrder() topology.BackupOrder { return h.current().BackupOrder() }

func (h *holder) setBackup(change func(*topology.BackupObs)) {
	h.set(func(obs *topology.MirrorObs) { change(&obs.Backup) })
}

// awaitData waits for the first round, unless a user waits.
func (h *holder) awaitData(ctx context.Context, requested bool) bool {
	if requested || h.report().Taken != 0 {
		return true
	}
	wait(ctx, h.backups, clockCheck)
	return false
}

// save brings the mirror up to date and backs it up. If the round fails, the mirror is still
// backed up, unless the last backup has it already: its home may be lost.
func (h *holder) save(ctx context.Context, o topology.BackupOrder, repo restic.Repository, last backupRecord) (backupRecord, error) {
	var old error
	if err := h.round(ctx); err != nil {
		old = fmt.Errorf("its mirror is old: %s", h.k.whyNot(h.current(), err))
		if taken := h.report().Taken; taken == 0 || taken == last.Taken {
			return backupRecord{}, old
		}
	}
	snapshot, err := h.snapshot(ctx, o, repo)
	return recordOf(snapshot), cmp.Or(err, old)
}

// snapshot runs restic on the volumes of the resting mirror.
func (h *holder) snapshot(ctx context.Context, o topology.BackupOrder, repo restic.Repository) (restic.Snapshot, error) {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	h.mu.Lock()
	h.endBackup = end
	h.mu.Unlock()
	tree, st, release, err := h.rest(ctx)
	if err != nil {
		return restic.Snapshot{}, err
	}
	defer release()
	paths, err := volumePaths(tree, o.Volumes)
	if err != nil {
		return restic.Snapshot{}, err
	}
	return repo.Backup(ctx, restic.Backup{
		Subject: backups.Subject(h.k.cfg.Mesh, o.Copy),
		Dir:     tree, Paths: paths, Taken: st.Taken, UID: os.Getuid(), GID: os.Getgid(), Lineage: st.Label, OnDisk: st.Bytes,
		Progress: func(done, total int64) {
			h.mu.Lock()
			defer h.mu.Unlock()
			h.obs.Backup.Done, h.obs.Backup.Total = done, total
		},
	})
}

// volumePaths returns the paths that a backup takes from a copy's directory, or from its mirror.
func volumePaths(tree string, volumes []string) ([]string, error) {
	if dump.Pending(tree) {
		return nil, errors.New("the copy has yet to load its dump")
	}
	paths := slices.DeleteFunc(slices.Clone(volumes), func(dir string) bool { return !isOwnDir(tree, dir) })
	if len(paths) == 0 {
		return nil, errors.New("the copy has no volume yet")
	}
	for _, dir := range paths { // without its record, a restored volume would get removed files of its source again
		if info, err := os.Lstat(filepath.Join(tree, dir+workload.SourceRecord)); err == nil && info.Mode().IsRegular() {
			paths = append(paths, dir+workload.SourceRecord)
		}
	}
	return paths, nil
}

// isOwnDir reports whether a path below tree is a directory, with no link on the way. The copy
// controls the tree, and restic would follow such a link as root.
func isOwnDir(tree, dir string) bool {
	for ; dir != "."; dir = filepath.Dir(dir) {
		if info, err := os.Lstat(filepath.Join(tree, dir)); err != nil || !info.IsDir() {
			return false
		}
	}
	return true
}

// Restore writes the backup that a transfer names into the empty directory dir, for a copy with
// the volumes of the order.
func (k *Keeper) Restore(ctx context.Context, o topology.TransferOrder, dir string, progress func(done, total int64)) error {
	s, _ := k.current()
	target, ok := s.Target(o.Source.Target)
	if !ok {
		return fmt.Errorf("there is no backup target %q; declare it", o.Source.Target)
	}
	repo, err := k.cfg.Repository(ctx, target)
	if err != nil {
		return err
	}
	if err := repo.Restore(ctx, o.Source.Snapshot, dir, progress); err != nil {
		return err
	}
	if o.Source.Dump != "" {
		return stageDump(dir, o)
	}
	if err := MatchVolumes(dir, o.Spec.VolumeDirs()); err != nil {
		return err
	}
	if os.Geteuid() != 0 {
		return nil
	}
	return os.Chown(dir, o.Source.UID, o.Source.GID) // a driver hands this owner's files over
}

// stageDump leaves a restored dump for the copy's next start. Loaded data is seldom smaller than its dump.
func stageDump(dir string, o topology.TransferOrder) error {
	if len(o.Load) == 0 {
		return fmt.Errorf("app %s no longer declares backup.dump", o.Source.Dump)
	}
	size, err := dump.Stage(dir, restic.DumpName, o.Load)
	if free := durable.Free(dir); err == nil && free < size {
		return &transfer.RoomError{Dir: dir, Need: 2 * size, Free: free + size}
	}
	return err
}

// MatchVolumes checks that a copy with the wanted directories would see restored data. If both the
// backup and the copy have one volume, their names may differ.
func MatchVolumes(tree string, wanted []string) error {
	have := []string{"state"}
	entries, _ := os.ReadDir(filepath.Join(tree, "volumes")) // there may be none
	for _, e := range entries {
		have = append(have, filepath.Join("volumes", e.Name()))
	}
	have = slices.DeleteFunc(have, func(dir string) bool { return !isOwnDir(tree, dir) })
	if slices.ContainsFunc(have, func(dir string) bool { return dir != "state" && slices.Contains(wanted, dir) }) {
		return nil
	}
	if len(have) > 1 && have[0] == "state" && syscall.Rmdir(filepath.Join(tree, "state")) == nil { // each copy has one, mostly empty
		have = have[1:]
	}
	switch {
	case slices.ContainsFunc(have, func(dir string) bool { return slices.Contains(wanted, dir) }):
		return nil
	case len(have) != 1 || len(wanted) != 1:
		return fmt.Errorf("the data has the directories %q, and the app's volumes are %q; give the volumes the names that they had", have, wanted)
	}
	root, err := os.OpenRoot(tree)
	if err != nil {
		return err
	}
	defer root.Close()
	err = errors.Join(root.MkdirAll(filepath.Dir(wanted[0]), 0o700), root.Rename(have[0], wanted[0]))
	_ = root.Rename(have[0]+workload.SourceRecord, wanted[0]+workload.SourceRecord) // most volumes have none
	return err
}
