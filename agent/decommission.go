package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/copies"
	"github.com/ganglion-mesh/ganglion/agent/data"
	"github.com/ganglion-mesh/ganglion/agent/ingress"
	"github.com/ganglion-mesh/ganglion/agent/leader"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/workload"
)

// clearRetry is the pause before a failed removal is retried.
const clearRetry = 5 * time.Second

// decommission carries out the removal of this host (ganglion remove). Once the copies have
// stopped, it removes their files through package removed and reports that. Once the host is
// off the roster, it forgets the mesh. It acts only on accepted assignments, so it resumes
// after a restart or an absence.
type decommission struct {
	self        *mesh.Self
	pool        *gossip.Pool
	links       *mesh.Links
	raft        *mesh.RaftSlot
	router      *mesh.Router
	store       *store
	assignments *assignmentStore
	leader      *leader.Leader
	copies      *copies.Manager
	ingress     *ingress.Keeper
	data        *data.Keeper
	driver      hostDriver
	log         *slog.Logger

	noLeader  func() error
	left      chan struct{}   // cap 1: this host has left its mesh
	reportNow chan<- struct{} // cap 1: a report would say something new
	kick      chan struct{}   // cap 1: the assignments have changed
	last      atomic.Pointer[cleared]
}

// cleared is the result of the last clearOut.
type cleared struct {
	index uint64 // of the assignments that asked for it
	left  string // what could not be removed, and why; empty: nothing is left
}

// wake makes run read the assignments again. It never blocks.
func (c *decommission) wake() {
	notify.Send(c.kick)
}

// state reports whether the files are removed for the assignments at index, and names any that remain.
func (c *decommission) state(index uint64) (done bool, left string) {
	l := c.last.Load()
	if l == nil || l.index != index {
		return false, ""
	}
	return l.left == "", l.left
}

// run removes the files of copies when the assignments ask for it, until ctx ends.
func (c *decommission) run(ctx context.Context) error {
	for {
		moved := c.copies.Changed()
		pending := c.step(ctx)
		var again <-chan time.Time
		if pending {
			again = time.After(clearRetry)
		} else {
			moved = nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-c.kick:
		case <-moved:
		case <-again:
		}
	}
}

// step advances the decommission, and reports whether work remains.
func (c *decommission) step(ctx context.Context) (pending bool) {
	sl := c.assignments.Current()
	if !sl.Removing && sl.Gone == nil {
		return false
	}
	if sl.Drain != topology.DrainDrained || len(sl.Assignments) > 0 || len(c.copies.Reports()) > 0 || c.ingress.Runs() {
		return true
	}
	if sl.Gone != nil && sl.Gone.Left {
		c.forgetMesh(ctx)
		return false
	}
	if done, _ := c.state(sl.Index); !done {
		now := &cleared{index: sl.Index}
		if err := c.clearOut(ctx); err != nil {
			now.left = err.Error()
			c.log.Warn("this host is being removed, but cannot remove the files of its copies", "error", err)
		}
		c.last.Store(now)
		notify.Send(c.reportNow)
		if now.left != "" {
			return true
		}
	}
	if sl.Gone != nil {
		c.forgetMesh(ctx)
	}
	return false
}

// clearOut removes all files of copies from this host, and verifies that they are gone.
func (c *decommission) clearOut(ctx context.Context) error {
	var errs []error
	for _, dir := range append(appDirs(c.store, c.driver), c.store.path(dirOutput)) {
		ids, err := copiesIn(dir)
		errs = append(errs, err)
		for _, id := range ids {
			errs = append(errs, c.data.Purge(ctx, id, math.MaxUint64, c.copies.Purge))
		}
	}
	errs = append(errs, c.data.Clear(appDirs(c.store, c.driver)), empty(c.store.path(dirOutput)))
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
		if app.Type() == fs.ModeNamedPipe { // the collector's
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

// empty removes whatever is still in dir, following no link, and fails if
// something stays.
func empty(dir string) error {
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

// forgetMesh ends this host's membership: the agent removes identity, keys and
// log when all has ended.
func (c *decommission) forgetMesh(ctx context.Context) {
	c.log.Warn("this host has left the mesh and removes its identity", "why", goneWhy(*c.assignments.Current().Gone))
	if err := c.raft.GiveWay(ctx, topology.Recoveries(c.assignments.Current().Index)); err != nil { // it saves the log
		c.log.Warn("end superseded raft server", "error", err)
	}
	if err := c.pool.Leave(ctx); err != nil {
		c.log.Warn("leave gossip", "error", err)
	}
	notify.Send(c.left)
}

func goneWhy(r topology.Revocation) string {
	if r.Lost() {
		return "the mesh was recovered without it (ganglion recover); its copies are stopped, and their data stays in place"
	}
	if r.Left {
		return "it asked to leave"
	}
	return "it was removed (ganglion remove); its copies are stopped, and their data is out of the way"
}

// appDirs returns the directories that hold those of copies, as <app>/<n>.
func appDirs(st *store, host hostDriver) []string {
	dirs := []string{st.path(dirApps)}
	if host.apps != "" && !slices.Contains(dirs, host.apps) {
		dirs = append(dirs, host.apps)
	}
	return dirs
}
