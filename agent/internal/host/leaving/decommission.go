package leaving

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// cleanupRetryDelay is the pause before a failed removal is retried.
const cleanupRetryDelay = 5 * time.Second

// cleanupResult is the result of the last removeCopyFiles.
type cleanupResult struct {
	index   uint64 // the index of the assignments that asked for the cleanup
	failure string // the files that could not be removed, and why; empty if none remain
}

// Wake makes Run read the assignments again. It never blocks.
func (m *Manager) Wake() {
	wakeup.Send(m.kick)
}

// IsCleanupDone reports whether this host, while being removed from the mesh, has deleted the files of its copies. Only a
// cleanup for the given index of the assignments counts. If that cleanup failed, the string says which files remain and why.
func (m *Manager) IsCleanupDone(index uint64) (done bool, failure string) {
	l := m.last.Load()
	if l == nil || l.index != index {
		return false, ""
	}
	return l.failure == "", l.failure
}

// Run carries out the removal of this host (ganglion remove), until ctx ends. Once the copies have stopped, it sets their
// files aside (see the "removed" package) and reports that to the leader. Once the mesh no longer lists the host, Run ends
// its membership. It acts only on stored assignments, so it resumes after a restart or downtime.
func (m *Manager) Run(ctx context.Context) error {
	for {
		moved := m.cfg.Copies.Changed()
		pending := m.advanceDecommission(ctx)
		var retry <-chan time.Time
		if pending {
			retry = time.After(cleanupRetryDelay)
		} else {
			moved = nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-m.kick:
		case <-moved:
		case <-retry:
		}
	}
}

// advanceDecommission takes the next possible steps in removing this host from the mesh, and reports whether work remains.
func (m *Manager) advanceDecommission(ctx context.Context) (pending bool) {
	assigned := m.cfg.Assignments.Current()
	if !assigned.Removing && assigned.Gone == nil {
		return false
	}
	if assigned.Drain != topology.DrainDrained || len(assigned.Assignments) > 0 || len(m.cfg.Copies.Reports()) > 0 || m.cfg.Ingress.HasProcessOrFiles() {
		return true
	}
	if assigned.Gone != nil && assigned.Gone.Left {
		m.forgetMesh(ctx)
		return false
	}

	// Remove the files once for each new version of the assignments, and retry while any remain.
	if done, _ := m.IsCleanupDone(assigned.Index); !done {
		result := &cleanupResult{index: assigned.Index}
		if err := m.removeCopyFiles(ctx); err != nil {
			result.failure = err.Error()
			m.cfg.Logger.Warn("this host is being removed, but cannot remove the files of its copies", "error", err)
		}
		m.last.Store(result)
		wakeup.Send(m.cfg.ReportNow)
		if result.failure != "" {
			return true
		}
	}

	if assigned.Gone != nil {
		m.forgetMesh(ctx)
	}
	return false
}

// removeCopyFiles removes all files of copies from this host, and verifies that they are gone.
func (m *Manager) removeCopyFiles(ctx context.Context) error {
	var errs []error
	for _, dir := range append(slices.Clone(m.cfg.AppDirs), m.cfg.OutputDir) {
		ids, err := copiesIn(dir)
		errs = append(errs, err)
		for _, id := range ids {
			errs = append(errs, m.cfg.Data.Purge(ctx, id, math.MaxUint64, m.cfg.Copies.Purge))
		}
	}
	errs = append(errs, m.cfg.Data.Clear(m.cfg.AppDirs), emptyDir(m.cfg.OutputDir))
	return errors.Join(errs...)
}

// copiesIn lists the copies that have a directory below dir, as dir/<app>/<n>.
func copiesIn(dir string) ([]workload.CopyID, error) {
	apps, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var ids []workload.CopyID
	for _, app := range apps {
		if app.Type() == fs.ModeNamedPipe { // a pipe of the log collector, not an app directory
			continue
		}
		copies, err := os.ReadDir(filepath.Join(dir, app.Name()))
		if err != nil {
			return ids, err
		}
		for _, n := range copies {
			if id, err := workload.ParseCopyID(app.Name() + "/" + n.Name()); err == nil {
				ids = append(ids, id)
			}
		}
	}
	return ids, err
}

// emptyDir removes all entries of dir without following links, and fails if any remain.
func emptyDir(dir string) error {
	root, err := os.OpenRoot(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer root.Close()

	list, err := fs.ReadDir(root.FS(), ".")
	errs := []error{err}
	for _, e := range list {
		errs = append(errs, root.RemoveAll(e.Name()))
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("clear %s: %w", dir, err)
	}

	if list, err = fs.ReadDir(root.FS(), "."); err != nil {
		return fmt.Errorf("clear %s: list remaining entries: %w", dir, err)
	}
	if len(list) > 0 {
		return fmt.Errorf("clear %s: %d entries stay", dir, len(list))
	}
	return nil
}

// forgetMesh ends this host's membership. The agent removes the identity, the keys and the Raft log after all services
// have stopped.
func (m *Manager) forgetMesh(ctx context.Context) {
	m.cfg.Logger.Warn("this host has left the mesh and removes its identity", "why", describeRevocation(*m.cfg.Assignments.Current().Gone))
	// if the mesh was recovered without this voter, stop Raft and save its log
	if err := m.cfg.Mesh.Raft.WipeIfSuperseded(ctx, state.RecoveryCountInLogIndex(m.cfg.Assignments.Current().Index)); err != nil {
		m.cfg.Logger.Warn("end superseded raft server", "error", err)
	}
	if err := m.cfg.Mesh.Pool.Leave(ctx); err != nil {
		m.cfg.Logger.Warn("leave gossip", "error", err)
	}
	wakeup.Send(m.left)
}

func describeRevocation(r state.Revocation) string {
	if r.HostWasDeclaredLost() {
		return "the mesh was recovered without it (ganglion recover); its copies are stopped, and their data stays in place"
	}
	if r.Left {
		return "it asked to leave"
	}
	return "it was removed (ganglion remove); its copies are stopped, and their data is out of the way"
}
