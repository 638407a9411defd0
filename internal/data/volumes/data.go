//go:build linux

// Package volumes manages the persistent data of a host's copies. It moves data between hosts, and refuses to start a copy on
// missing or wrong data. It also decides when old data is overwritten, kept or deleted. DESIGN.md explains how it tracks
// which version of the data is newer.
package volumes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/mirrors"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/removed"
)

// DirName is the name of the Manager's directory, which lies next to the directories of the apps.
const DirName = ".data"

// Config configures a Manager.
type Config struct {
	Host string // name of this host
	// Dir holds this package's metadata and incoming transfers. It must be on the same file system as the copies'
	// directories. It is created on demand.
	Dir     string
	Dirs    workload.Dirs
	Removed *removed.Store
	// Purge is the driver's Purge, which removes the files of a copy.
	Purge func(context.Context, workload.CopyID) error
	// Earlier checks whether a copy's directory was left by a deleted app of the same name. If so, it runs the given cleanup
	// function. The second argument identifies the current app, by the Raft index of its creation.
	Earlier func(id workload.CopyID, created uint64, clear func() error) error
	// Retired checks whether a copy's directory must not be used again. If so, it runs the given cleanup function, and then
	// forgets the directory.
	Retired func(id workload.CopyID, clear func() error) error
	// HasFiles reports whether a copy without volumes has files in its directory.
	HasFiles func(workload.CopyID) bool
	// Source returns the HTTP client and URL with which a transfer's data is fetched from another host.
	Source func(host string, id uint64) (client *http.Client, url string, err error)
	// Where asks the leader which hosts have the data of an app's copies. known is false if there is no such app.
	Where func(ctx context.Context, app string) (data []topology.CopyData, known bool, err error)
	// Mirrors configures the mirrors.Manager. New fills in its Host, Dir, Owner, Changed and Logger.
	Mirrors mirrors.Config
	// Usage returns the last measurement of a copy's files.
	Usage func(workload.CopyID) Usage
	// Runs reports whether the placed copy is running, and its process was started for this placement rather than an older
	// one.
	Runs func(state.Placement) bool
	// Changed is called after a significant change of IncomingTransfers, Checkpoints or Inventory.
	// It must not block.
	Changed func()
	Logger  *slog.Logger
	// SaveChangedFiles puts the changed writable files of a stopped copy into its directory, before that is sent. Optional.
	SaveChangedFiles func(workload.CopyID) error
}

// Manager manages the volumes of a host's copies: it moves them between hosts, and checks that each copy starts on the right
// data. Its methods may be called from any goroutine.
type Manager struct {
	// Mirrors manages the mirrors that this host holds, and restores backups. The caller must call its SetAssignments and Run too.
	Mirrors *mirrors.Manager

	cfg  Config
	log  *slog.Logger
	wake chan struct{} // signalled when the assignments or a data marker change; capacity 1

	unsavedRecords map[string]transferRecord          // transfer records that still have to be written to disk, by path; used only by Run
	keptSizes      map[unusedDataDir]diskUsageCounter // cached sizes of kept data directories that no copy uses; used only by Run
	nextInstall    time.Time                          // the earliest retry of a failed installation of arrived data; used only by Run

	dirMu    sync.Mutex // held while a copy's directory is inspected or changed; locked before mu
	metadata dirMetadataStore

	mu             sync.Mutex
	assigned       state.HostAssignments
	hasAssignments bool // Set was called
	inbound        map[uint64]*inboundTransfer
	newCheckpoints []state.CopyCheckpoint
	inventory      Inventory
}

// New returns a Manager. It does nothing before Run.
func New(cfg Config) (*Manager, error) {
	if cfg.Host == "" || cfg.Dir == "" || cfg.Dirs == nil || cfg.Source == nil || cfg.Where == nil || cfg.Removed == nil ||
		cfg.Purge == nil || cfg.Earlier == nil || cfg.Retired == nil || cfg.HasFiles == nil ||
		cfg.Usage == nil || cfg.Runs == nil || cfg.Changed == nil || cfg.Logger == nil {
		return nil, errors.New("configure data of copies: something is missing")
	}
	k := &Manager{
		cfg: cfg, log: cfg.Logger, wake: make(chan struct{}, 1), inbound: map[uint64]*inboundTransfer{}, unsavedRecords: map[string]transferRecord{},
		metadata: dirMetadataStore{cfg: &cfg, sizedAt: map[workload.CopyID]time.Time{}, lastSavedLineage: map[workload.CopyID]topology.Lineage{}},
	}
	m := cfg.Mirrors
	m.Host, m.Dir, m.Owner, m.Changed, m.Logger = cfg.Host, cfg.Dir, k, cfg.Changed, cfg.Logger
	k.Mirrors = mirrors.New(m)
	return k, nil
}

// SetAssignments replaces the current assignments.
func (mgr *Manager) SetAssignments(s state.HostAssignments) {
	s.Assignments = WithSharedVolumeOwners(s.Assignments)
	mgr.mu.Lock()
	mgr.assigned, mgr.hasAssignments = s, true
	mgr.mu.Unlock()
	wakeup.Send(mgr.wake)
}

func (mgr *Manager) currentAssignments() (s state.HostAssignments, ok bool) {
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	return mgr.assigned, mgr.hasAssignments
}

// Run carries out the assigned transfers until ctx ends.
func (mgr *Manager) Run(ctx context.Context) error {
	var pulling sync.WaitGroup
	defer pulling.Wait()
	tidyTicker := time.NewTicker(cleanupInterval)
	defer tidyTicker.Stop()
	for changed := true; ; {
		var inspect <-chan time.Time
		if s, ok := mgr.currentAssignments(); ok {
			mgr.reconcile(ctx, s, &pulling)
			if mgr.detectVolumeChanges() || changed {
				mgr.updateDataInventory()
			}
			if slices.ContainsFunc(s.Assignments, func(a state.Assignment) bool { return a.Data.ID != 0 }) {
				inspect = time.After(inspectEvery)
			}
		}

		changed = true
		select {
		case <-ctx.Done():
			return nil
		case <-mgr.wake:
		case <-inspect:
			changed = false
		case <-tidyTicker.C:
			mgr.cleanUpTransfers(ctx)
		}
	}
}

// reconcile starts, updates and ends the transfers to this host, and puts completed data in place.
func (mgr *Manager) reconcile(ctx context.Context, s state.HostAssignments, pulling *sync.WaitGroup) {
	wanted := map[uint64]state.TransferOrder{}
	for _, o := range s.Transfers {
		if o.To == mgr.cfg.Host {
			wanted[o.ID] = o
		}
	}

	mgr.mu.Lock()
	pulls := maps.Clone(mgr.inbound)
	mgr.mu.Unlock()
	var ended []uint64
	for id, p := range pulls {
		if _, ok := wanted[id]; !ok {
			p.stop()
			ended = append(ended, id)
			mgr.log.Info("a transfer of data is over", "copy", p.id.String(), "transfer", id)
		}
	}

	for id, o := range wanted {
		if p := pulls[id]; p != nil {
			p.updateInstruction(o)
			continue
		}
		p := newInboundTransfer(mgr, newTransferRecord(s.Era, o), o)
		mgr.mu.Lock()
		mgr.inbound[id] = p
		mgr.mu.Unlock()
		pulling.Go(func() { p.run(ctx) })
	}

	// A transfer is reported until its files are in their place, because the leader keeps the copy's placement that long.
	mgr.installArrivedTransfers(ctx, s)
	mgr.mu.Lock()
	for _, id := range ended {
		delete(mgr.inbound, id)
	}
	mgr.mu.Unlock()

	mgr.recordCopiesThatMayMoveAway(s)
}

// detectVolumeChanges inspects the volumes of all assigned copies and saves their state to disk. It reports whether there is
// anything new to send to the leader.
func (mgr *Manager) detectVolumeChanges() bool {
	mgr.dirMu.Lock()
	defer mgr.dirMu.Unlock()
	s, _ := mgr.currentAssignments()
	checkpoints := mgr.metadata.refreshAllCopies(s, mgr.hasDataArrived)
	mgr.mu.Lock()
	changed := len(checkpoints) > 0 && !slices.Equal(checkpoints, mgr.newCheckpoints)
	mgr.newCheckpoints = checkpoints
	mgr.mu.Unlock()
	if changed {
		mgr.cfg.Changed()
	}
	return changed
}

// Checkpoints returns the checkpoints that the mesh has not recorded yet. A checkpoint describes the state of one copy's
// data on this host.
func (mgr *Manager) Checkpoints() []state.CopyCheckpoint {
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	return mgr.newCheckpoints
}

// TransferProgress is the progress of a transfer to this host.
type TransferProgress struct {
	ID uint64
	state.TransferObs
}

// IncomingTransfers returns the progress of the transfers to this host, ordered by ID.
func (mgr *Manager) IncomingTransfers() (out []TransferProgress) {
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(mgr.inbound)) {
		out = append(out, TransferProgress{id, mgr.inbound[id].report()})
	}
	return out
}

// Files of a Manager in Config.Dir:
//
//	APP.N.id           the marker of a copy
//	APP.N.sent         a note: the copy is to go from here with its data, or has a mirror or backup
//	incoming/ID        the directory of a transfer.Receiver
//	incoming/ID/done   a note: all of it is there
const (
	incomingDir = "incoming"
	doneFile    = "done"
	idSuffix    = ".id"
	sentSuffix  = ".sent"

	fileFormat = 1
)

func (mgr *Manager) incomingTransferDir(id uint64) string {
	return filepath.Join(mgr.cfg.Dir, incomingDir, strconv.FormatUint(id, 10))
}

// transferDoneFilePath returns the path of the file that marks a transfer as complete.
func (mgr *Manager) transferDoneFilePath(id uint64) string {
	return filepath.Join(mgr.incomingTransferDir(id), doneFile)
}

// completedTransfer reads the record that is written when all data of a transfer has arrived on this host. It returns false
// if there is none for this copy.
func (mgr *Manager) completedTransfer(id workload.CopyID, transfer uint64) (record transferRecord, ok bool) {
	ok = transfer != 0 && durable.Read(mgr.transferDoneFilePath(transfer), fileFormat, &record) == nil && record.copyID() == id
	return record, ok
}

func (c *Config) copyFilePath(id workload.CopyID, suffix string) string {
	return filepath.Join(c.Dir, id.App+"."+strconv.Itoa(id.N)+suffix)
}

func (c *Config) saveJSON(path string, v any) error {
	b, err := durable.Marshal(fileFormat, v)
	if err == nil {
		err = durable.MkdirAll(c.Dir, 0o700)
	}
	if err == nil {
		err = durable.Replace(path, b, 0o600)
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}
