//go:build linux

package backups

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// CopyDataManager locates the data of local copies. Package internal/data/volumes implements it.
type CopyDataManager interface {
	// Source locates the data of a local copy, for a round or a backup. It fails unless the data on disk is the
	// expected one. The last argument is the data version that the receiving mirror currently has, if any.
	Source(id workload.CopyID, want state.Data, mirror topology.Lineage) (Source, error)
	// Advance starts a new version in the lineage of a local copy's data, and returns it. These versions show which mirror
	// or backup is newer.
	Advance(id workload.CopyID, want state.Data) (topology.Lineage, error)
}

// Source describes the data of a local copy that is about to be mirrored or backed up.
type Source struct {
	Dir     string
	Lineage topology.Lineage
	Serial  uint64 // the copy's Checkpoint.Serial, which a mirror stores
	Bytes   int64  // size of the data when it was last measured; 0 if unknown
}

// CopiesConfig configures Copies.
type CopiesConfig struct {
	Mesh, MeshID string
	Dir          string // stores the record of each local copy's last backup, and is created on demand
	Data         CopyDataManager
	Ready        func(workload.CopyID) bool                 // reports whether a local copy is ready
	Selected     func(id workload.CopyID, port string) bool // reports whether a local copy is selected to serve a port
	// Dump runs a command in the copy's environment, and writes its output to w.
	Dump func(ctx context.Context, id workload.CopyID, argv []string, w io.Writer) error
	// Target returns a backup target of the host's assignments, and Repository its restic repository with the secrets.
	Target     func(name string) (state.TargetOrder, bool)
	Repository func(context.Context, state.TargetOrder) (restic.Repository, error)
	// Changed is called after a significant change of Reports. It must not block.
	Changed func()
	Logger  *slog.Logger
}

// Copies makes and restores the backups of copies on one host. It reads a local copy itself, and a mirror through the
// Supplier that package backups gives it.
type Copies struct {
	cfg CopiesConfig

	mu           sync.Mutex
	localBackups map[topology.CopyKey]*localCopyBackups
	targetLocks  map[string]chan struct{} // lets one backup run at a time, by name of the backup target
}

// NewCopies returns Copies. It does nothing before Reconcile.
func NewCopies(cfg CopiesConfig) *Copies {
	return &Copies{cfg: cfg, targetLocks: map[string]chan struct{}{}}
}

// targetLock returns the lock, a channel of cap 1, that is held while a backup to a target runs. Each target has its own,
// because one target's storage may stall.
func (c *Copies) targetLock(target string) chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.targetLocks[target] == nil {
		c.targetLocks[target] = make(chan struct{}, 1)
	}
	return c.targetLocks[target]
}

// RemoveOtherRecords deletes the records of the copies that have no order.
func (c *Copies) RemoveOtherRecords(orders []state.BackupOrder) (err error) {
	records, _ := os.ReadDir(c.cfg.Dir)
	for _, e := range records {
		if !slices.ContainsFunc(orders, func(o state.BackupOrder) bool { return strings.HasPrefix(e.Name(), recordFileName(o.Copy)) }) {
			err = errors.Join(err, os.Remove(filepath.Join(c.cfg.Dir, e.Name())))
		}
	}
	return err
}

// FailingSince returns the next value of MirrorObs.Failing: 0 if why is empty, and otherwise the start of the failure in
// Unix milliseconds.
func FailingSince(since int64, why string) int64 {
	if why == "" {
		return 0
	}
	return cmp.Or(since, time.Now().UnixMilli())
}
