//go:build linux

// Package mirrors maintains the mirrors (replicas of other hosts' copy data) on this host, and sends the data of local
// copies to their mirrors. Package backups makes the backups of both. The host's assignments say what to do. DESIGN.md
// describes the files on disk.
package mirrors

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/backups"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/data/transfer"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// DataManager decides which data on this host is overwritten, kept or deleted. Package internal/data/volumes implements it.
type DataManager interface {
	backups.CopyDataManager
	// Overwrites reports whether the arriving data may replace a mirror.
	Overwrites(o state.MirrorOrder, held transfer.MirrorState, arriving topology.Lineage) bool
	// SetMirrorAside moves the tree of a mirror to removed/.
	SetMirrorAside(id workload.CopyID, tree string, st transfer.MirrorState) error
	// Promised reports whether a copy is about to start on the files of a mirror, so that the mirror must be kept.
	Promised(id workload.CopyID, mirror uint64) bool
	// NoRoom describes a lack of disk space on this host to the user.
	NoRoom(*transfer.FreeSpaceError) string
}

// Config configures a Manager.
type Config struct {
	Host, Mesh, MeshID string
	// Dir stores the mirrors and the backup records, and is created on demand. It must be on the same file system as the
	// copies' directories.
	Dir   string
	Owner DataManager
	// Home returns the HTTP client and URL for fetching a mirror's rounds from the host that has the original data.
	Home func(state.MirrorOrder) (client *http.Client, url string, err error)
	// Pause suspends the processes that write to the data of the given local copies, so that a mirror gets a consistent
	// snapshot.
	Pause pauseFunc
	// Ready reports whether a local copy is ready. Dump runs a command in the copy's environment, and writes its output to
	// w.
	Ready    func(workload.CopyID) bool
	Selected func(id workload.CopyID, port string) bool // reports whether a local copy is selected to serve a port; see copies.Manager.IsSelectedForTraffic
	Dump     func(ctx context.Context, id workload.CopyID, argv []string, w io.Writer) error
	// Repository returns the restic repository of a backup target, with its secrets.
	Repository func(context.Context, state.TargetOrder) (restic.Repository, error)
	// Changed is called after a significant change of Reports. It must not block.
	Changed func()
	// Warn raises a warning about this host, which lasts until the agent ends.
	Warn   func(text string)
	Logger *slog.Logger
}

type pauseFunc = func(ctx context.Context, ids []workload.CopyID, limit time.Duration) (workload.Pause, error)

// Manager manages the mirrors that a host holds and serves. Its methods may be called from any goroutine.
type Manager struct {
	// Backups makes the backups of mirrors and of local copies, and restores them. Run drives it.
	Backups *backups.Copies

	cfg  Config
	wake chan struct{} // cap 1: the assignments have changed

	diskWatch *diskWatchGuard

	dirMu sync.Mutex // held while a mirror's directory is moved or deleted; lock it before mu

	mu             sync.Mutex
	assigned       state.HostAssignments
	hasAssignments bool // Set was called
	localMirrors   map[mirrorKey]*localMirror
	senders        map[string]dirSender // by senderName
	groupSnapshots map[groupSnapshotKey]*groupSnapshot
	quietPeriods   map[topology.CopyKey]periodWithoutWrites
}

// mirrorKey identifies a mirror on the host that holds it.
type mirrorKey struct {
	copy workload.CopyID
	id   uint64 // the mirror's ID, from state.Holder.ID
}

func mirrorKeyOf(assignment state.MirrorOrder) mirrorKey {
	return mirrorKey{workload.CopyID(assignment.Copy), assignment.Holder.ID}
}

func (k mirrorKey) String() string { return fmt.Sprintf("%s.%d.%d", k.copy.App, k.copy.N, k.id) }

func parseMirrorKey(s string) (key mirrorKey, ok bool) {
	app, numbers, _ := strings.Cut(s, ".")
	key.copy.App = app
	_, err := fmt.Sscanf(numbers, "%d.%d", &key.copy.N, &key.id)
	return key, err == nil && key.String() == s
}

// Entries of Config.Dir.
const (
	mirrorsDir       = "mirrors" // has one transfer.Mirror directory per mirror, named APP.N.ID
	sentDir          = "senders" // has the work directory of each transfer.Sender, named APP.N.ID.HOLDER
	backupRecordsDir = "backups" // has the last backups.Record of each local copy, named APP.N.json

	diskWatchOffFile = "disk-watch-off" // see diskWatchGuard
)

// sweepRetry is the wait before another attempt to remove a directory that is no longer needed.
const sweepRetry = 20 * time.Second

// New returns a Manager. It does nothing before Run.
func New(cfg Config) *Manager {
	mgr := &Manager{
		cfg: cfg, wake: make(chan struct{}, 1), diskWatch: newDiskWatchGuard(cfg),
		localMirrors: map[mirrorKey]*localMirror{},
		senders:      map[string]dirSender{}, groupSnapshots: map[groupSnapshotKey]*groupSnapshot{},
	}
	mgr.Backups = backups.NewCopies(backups.CopiesConfig{
		Mesh: cfg.Mesh, MeshID: cfg.MeshID, Dir: filepath.Join(cfg.Dir, backupRecordsDir), Data: cfg.Owner,
		Ready: cfg.Ready, Selected: cfg.Selected, Dump: cfg.Dump, Repository: cfg.Repository, Changed: cfg.Changed, Logger: cfg.Logger,
		Target: func(name string) (state.TargetOrder, bool) {
			s, _ := mgr.currentAssignments()
			return s.Target(name)
		},
	})
	return mgr
}

func (mgr *Manager) mirrorDir(key mirrorKey) string {
	return filepath.Join(mgr.cfg.Dir, mirrorsDir, key.String())
}

// SetAssignments replaces the current assignments. A host that is being removed from the mesh drops its mirrors and backups once it is
// drained.
func (mgr *Manager) SetAssignments(s state.HostAssignments) {
	if s.Removing && s.Drain == topology.DrainDrained {
		s.Mirrors, s.Backups = nil, nil
	}
	mgr.mu.Lock()
	mgr.assigned, mgr.hasAssignments = s, true
	mgr.mu.Unlock()
	wakeup.Send(mgr.wake)
}

func (mgr *Manager) currentAssignments() (s state.HostAssignments, received bool) {
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	return mgr.assigned, mgr.hasAssignments
}

// Run maintains the mirrors and backups that the assignments order, until ctx ends.
func (mgr *Manager) Run(ctx context.Context) error {
	defer mgr.reconcile(ctx, state.HostAssignments{})
	for {
		var retry <-chan time.Time
		if s, heard := mgr.currentAssignments(); heard {
			mgr.reconcile(ctx, s)
			if err := mgr.removeUnassignedData(s); err != nil {
				mgr.cfg.Logger.Debug("remove a mirror that is no longer ordered", "error", err)
				retry = time.After(sweepRetry)
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-mgr.wake:
		case <-retry:
		}
	}
}

// reconcile starts, updates and stops the goroutines that maintain mirrors and make backups, so that they match the
// assignments.
func (mgr *Manager) reconcile(ctx context.Context, s state.HostAssignments) {
	mgr.Backups.Reconcile(ctx, s.Backups)

	ended := mgr.allLocalMirrors()
	for _, o := range s.Mirrors {
		n := mirrorKeyOf(o)
		if o.Holder.Host != mgr.cfg.Host {
			continue
		}
		if h := ended[n]; h != nil {
			delete(ended, n)
			h.setAssignment(o)
			continue
		}
		h := startLocalMirror(ctx, mgr, o)
		mgr.mu.Lock()
		mgr.localMirrors[n] = h
		mgr.mu.Unlock()
	}

	for n, h := range ended {
		h.close()
		mgr.mu.Lock()
		delete(mgr.localMirrors, n)
		mgr.mu.Unlock()
	}
}

func (mgr *Manager) allLocalMirrors() map[mirrorKey]*localMirror {
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	return maps.Clone(mgr.localMirrors)
}

var errPromised = errors.New("a copy is to start on it")

// removeUnassignedData cleans up the files of mirrors and backups that are no longer assigned to this host. A mirror's data
// is moved to the removed/ directory rather than deleted, because it may be all that is left of a copy's data.
func (mgr *Manager) removeUnassignedData(s state.HostAssignments) (err error) {
	mgr.dirMu.Lock()
	defer mgr.dirMu.Unlock()

	sent, _ := os.ReadDir(filepath.Join(mgr.cfg.Dir, sentDir)) // the directory may not exist
	for _, e := range sent {
		if !slices.ContainsFunc(s.Mirrors, func(o state.MirrorOrder) bool { return o.Home == mgr.cfg.Host && senderName(o) == e.Name() }) {
			mgr.closeSender(e.Name())
			err = errors.Join(err, os.RemoveAll(filepath.Join(mgr.cfg.Dir, sentDir, e.Name())))
		}
	}

	err = errors.Join(err, mgr.Backups.RemoveOtherRecords(s.Backups))

	held, _ := os.ReadDir(filepath.Join(mgr.cfg.Dir, mirrorsDir))
	for _, e := range held {
		n, ok := parseMirrorKey(e.Name())
		switch {
		case !ok, slices.ContainsFunc(s.Mirrors, func(o state.MirrorOrder) bool { return o.Holder.Host == mgr.cfg.Host && mirrorKeyOf(o) == n }):
		case mgr.cfg.Owner.Promised(n.copy, n.id):
			err = errors.Join(err, errPromised)
		default:
			err = errors.Join(err, mgr.moveMirrorToRemovedDir(n))
		}
	}
	return err
}

// moveMirrorToRemovedDir discards a mirror that is no longer needed. The data of a complete mirror is kept in the removed/ directory.
// Everything else is deleted.
func (mgr *Manager) moveMirrorToRemovedDir(key mirrorKey) error {
	return mgr.handOverAndDeleteMirror(context.Background(), key, func(tree string, st transfer.MirrorState) error {
		return mgr.cfg.Owner.SetMirrorAside(key.copy, tree, st)
	})
}

// handOverAndDeleteMirror deletes the directory of a mirror that is no longer in use. If the mirror is complete, the
// callback first gets the chance to move its files elsewhere.
func (mgr *Manager) handOverAndDeleteMirror(ctx context.Context, key mirrorKey, moveFiles func(tree string, st transfer.MirrorState) error) error {
	m, err := transfer.OpenMirror(transfer.MirrorConfig{Dir: mgr.mirrorDir(key)})
	if err != nil {
		return err
	}
	if err := errors.Join(m.MoveDataOut(ctx, moveFiles), m.Close()); err != nil {
		return err
	}
	return transfer.Remove(mgr.mirrorDir(key))
}

// RemoveAllMirrors stops all mirrors and moves them to removed/, for a host that is being removed from the mesh.
func (mgr *Manager) RemoveAllMirrors() error {
	for _, h := range mgr.allLocalMirrors() {
		h.close()
	}
	return mgr.removeUnassignedData(state.HostAssignments{})
}

// Reports returns the state of the mirrors that this host holds, in the order of its assignments.
func (mgr *Manager) Reports() (list []state.MirrorObs) {
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	for _, o := range mgr.assigned.Mirrors {
		if h := mgr.localMirrors[mirrorKeyOf(o)]; h != nil && o.Holder.Host == mgr.cfg.Host {
			list = append(list, h.report())
		}
	}
	return list
}
