//go:build linux

// Package loads restores dumps into running copies of apps with peers. It fetches the whole dump first, so that the app
// never reads an incomplete one.
package loads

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

	"github.com/ganglion-mesh/ganglion/agent/internal/dump"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/restic"
)

// reportRetry is the wait before a result is reported to the leader again.
const reportRetry = 3 * time.Second

// Config configures a Loader. Every field is required.
type Config struct {
	// Dir is the Loader's own directory. It has one subdirectory for each load that has begun.
	Dir string

	Repository func(context.Context, topology.TargetOrder) (restic.Repository, error)
	// Load feeds the dump that is staged in dir into a running copy.
	Load func(ctx context.Context, id workload.CopyID, dir string) error
	// Report sends the result of a load to the leader.
	Report func(ctx context.Context, id uint64, result topology.ProofResult) error
	Logger *slog.Logger
}

// Loader restores dumps into running copies as the host's assignments order it, one at a time.
type Loader struct {
	cfg  Config
	wake chan struct{} // cap 1: the assignments have changed

	mu       sync.Mutex
	assigned topology.HostAssignments
	running  uint64 // ID of the load order that was started last
	cancel   context.CancelFunc
}

// New returns a Loader. It does nothing before Run.
func New(cfg Config) *Loader {
	return &Loader{cfg: cfg, wake: make(chan struct{}, 1), cancel: func() {}}
}

// Set replaces this host's assignments. If a dump is being loaded and s no longer lists that load order, Set cancels it.
func (l *Loader) Set(s topology.HostAssignments) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.assigned = s; !slices.ContainsFunc(s.Loads, func(o topology.LoadOrder) bool { return o.ID == l.running }) {
		l.cancel()
	}
	wakeup.Send(l.wake)
}

// Run carries out loads until ctx ends.
func (l *Loader) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		loadCtx, s := l.nextLoad(ctx)
		if len(s.Loads) > 0 {
			l.loadAndReport(loadCtx, s, s.Loads[0])
			continue
		}

		if err := os.RemoveAll(l.cfg.Dir); err != nil {
			l.cfg.Logger.Warn("remove a restored dump", "error", err)
		}
		select {
		case <-ctx.Done():
		case <-l.wake:
		}
	}
	return nil
}

// nextLoad returns the current assignments, and a context for the first load order in them. The context is cancelled when
// that order is withdrawn, and is nil if there is no order.
func (l *Loader) nextLoad(ctx context.Context) (loadCtx context.Context, s topology.HostAssignments) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.assigned.Loads) > 0 {
		loadCtx, l.cancel = context.WithCancel(ctx)
		l.running = l.assigned.Loads[0].ID
	}
	return loadCtx, l.assigned
}

// loadAndReport runs a load, and then reports its result repeatedly until the assignments drop the load.
func (l *Loader) loadAndReport(ctx context.Context, s topology.HostAssignments, o topology.LoadOrder) {
	var result topology.ProofResult
	if err := l.load(ctx, s, o); err != nil {
		result.Why = err.Error()
	}
	for ctx.Err() == nil {
		if err := l.cfg.Report(ctx, o.ID, result); err != nil {
			l.cfg.Logger.Debug("report the load of a dump", "error", err)
		}
		sleep.For(ctx, reportRetry)
	}
}

// load restores a dump and feeds it into its copy. It runs each load at most once, because a repeat would erase what clients
// have written since the first.
func (l *Loader) load(ctx context.Context, s topology.HostAssignments, o topology.LoadOrder) error {
	dir := filepath.Join(l.cfg.Dir, strconv.FormatUint(o.ID, 10))
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return errors.New("the agent of host " + s.Host + " has restarted meanwhile, so the dump may be loaded in part")
	}
	if err := durable.MkdirAll(dir, 0o700); err != nil {
		return err
	}

	target, _ := s.Target(o.Target)
	repo, err := l.cfg.Repository(ctx, target)
	if err != nil {
		return err
	}
	if err := repo.Restore(ctx, o.Snapshot, dir, nil); err != nil {
		return err
	}
	if _, err := dump.Stage(dir, restic.DumpName, o.Command); err != nil {
		return err
	}
	return l.cfg.Load(ctx, workload.CopyID(o.Copy), dir)
}
