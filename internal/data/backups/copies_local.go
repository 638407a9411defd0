//go:build linux

package backups

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/data/transfer"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/lib/treesum"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

const (
	// dataPoll is how often a backup that is due checks whether its copy has started.
	dataPoll = 2 * time.Second
	// copyStartTimeout is how long a backup that a user has requested waits for its copy to start. It covers the restart of
	// an agent.
	copyStartTimeout = 10 * time.Second
	// dumpIdleTimeout keeps a stalled dump from blocking other backups. After this long without output, the dump releases
	// its lock on the backup target.
	dumpIdleTimeout = 5 * time.Second
)

// localCopyBackups makes the backups of a copy that runs on this host, without using a mirror. When the copy's data is
// replaced, as by a restore, the copy gets a new localCopyBackups.
type localCopyBackups struct {
	copies *Copies
	id     workload.CopyID
	wake   chan struct{} // capacity 1; wakes the backup loop when the backup settings change
	stop   func()        // stops the goroutine that makes the backups, and waits for it

	waited time.Duration // time that a requested backup has waited for the app to start; backup loop only

	mu         sync.Mutex
	assignment state.BackupOrder
	obs        state.BackupObs
}

func recordFileName(key topology.CopyKey) string {
	return fmt.Sprintf("%s.%d.json", key.App, key.N)
}

func startLocalCopyBackups(ctx context.Context, c *Copies, assignment state.BackupOrder) *localCopyBackups {
	ctx, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	h := &localCopyBackups{
		copies: c, id: workload.CopyID(assignment.Copy), assignment: assignment,
		wake: make(chan struct{}, 1), stop: func() { stop(); running.Wait() },
	}
	b := c.NewLoop(h, filepath.Join(c.cfg.Dir, recordFileName(assignment.Copy)), h.wake)
	last := b.LastRecord()
	running.Go(func() { b.Run(ctx, last) })
	return h
}

// Reconcile starts, updates and stops the backup loops of local copies, to match the assignments. Only one
// goroutine may call it. Without orders it stops all loops, and waits for them.
func (c *Copies) Reconcile(ctx context.Context, orders []state.BackupOrder) {
	ended, active := maps.Clone(c.localBackups), map[topology.CopyKey]*localCopyBackups{}
	for _, o := range orders {
		if h := ended[o.Copy]; h != nil && h.update(o) {
			active[o.Copy] = h
			delete(ended, o.Copy)
		}
	}

	for _, h := range ended {
		h.stop()
	}
	for _, o := range orders {
		if active[o.Copy] == nil {
			active[o.Copy] = startLocalCopyBackups(ctx, c, o)
		}
	}

	c.mu.Lock()
	c.localBackups = active
	c.mu.Unlock()
}

// Reports returns the backup status of each copy that this host runs and backs up directly, without a mirror. The list is
// sorted.
func (c *Copies) Reports() (list []state.HomeBackup) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, key := range slices.SortedFunc(maps.Keys(c.localBackups), state.CompareKeys) {
		h := c.localBackups[key]
		h.mu.Lock()
		list = append(list, state.HomeBackup{Copy: key, BackupObs: h.obs})
		h.mu.Unlock()
	}
	return list
}

// update applies new backup settings and returns true. If the copy's data has been replaced meanwhile, for example by a
// restore, it changes nothing and returns false. The caller must then start a new localCopyBackups.
func (l *localCopyBackups) update(o state.BackupOrder) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if o.Data != l.assignment.Data {
		return false
	}
	l.assignment = o
	wakeup.Send(l.wake)
	return true
}

func (l *localCopyBackups) BackupAssignment() state.BackupOrder {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.assignment
}

func (l *localCopyBackups) UpdateBackupStatus(change func(*state.BackupObs)) {
	l.mu.Lock()
	since := l.obs.Failing
	change(&l.obs)
	l.obs.Failing = FailingSince(since, l.obs.Why)
	l.mu.Unlock()
	l.copies.cfg.Changed()
}

var errNotStarted = errors.New("the copy is not ready")

// findDataToBackUp returns the copy's data. It returns errNotStarted if the copy has no data yet, or if the backup is a dump and the
// copy is not ready.
func (l *localCopyBackups) findDataToBackUp(o state.BackupOrder) (Source, error) {
	if o.Backup.Dump != nil && !l.copies.cfg.Ready(l.id) {
		return Source{}, fmt.Errorf("a dump needs the copy to run: %w", errNotStarted)
	}
	src, err := l.copies.cfg.Data.Source(l.id, o.Data, "")
	switch {
	case errors.Is(err, transfer.ErrNoSource):
		return src, errNotStarted
	// Fail only if the data directory is unavailable. Other errors, such as a full disk, need not prevent a backup.
	case src.Dir == "":
		return src, err
	case !slices.ContainsFunc(o.Volumes, func(dir string) bool { return isRealDir(src.Dir, dir) }):
		return src, errNotStarted
	}
	return src, nil
}

func (l *localCopyBackups) AwaitReadyForBackup(ctx context.Context, userRequested bool) bool {
	// only the copy with the required role, such as the primary, makes the dump
	if port := l.BackupAssignment().Port; port != "" && !l.copies.cfg.Selected(l.id, port) {
		wakeup.Wait(ctx, l.wake, dataPoll)
		return false
	}
	if _, err := l.findDataToBackUp(l.BackupAssignment()); !errors.Is(err, errNotStarted) || l.waited >= copyStartTimeout {
		l.waited = 0
		return true
	}
	begun := time.Now()
	if wakeup.Wait(ctx, l.wake, dataPoll); userRequested {
		l.waited += time.Since(begun)
	}
	return false
}

func (l *localCopyBackups) MakeBackup(
	ctx context.Context, o state.BackupOrder, repo restic.Repository, last Record, yield func(),
) (Record, error) {
	src, err := l.findDataToBackUp(o)
	if err != nil {
		return Record{}, err
	}
	// Start a new version in the data's lineage, so that this backup counts as newer than any existing mirror or backup.
	if next, err := l.copies.cfg.Data.Advance(l.id, o.Data); err == nil {
		src.Lineage = next
	}

	b := restic.Backup{
		BackupSource: SnapshotSubjectForCopy(l.copies.cfg.Mesh, o.Copy), Labels: l.copies.Labels(o), Lineage: string(src.Lineage),
		Progress: func(done, total int64) {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.obs.Done, l.obs.Total = done, total
		},
	}
	if o.Series != "" {
		b.BackupSource, b.Lineage = SnapshotSubjectForCopy(l.copies.cfg.Mesh, topology.CopyKey{App: o.Copy.App}), string(o.Series)
	}

	if o.Backup.Dump == nil {
		return backUpVolumeFiles(ctx, o, repo, b, src, last)
	}
	b.Dump = func(ctx context.Context, w io.Writer) error {
		idleTimer := time.AfterFunc(dumpIdleTimeout, yield)
		defer idleTimer.Stop()
		return l.copies.cfg.Dump(ctx, l.id, o.Backup.Dump.Command, dumpOutput{w, idleTimer})
	}
	snapshot, err := repo.Backup(ctx, b)
	return RecordOf(snapshot), err
}

// dumpOutput passes the output of a dump on, and restarts the idle timer after each write.
type dumpOutput struct {
	w         io.Writer
	idleTimer *time.Timer
}

func (d dumpOutput) Write(p []byte) (int, error) {
	d.idleTimer.Stop()
	defer d.idleTimer.Reset(dumpIdleTimeout)
	return d.w.Write(p)
}

// backUpVolumeFiles backs up the volumes of a copy that may be running. It fills in the remaining fields of b.
func backUpVolumeFiles(
	ctx context.Context, assignment state.BackupOrder, repo restic.Repository, b restic.Backup, src Source, last Record,
) (Record, error) {
	var err error
	if b.Paths, err = VolumePaths(src.Dir, assignment.Volumes); err != nil {
		return Record{}, err
	}
	filled, database := inspectVolumeContents(src.Dir, assignment.Volumes)
	if !filled && last.Filled == assignment.Data.ID { // an empty backup would displace the backups that have files
		return Record{}, errors.New("its volumes are empty, and the last backup has files; if that is intended, put a file there")
	}

	b.Dir, b.InUse, b.OnDisk = src.Dir, true, src.Bytes
	databaseWasWritten := func() bool { return false }
	if database != "" {
		databaseWasWritten = watchForWrites(src.Dir, assignment.Volumes)
	}
	snapshot, err := repo.Backup(ctx, b)
	if err == nil && databaseWasWritten() {
		// The snapshot stays, because it may be all that the app has.
		err = fmt.Errorf("it may be wrong, because %s belongs to a database, and files were written meanwhile; "+
			"declare a dump, or remove backup.files to back up a mirror", textfile.OneLine(database))
	}

	made := RecordOf(snapshot)
	if made.Database = database; filled {
		made.Filled = assignment.Data.ID
	}
	return made, err
}

// watchForWrites returns a function that reports whether a file of the volumes may have been written, created or removed since.
func watchForWrites(tree string, volumes []string) (written func() bool) {
	var roots []string
	for _, volume := range volumes {
		roots = append(roots, filepath.Join(tree, volume))
	}
	before, errBefore := treesum.Of(roots, math.MaxInt)
	return func() bool {
		after, err := treesum.Of(roots, math.MaxInt)
		return errBefore != nil || err != nil || after != before
	}
}

// databaseFile matches names that only the files of databases have.
var databaseFile = lazyregexp.New(`^(PG_VERSION|ibdata1|aria_log_control|WiredTiger|MANIFEST-\d+|appendonlydir|data\.mdb)$|\.(sqlite3?|db-wal|db-journal)$`)

// The limits of inspectVolumeContents. Databases have their typical files near the top of a volume.
const (
	maxSampledDirs    = 64
	maxSampledEntries = 256 // maximum number of entries read from each directory
	maxSampledHeaders = 512 // maximum number of files whose first bytes are read
)

// inspectVolumeContents reads the top directories of some volumes. It reports whether they have any entry, and returns the path of a
// file that belongs to a database, if it finds one.
func inspectVolumeContents(tree string, volumes []string) (hasFiles bool, databasePath string) {
	root, err := os.OpenRoot(tree)
	if err != nil {
		return true, "" // let the backup go ahead, so that restic reports the error
	}
	defer root.Close()

	dirs, opened := slices.Clone(volumes), 0
	for i := 0; i < min(len(dirs), maxSampledDirs); i++ {
		var entries []fs.DirEntry
		if f, err := root.OpenFile(dirs[i], os.O_RDONLY|syscall.O_DIRECTORY, 0); err == nil {
			entries, _ = f.ReadDir(maxSampledEntries) // ignore the error, which is io.EOF for an empty directory
			f.Close()
		}
		for _, e := range entries {
			path := filepath.Join(dirs[i], e.Name())
			switch hasFiles = true; {
			case databaseFile().MatchString(e.Name()):
				return true, path
			case e.IsDir():
				dirs = append(dirs, path)
			case e.Type().IsRegular() && opened < maxSampledHeaders:
				if opened++; isSQLite(root, path) {
					return true, path
				}
			}
		}
	}
	return hasFiles, ""
}

func isSQLite(root *os.Root, path string) bool {
	const header = "SQLite format 3\x00"
	f, err := root.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // the copy may have put a pipe there
	if err != nil {
		return false
	}
	defer f.Close()
	first := make([]byte, len(header))
	_, err = f.ReadAt(first, 0)
	return err == nil && string(first) == header
}
