//go:build linux

package restic

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// Backup describes a snapshot to make. The files must not change while restic reads them, unless InUse is set.
type Backup struct {
	BackupSource
	Labels   Labels
	Dir      string
	Paths    []string  // relative to Dir, and stored as relative paths
	Taken    time.Time // time to record for the snapshot; zero means now
	UID, GID int       // owner of the data, stored in a snapshot tag; with InUse, that of Dir is stored
	Lineage  string    // identity and history of the data; stored in a snapshot tag unless empty
	// Size of the data in bytes, not counting holes in sparse files. It is part of the lineage tags, which are omitted
	// if Lineage is empty.
	OnDisk int64
	Extra  bool // the backup is made outside its schedule; kept in a tag
	// InUse is set if a program writes to the files. A file that vanishes meanwhile is left out. If a directory vanishes,
	// the backup starts again, because the directory may have been renamed.
	InUse bool
	// Dump, if set, is backed up instead of Dir and Paths. It writes the content of the file DumpName, and is called for
	// each run of restic. No snapshot is made unless it returns nil.
	Dump func(ctx context.Context, w io.Writer) error
	// Progress may be nil. It is called from another goroutine and must not block.
	Progress func(done, total int64)
}

// Backup makes a snapshot. If the repository is missing and r.Known is nil, it initialises the repository first, as Init
// does. A file that cannot be read fails the backup.
func (r Repository) Backup(ctx context.Context, b Backup) (Snapshot, error) {
	backUp := r.backupOnce
	if b.InUse {
		backUp = r.backUpFilesInUse
	}
	var s Snapshot
	err := b.validate()
	if err == nil {
		s, err = backUp(ctx, b)
	}
	return s, r.annotateAndRedact("back up "+escapeTag(b.Name)+" to", err)
}

// backupOnce runs restic's backup once.
func (r Repository) backupOnce(ctx context.Context, b Backup) (Snapshot, *Error) {
	before, err := r.openOrInit(ctx)
	if err != nil {
		return Snapshot{}, err
	}

	s := Snapshot{
		BackupSource: b.BackupSource, Taken: cmp.Or(b.Taken.UTC(), time.Now().UTC()),
		UID: b.UID, GID: b.GID, Lineage: b.Lineage, OnDisk: b.OnDisk, Labels: b.Labels,
	}
	args := append(b.snapshotTagFlags(), "--json", fmt.Sprintf("--tag=owner=%d:%d", b.UID, b.GID), "--time="+s.Taken.Format(time.DateTime+".000000000"))
	args = append(args, b.Labels.flags()...)
	if b.Lineage != "" {
		args = append(args, fmt.Sprintf("--tag=lineage=%s,bytes=%d", escapeTag(b.Lineage), b.OnDisk))
	}
	if s.Extra = b.Extra; s.Extra {
		args = append(args, "--tag=extra")
	}
	for _, parent := range slices.Backward(before) { // pass the parent snapshot explicitly: restic's own choice depends on absolute paths
		if parent.BackupSource == b.BackupSource && !parent.Dump && b.Dump == nil {
			args = append(args, "--parent="+parent.ID)
			break
		}
	}
	if s.Dump = b.Dump != nil; s.Dump {
		args = append(args, "--stdin", "--stdin-filename="+DumpName, "--tag="+dumpTag)
	}

	err = r.run(ctx, command{
		input: b.Dump, urgent: s.Dump, // a dump runs at normal priority, so that its transaction does not stay open long
		args: slices.Concat([]string{"backup"}, args, []string{"--"}, b.Paths), dir: b.Dir, inUse: b.InUse, progress: b.Progress,
		line: func(line []byte) {
			var m jsonMessage
			if json.Unmarshal(line, &m) == nil && m.Type == "summary" && snapshotID().MatchString(m.SnapshotID) {
				s.ID, s.Bytes = m.SnapshotID[:idDigits], m.Processed
			}
		},
	})

	switch {
	case err != nil && err.incomplete:
		r.forgetIncompleteSnapshot(ctx, s, before, err)
		return Snapshot{}, err
	case err != nil:
		return Snapshot{}, err
	case s.ID == "":
		return Snapshot{}, &Error{Cause: "restic named no snapshot", Remedy: RemedyOld}
	}
	return s, nil
}

// validate checks the description of a backup. It also checks that each path exists, because restic skips a missing path and
// reports success.
func (b Backup) validate() *Error {
	if b.Name == "" || b.Dump == nil && (len(b.Paths) == 0 || !filepath.IsAbs(b.Dir)) {
		return &Error{Cause: "the backup is not fully described", Remedy: "give a name, an absolute directory and paths"}
	}
	for _, path := range b.Paths {
		if !filepath.IsLocal(path) {
			return &Error{Cause: fmt.Sprintf("the path %q is outside of %s", path, b.Dir), Remedy: "use a relative path"}
		}
		if _, err := os.Lstat(filepath.Join(b.Dir, path)); err != nil {
			return &Error{Cause: err.Error(), Remedy: remedySource}
		}
	}
	return nil
}

// forgetIncompleteSnapshot forgets the snapshot of a backup that missed a file. restic is interrupted at the first such
// file, but may have saved the snapshot by then. If the snapshot may still exist afterwards, a warning is added to
// failure.Remedy.
func (r Repository) forgetIncompleteSnapshot(ctx context.Context, s Snapshot, before []Snapshot, failure *Error) {
	after, err := r.listSnapshots(ctx)
	if err == nil {
		err = r.forgetIncomplete(ctx, slices.DeleteFunc(after, func(found Snapshot) bool {
			return found.BackupSource != s.BackupSource || !found.Taken.Equal(s.Taken) || slices.Contains(before, found)
		}))
	}
	if err != nil {
		r.warnOfIncompleteSnapshot(failure, s, err)
	}
}

// forgetIncomplete forgets incomplete snapshots, if the storage allows that.
func (r Repository) forgetIncomplete(ctx context.Context, list []Snapshot) *Error {
	switch {
	case len(list) == 0:
		return nil
	case r.AppendOnly:
		return &Error{Cause: "the repository is append-only"}
	}
	return r.forget(ctx, list)
}

// warnOfIncompleteSnapshot adds to the remedy of a failed backup that its snapshot could not be forgotten.
func (r Repository) warnOfIncompleteSnapshot(failure *Error, s Snapshot, forgetErr *Error) {
	warning := fmt.Sprintf("an incomplete snapshot of %s UTC may remain (%s): remove it with `restic forget`",
		s.Taken.Format(time.DateTime), r.redact(forgetErr.Cause))
	failure.Remedy = strings.TrimSuffix(warning+", then "+failure.Remedy, ", then ")
}

// Init initialises a missing repository, and checks that the password opens it. It never initialises a repository that has
// been opened before (r.Known is set).
//
// For a local directory, a file lock serializes concurrent calls. Other storage cannot be locked before the repository
// exists. If two hosts initialise it within a few seconds, each leaves its own key; Init and Backup then fail with
// KindDamaged, and store nothing. So let one host call Init first.
func (r Repository) Init(ctx context.Context) error {
	_, err := r.openOrInit(ctx)
	return r.annotateAndRedact("initialise", err)
}

// openOrInit initialises the repository if needed, and returns its snapshots.
func (r Repository) openOrInit(ctx context.Context) (list []Snapshot, err *Error) {
	if v := InstalledVersion(ctx); v.isBelow(taggingMinor) {
		return nil, v.addUpgradeRemedy(&Error{Cause: "restic is too old to label backups"})
	}
	switch err = r.verifyRepository(ctx); {
	case err == nil:
		list, err = r.listSnapshots(ctx)
	case err.noRepository:
		err = r.initRepository(ctx)
	}
	if err == nil && len(list) == 0 {
		err = r.checkKeys(ctx)
	}
	return list, err
}

func (r Repository) initRepository(ctx context.Context) *Error {
	dir, local := r.localPath()
	if local {
		lock, err := lockFile(ctx, filepath.Join(dir, ".ganglion-init"))
		if err != nil {
			failure := classifyStderr([]string{err.Error()})
			failure.err = ctx.Err()
			return failure
		}
		defer lock.Close()
		defer func() {
			if _, err := os.Stat(filepath.Join(dir, "config")); err == nil { // the repository exists now, so later callers need no lock file
				_ = os.Remove(lock.Name())
			}
		}()
	}

	// The init runs at normal priority, to keep the window short in which another host's init can race with it.
	began := time.Now()
	if err := r.run(ctx, command{args: []string{"init"}, urgent: true}); err != nil {
		if r.probe(ctx, maxProbeRetryWait) != nil {
			return err
		}
	} else if !local {
		sleep.For(ctx, time.Since(began)) // gives an overlapping init of another host time to end
	}
	return nil
}

func lockFile(ctx context.Context, path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return nil, err
	}
	// If the file system has no locks, go on without one, as for remote storage. checkKeys then detects a concurrent
	// initialisation.
	for errors.Is(unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK) {
		if sleep.For(ctx, 100*time.Millisecond); ctx.Err() != nil {
			f.Close()
			return nil, ctx.Err()
		}
	}
	return f, nil
}

// checkKeys detects a repository that two hosts have initialised at the same time. That leaves two keys for the same
// password, and only one of them can decrypt the repository. restic uses whichever the storage lists first, so it would fail
// unpredictably.
func (r Repository) checkKeys(ctx context.Context) *Error {
	const mostKeys = 20 // the most keys that restic itself tries
	var keys []string
	err := r.run(ctx, command{args: []string{"list", "keys", "--no-lock"}, line: func(line []byte) {
		if snapshotID().Match(line) && len(keys) < mostKeys {
			keys = append(keys, string(line))
		}
	}})
	for i := 0; err == nil && len(keys) > 1 && i < len(keys); i++ {
		err = r.run(ctx, command{args: []string{"cat", "config", "--no-lock", "--key-hint=" + keys[i]}})
	}
	return err
}
