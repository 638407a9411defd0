//go:build linux

package mirrors

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/backups"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/restic"
	"github.com/ganglion-mesh/ganglion/workload/transfer"
)

const (
	// dataPoll is how often a backup that is due looks whether its copy has started.
	dataPoll = 2 * time.Second
	// startPatience is for how long a user's request waits for that. It covers the restart of an agent.
	startPatience = 10 * time.Second
)

// home makes the backups of a local copy without a mirror. Other data of the copy gets another home.
type home struct {
	k    *Keeper
	id   workload.CopyID
	wake chan struct{} // cap 1
	end  func()        // stops the series, and waits for it

	waited time.Duration // by a request; it belongs to the series

	mu    sync.Mutex
	order topology.BackupOrder
	obs   topology.BackupObs
}

func recordName(key topology.CopyKey) string { return fmt.Sprintf("%s.%d.json", key.App, key.N) }

func startHome(ctx context.Context, k *Keeper, o topology.BackupOrder) *home {
	ctx, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	h := &home{k: k, id: workload.CopyID(o.Copy), order: o, wake: make(chan struct{}, 1), end: func() { stop(); running.Wait() }}
	b := series{k: k, source: h, path: filepath.Join(k.cfg.Dir, homeDir, recordName(o.Copy)), wake: h.wake}
	last := b.last()
	running.Go(func() { b.run(ctx, last) })
	return h
}

// reconcileHomes starts, updates and ends homes. Only Run changes k.homes.
func (k *Keeper) reconcileHomes(ctx context.Context, orders []topology.BackupOrder) {
	ended, now := maps.Clone(k.homes), map[topology.CopyKey]*home{}
	for _, o := range orders {
		if h := ended[o.Copy]; h != nil && h.update(o) {
			now[o.Copy] = h
			delete(ended, o.Copy)
		}
	}
	for _, h := range ended {
		h.end()
	}
	for _, o := range orders {
		if now[o.Copy] == nil {
			now[o.Copy] = startHome(ctx, k, o)
		}
	}
	k.mu.Lock()
	k.homes = now
	k.mu.Unlock()
}

// Backups returns the state of the backups that this host makes of its own copies, by copy.
func (k *Keeper) Backups() (list []topology.HomeBackup) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, key := range slices.SortedFunc(maps.Keys(k.homes), topology.CompareKeys) {
		h := k.homes[key]
		h.mu.Lock()
		list = append(list, topology.HomeBackup{Copy: key, BackupObs: h.obs})
		h.mu.Unlock()
	}
	return list
}

// update takes an order, and reports whether it is for the same data.
func (h *home) update(o topology.BackupOrder) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if o.Data != h.order.Data {
		return false
	}
	h.order = o
	notify.Send(h.wake)
	return true
}

func (h *home) backupOrder() topology.BackupOrder {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.order
}

func (h *home) setBackup(change func(*topology.BackupObs)) {
	h.mu.Lock()
	since := h.obs.Failing
	change(&h.obs)
	h.obs.Failing = failingSince(since, h.obs.Why)
	h.mu.Unlock()
	h.k.cfg.Changed()
}

var errNotStarted = errors.New("the copy is not ready")

// source returns the copy's data, or errNotStarted.
func (h *home) source(o topology.BackupOrder) (Source, error) {
	if o.Backup.Dump != nil && !h.k.cfg.Ready(h.id) {
		return Source{}, fmt.Errorf("a dump needs the copy to run: %w", errNotStarted)
	}
	from, err := h.k.cfg.Owner.Source(h.id, o.Data, "")
	switch {
	case errors.Is(err, transfer.ErrNoSource):
		return from, errNotStarted
	case from.Dir == "": // else only the marker was not saved, as on a full disk
		return from, err
	case !slices.ContainsFunc(o.Volumes, func(dir string) bool { return isOwnDir(from.Dir, dir) }):
		return from, errNotStarted
	}
	return from, nil
}

func (h *home) awaitData(ctx context.Context, requested bool) bool {
	if _, err := h.source(h.backupOrder()); !errors.Is(err, errNotStarted) || h.waited >= startPatience {
		h.waited = 0
		return true
	}
	begun := time.Now()
	if wait(ctx, h.wake, dataPoll); requested {
		h.waited += time.Since(begun)
	}
	return false
}

func (h *home) save(ctx context.Context, o topology.BackupOrder, repo restic.Repository, last backupRecord) (backupRecord, error) {
	from, err := h.source(o)
	if err != nil {
		return backupRecord{}, err
	}
	if next, err := h.k.cfg.Owner.Advance(h.id, o.Data); err == nil { // no mirror or earlier backup has these writes
		from.Lineage = next
	}
	b := restic.Backup{
		Subject: backups.Subject(h.k.cfg.Mesh, o.Copy), Lineage: string(from.Lineage),
		Progress: func(done, total int64) {
			h.mu.Lock()
			defer h.mu.Unlock()
			h.obs.Done, h.obs.Total = done, total
		},
	}
	if o.Backup.Dump == nil {
		return saveFiles(ctx, o, repo, b, from, last)
	}
	b.Dump = func(ctx context.Context, w io.Writer) error { return h.k.cfg.Dump(ctx, h.id, o.Backup.Dump.Command, w) }
	snapshot, err := repo.Backup(ctx, b)
	return recordOf(snapshot), err
}

// saveFiles completes b, and backs up the volumes of a copy that may run.
func saveFiles(ctx context.Context, o topology.BackupOrder, repo restic.Repository, b restic.Backup, from Source, last backupRecord) (backupRecord, error) {
	info, err := os.Stat(from.Dir)
	if err != nil {
		return backupRecord{}, err
	}
	if b.Paths, err = volumePaths(from.Dir, o.Volumes); err != nil {
		return backupRecord{}, err
	}
	filled, database := glance(from.Dir, o.Volumes)
	if !filled && last.Filled == o.Data.ID { // it would push out the backups that have files
		return backupRecord{}, errors.New("its volumes are empty, and the last backup has files; if that is intended, put a file there")
	}
	owner := info.Sys().(*syscall.Stat_t)
	b.Dir, b.InUse, b.UID, b.GID, b.OnDisk = from.Dir, true, int(owner.Uid), int(owner.Gid), from.Bytes
	snapshot, err := repo.Backup(ctx, b)
	made := recordOf(snapshot)
	if made.Database = database; filled {
		made.Filled = o.Data.ID
	}
	return made, err
}

// databaseFile matches names that only the files of databases have.
var databaseFile = regexp.MustCompile(`^(PG_VERSION|ibdata1|aria_log_control|WiredTiger|MANIFEST-\d+|appendonlydir|data\.mdb)$|\.(sqlite3?|db-wal|db-journal)$`)

// The bounds of a glance. Databases have their typical files near the top.
const (
	glanceDirs    = 64
	glanceEntries = 256 // of each directory
)

// glance reads the top of some volumes. It reports whether they have an entry, and returns the path
// of one that belongs to a database.
func glance(tree string, volumes []string) (filled bool, database string) {
	root, err := os.OpenRoot(tree)
	if err != nil {
		return true, "" // restic reports it
	}
	defer root.Close()
	dirs := slices.Clone(volumes)
	for i := 0; i < min(len(dirs), glanceDirs); i++ {
		var entries []fs.DirEntry
		if f, err := root.OpenFile(dirs[i], os.O_RDONLY|syscall.O_DIRECTORY, 0); err == nil {
			entries, _ = f.ReadDir(glanceEntries) // an empty directory is an error
			f.Close()
		}
		for _, e := range entries {
			path := filepath.Join(dirs[i], e.Name())
			if filled = true; databaseFile.MatchString(e.Name()) {
				return true, path
			} else if e.IsDir() {
				dirs = append(dirs, path)
			}
		}
	}
	return filled, ""
}
