//go:build linux

package mirrors

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/backups"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent/cron"
	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/restic"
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

// backupRecord is the last backup of a mirror.
type backupRecord struct {
	Repository string    `json:"repository"`
	Snapshot   string    `json:"snapshot"`
	Taken      int64     `json:"taken"`  // of the mirror
	Began      time.Time `json:"began"`  // by this host's clock
	Served     uint64    `json:"served"` // topology.MirrorOrder.Requested
}

// dueIn returns the time until the next backup of an order into a repository.
func (r backupRecord) dueIn(o topology.MirrorOrder, repository string, now time.Time) time.Duration {
	if r.Repository != repository || r.Served < o.Requested || r.Began.After(now) {
		return 0
	}
	schedule, err := cron.Parse(o.Backup.Schedule)
	if next := schedule.Next(r.Began); err == nil && !next.IsZero() {
		return min(next.Sub(now), clockCheck)
	}
	return clockCheck
}

func (h *holder) backupPath() string { return filepath.Join(h.k.dir(h.name), backupFile) }

// lastBackup reads and reports the record of the last backup. Without one, a backup is due.
func (h *holder) lastBackup() (last backupRecord) {
	if durable.Read(h.backupPath(), backupFormat, &last) != nil {
		return backupRecord{}
	}
	h.set(func(o *topology.MirrorObs) {
		o.Backup = topology.BackupObs{Snapshot: last.Snapshot, Taken: last.Taken, Served: last.Served}
	})
	return last
}

// backUp makes the backups of the mirror until ctx ends, while its order asks for them.
func (h *holder) backUp(ctx context.Context, last backupRecord) {
	var failed backupFailure
	for ctx.Err() == nil {
		o := h.current()
		s, _ := h.k.current()
		target, _ := s.Target(o.Backup.To)
		attempt := fmt.Sprint(target, o.Requested)
		due := last.dueIn(o, target.Spec.Repository, time.Now())
		switch {
		case o.Backup.To == "", target.Opening, h.report().Taken == 0 && o.Requested <= last.Served:
			select {
			case <-ctx.Done():
			case <-h.backups:
			}
		case attempt == failed.attempt && time.Now().Before(failed.retryAt):
			wait(ctx, h.backups, time.Until(failed.retryAt))
		case due > 0 && failed.attempt == "":
			wait(ctx, h.backups, due)
		default:
			requested := o.Requested > h.report().Backup.Served
			err := h.backUpOnce(ctx, o, target, &last)
			if ctx.Err() != nil {
				return
			}
			why := failed.record(attempt, err, requested)
			h.set(func(obs *topology.MirrorObs) {
				obs.Backup = topology.BackupObs{Snapshot: last.Snapshot, Taken: last.Taken, Served: o.Requested, Why: why}
			})
			if why != "" {
				h.k.cfg.Logger.Warn("a backup has failed", "copy", h.name.copy.String(), "why", why)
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
	if e, ok := errors.AsType[*restic.Error](err); ok && e.Kind == restic.KindLocked && !requested && now.Sub(f.since) < lockPatience {
		return ""
	}
	return err.Error()
}

// backUpOnce brings the mirror up to date and backs it up. If the round fails, the mirror is still
// backed up, unless the last backup has it already: its home may be lost.
func (h *holder) backUpOnce(ctx context.Context, o topology.MirrorOrder, target topology.TargetOrder, last *backupRecord) error {
	if target.Spec.Name == "" {
		return fmt.Errorf("there is no backup target %q; declare it", o.Backup.To)
	}
	h.set(func(obs *topology.MirrorObs) { obs.Backup.Running = true })
	select {
	case h.k.restic <- struct{}{}:
		defer func() { <-h.k.restic }()
	case <-ctx.Done():
		return ctx.Err()
	}
	repo, err := h.k.cfg.Repository(ctx, target)
	if err != nil {
		return err
	}
	began := time.Now()
	var old error
	if err := h.round(ctx); err != nil {
		old = fmt.Errorf("its mirror is old: %s", h.k.whyNot(o, err))
		if taken := h.report().Taken; taken == 0 || taken == last.Taken && last.Repository == target.Spec.Repository {
			return old
		}
	}
	snapshot, err := h.snapshot(ctx, o, repo)
	if err != nil {
		return err
	}
	*last = backupRecord{Repository: target.Spec.Repository, Snapshot: snapshot.ID, Taken: snapshot.Taken.UnixMilli(), Began: began, Served: o.Requested}
	b, err := durable.Marshal(backupFormat, *last)
	if err == nil {
		err = durable.Replace(h.backupPath(), b, 0o600)
	}
	if err != nil { // the next agent only repeats the backup
		h.k.cfg.Logger.Warn("record a backup", "copy", h.name.copy.String(), "error", err)
	}
	return old
}

// snapshot runs restic on the volumes of the resting mirror.
func (h *holder) snapshot(ctx context.Context, o topology.MirrorOrder, repo restic.Repository) (restic.Snapshot, error) {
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
	volumes := slices.DeleteFunc(slices.Clone(o.Volumes), func(dir string) bool { return !isOwnDir(tree, dir) })
	if len(volumes) == 0 {
		return restic.Snapshot{}, errors.New("the copy has no volume yet")
	}
	for _, dir := range volumes { // without its record, a restored volume would get removed files of its source again
		if info, err := os.Lstat(filepath.Join(tree, dir+workload.SourceRecord)); err == nil && info.Mode().IsRegular() {
			volumes = append(volumes, dir+workload.SourceRecord)
		}
	}
	return repo.Backup(ctx, restic.Backup{
		Subject: backups.Subject(h.k.cfg.Mesh, o.Copy),
		Dir:     tree, Paths: volumes, Taken: st.Taken, UID: os.Getuid(), GID: os.Getgid(), Lineage: st.Label, OnDisk: st.Bytes,
		Progress: func(done, total int64) {
			h.mu.Lock()
			defer h.mu.Unlock()
			h.obs.Backup.Done, h.obs.Backup.Total = done, total
		},
	})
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
	if err := MatchVolumes(dir, o.Spec.VolumeDirs()); err != nil {
		return err
	}
	if os.Geteuid() != 0 {
		return nil
	}
	return os.Chown(dir, o.Source.UID, o.Source.GID) // a driver hands this owner's files over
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
