//go:build linux

// Package dumps restores a database dump from a backup into a running copy. It serves clustered apps, which are declared
// with "peers = true". It downloads the whole dump first, so that the app never reads an incomplete one.
package dumps

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/dumpfile"
)

// reportRetry is the wait before a result is reported to the leader again.
const reportRetry = 3 * time.Second

// Config configures a Loader. Every field is required.
type Config struct {
	// Dir is where dumps are downloaded to. Each restore gets its own subdirectory.
	Dir string

	Repository func(context.Context, state.TargetOrder) (restic.Repository, error)
	// Load feeds the dump that is staged in dir into a running copy.
	Load func(ctx context.Context, id workload.CopyID, dir string) error
	// Report notifies the leader of whether a dump was restored successfully.
	Report func(ctx context.Context, id uint64, result state.ProofResult) error
	Logger *slog.Logger
}

// Loader loads dumps into running copies, one at a time. The leader lists the requested loads in this host's
// assignments.
type Loader struct {
	cfg  Config
	wake chan struct{} // cap 1: the assignments have changed

	mu       sync.Mutex
	assigned state.HostAssignments
	running  uint64 // ID of the most recently started dump restore
	cancel   context.CancelFunc
}

// New returns a Loader. It does nothing before Run.
func New(cfg Config) *Loader {
	return &Loader{cfg: cfg, wake: make(chan struct{}, 1), cancel: func() {}}
}

// SetAssignments replaces this host's assignments. It cancels the dump restore in progress if the new assignments no longer list it.
func (r *Loader) SetAssignments(assigned state.HostAssignments) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.assigned = assigned; !slices.ContainsFunc(assigned.Loads, func(o state.LoadOrder) bool { return o.ID == r.running }) {
		r.cancel()
	}
	wakeup.Send(r.wake)
}

// Run restores the dumps that the leader assigns to this host, until ctx ends.
func (r *Loader) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		loadCtx, s := r.beginNextLoad(ctx)
		if len(s.Loads) > 0 {
			r.loadDumpAndReport(loadCtx, s, s.Loads[0])
			continue
		}

		if err := os.RemoveAll(r.cfg.Dir); err != nil {
			r.cfg.Logger.Warn("remove a restored dump", "error", err)
		}
		select {
		case <-ctx.Done():
		case <-r.wake:
		}
	}
	return nil
}

// beginNextLoad returns the current assignments, and a context for the first load that they list. The context is
// cancelled when the leader withdraws that restore. It is nil if no restore is listed.
func (r *Loader) beginNextLoad(ctx context.Context) (loadCtx context.Context, assigned state.HostAssignments) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.assigned.Loads) > 0 {
		loadCtx, r.cancel = context.WithCancel(ctx)
		r.running = r.assigned.Loads[0].ID
	}
	return loadCtx, r.assigned
}

// loadDumpAndReport loads one dump and reports the result to the leader. It repeats the report until ctx ends, which happens
// when the leader withdraws the request.
func (r *Loader) loadDumpAndReport(ctx context.Context, assigned state.HostAssignments, request state.LoadOrder) {
	var result state.ProofResult
	if err := r.loadDump(ctx, assigned, request); err != nil {
		result.Why = err.Error()
	}
	for ctx.Err() == nil {
		if err := r.cfg.Report(ctx, request.ID, result); err != nil {
			r.cfg.Logger.Debug("report the load of a dump", "error", err)
		}
		sleep.For(ctx, reportRetry)
	}
}

// loadDump restores a dump and feeds it into its copy. It runs each load at most once, because a repeat would erase what clients
// have written since the first.
func (r *Loader) loadDump(ctx context.Context, assigned state.HostAssignments, request state.LoadOrder) error {
	dir := filepath.Join(r.cfg.Dir, strconv.FormatUint(request.ID, 10))
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return errors.New("the agent of host " + assigned.Host + " has restarted meanwhile, so the dump may be loaded in part")
	}
	if err := durable.MkdirAll(dir, 0o700); err != nil {
		return err
	}

	target, _ := assigned.Target(request.Target)
	repo, err := r.cfg.Repository(ctx, target)
	if err != nil {
		return err
	}
	if err := repo.Restore(ctx, request.Snapshot, dir, nil); err != nil {
		return err
	}
	if _, err := dumpfile.MarkForLoading(dir, restic.DumpName, request.Command); err != nil {
		return err
	}
	return r.cfg.Load(ctx, workload.CopyID(request.Copy), dir)
}
