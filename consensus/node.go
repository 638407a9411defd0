// Package consensus keeps the desired topology the same on every voter: a Raft
// log under the pure state machine of package topology.
//
// A Node is one server. It is voter, non-voter, or not yet in any
// configuration; hosts that carry no voter run no Node at all. Reads of State
// are local and free; Settle makes them linearizable; Apply changes the
// state, on the leader only. Tend, on the leader, keeps the right number of
// voters.
package consensus

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Bounds of an orderly end.
const (
	drainTimeout    = 2 * time.Second  // for calls in progress
	shutdownTimeout = 10 * time.Second // for raft's goroutines
)

// Node is one Raft server. Its methods may be called from any goroutine; those that need a
// running server return ErrStopped before Run and after it.
type Node struct {
	cfg Config
	id  string
	log *slog.Logger

	store    *guardedStore
	snaps    raft.SnapshotStore
	machine  *fsm
	progress *progress
	barrier  *barrier
	tending  *tending
	levels   levels
	patience patience
	disk     *diskGuard
	changes  *edge
	calls    *calls
	work     work

	founded   *topology.State // see Founded
	watermark watermark       // as on disk; belongs to keepWatermark once the node runs

	raft  atomic.Pointer[raft.Raft] // set while it runs
	link  atomic.Pointer[link]      // as raft
	at    atomic.Pointer[string]    // host:port by which others reach this server
	fatal *failure
}

// New opens the server's files, and makes them in a fresh directory. It starts
// nothing: call Run, or Close.
func New(cfg Config) (*Node, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	n := &Node{
		cfg: cfg, log: cfg.Logger, progress: newProgress(), barrier: newBarrier(), tending: newTending(),
		changes: newEdge(), calls: newCalls(), fatal: newFailure(),
		disk: newDiskGuard(cfg.Dir, cfg.LowSpace, cfg.Reserve),
	}
	n.at.Store(&cfg.Addr)
	n.machine = &fsm{published: newPublished(), release: topology.ThisRelease(), halt: n.fatal.set}
	if err := n.open(); err != nil {
		return nil, err
	}
	return n, nil
}

// Close releases the resources of a node that was never run. After Run it does nothing.
func (n *Node) Close() error {
	if !n.calls.close() {
		return nil
	}
	if n.cfg.Streams != nil {
		return errors.Join(n.cfg.Streams.Close(), n.store.Close())
	}
	return n.store.Close()
}

// ServerID is this server's id: a UUID that lives and dies with its log.
func (n *Node) ServerID() string { return n.id }

func (n *Node) addr() string { return *n.at.Load() }

// SetAddr changes the host:port at which other servers reach this one. Tend, on the
// leader, updates the configuration. Connections are closed, because those from the old
// address may hang.
func (n *Node) SetAddr(addr string) {
	n.at.Store(&addr)
	if l := n.link.Load(); l != nil {
		l.hangUp()
	}
	n.changes.raise()
}

// Bootstrap founds a mesh with this server as its only voter. It is refused
// on a host that was ever part of one, also when its log is gone since. It may
// be called before Run or during it.
func (n *Node) Bootstrap() error {
	marker, err := readMarker(n.cfg.Dir)
	if err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}
	// A marker of this very id without a log is a bootstrap that was cut short.
	if marker != "" && marker != n.id {
		return fmt.Errorf("bootstrap: %w", ErrBootstrapped)
	}
	if marker == n.id {
		err = n.undoBootstrap()
	}
	has := false
	if err == nil {
		has, err = raft.HasExistingState(n.store, n.store, n.snaps)
	}
	if err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}
	if has {
		return fmt.Errorf("bootstrap: %w", ErrBootstrapped)
	}
	if err := writeMarker(n.cfg.Dir, n.id); err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}
	first := raft.Configuration{Servers: []raft.Server{{
		Suffrage: raft.Voter, ID: raft.ServerID(n.id), Address: raft.ServerAddress(n.addr()),
	}}}
	if r := n.raft.Load(); r != nil {
		err = r.BootstrapCluster(first).Error()
	} else {
		err = n.attempt(func() error {
			return raft.BootstrapCluster(n.cfg.raftConfig(n.id), n.store, n.store, n.snaps, nil, first)
		})
	}
	if err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}
	return nil
}

// Keys of the values in the log store: raft's and this package's.
var (
	keyTerm     = []byte("CurrentTerm")
	keyVoteTerm = []byte("LastVoteTerm")
	keyServerID = []byte("ServerID")
)

// errNotFound is the error text of every store for a missing key.
const errNotFound = "not found"

// undoBootstrap undoes an interrupted bootstrap. Raft saves the first term before the first
// entry, and treats a server with only a term as one that has a log.
func (n *Node) undoBootstrap() error {
	snaps, err := n.snaps.List()
	if err != nil || len(snaps) > 0 {
		return err
	}
	if last, err := n.store.LastIndex(); err != nil || last > 0 {
		return err
	}
	if term, err := n.store.GetUint64(keyTerm); err != nil || term != 1 {
		return nil //nolint:nilerr // there is none, or raft will say what is wrong with it
	}
	return n.attempt(func() error { return n.store.SetUint64(keyTerm, 0) })
}

// attempt runs a function that may save one of raft's durable values while raft is not
// running. A failed save parks its goroutine (see guardedStore), and attempt ends that
// goroutine.
func (n *Node) attempt(do func() error) error {
	done := make(chan error, 1)
	go func() {
		defer close(done)
		done <- do()
	}()
	select {
	case err := <-done:
		return err
	case <-n.fatal.done:
	}
	n.store.release()
	if err, returned := <-done; returned {
		return err
	}
	return n.fatal.get()
}

// Run runs the server until ctx ends (nil) or it cannot go on (wraps
// ErrFatal). At the end it hands leadership over if it leads and others vote,
// and joins everything it started. Only with ErrStuckDisk does it leave goroutines
// behind: they end and close the log once the disk answers. A node runs once.
func (n *Node) Run(ctx context.Context) error {
	r, l, err := n.start()
	if err != nil {
		return err
	}
	loops, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	var wg sync.WaitGroup
	wg.Go(func() { n.watchLeadership(loops, r) })
	wg.Go(func() { n.watchLog(loops, l) })
	wg.Go(func() { n.compactByAge(loops, r) })
	for _, loop := range []func(context.Context){n.watchDisk, n.keepWatermark, n.serveBarriers} {
		wg.Go(func() { loop(loops) })
	}

	select {
	case <-ctx.Done():
		n.handOver()
		n.calls.close()
		n.calls.wait(drainTimeout)
	case <-n.fatal.done:
		n.calls.close()
		n.resign(r, l)
	}
	stop()
	return n.teardown(r, l, &wg)
}

func (n *Node) start() (*raft.Raft, *link, error) {
	if !n.calls.open() {
		return nil, nil, fmt.Errorf("run consensus: %w: it runs only once", ErrStopped)
	}
	l, err := n.newLink()
	if err != nil {
		n.calls.close()
		return nil, nil, errors.Join(err, n.store.Close())
	}
	var r *raft.Raft
	logs, err := raft.NewLogCache(logCacheEntries, n.store)
	if err == nil {
		err = n.attempt(func() (err error) {
			r, err = raft.NewRaft(n.cfg.raftConfig(n.id), n.machine, logs, n.store, n.snaps, l)
			return err
		})
	}
	if err != nil {
		n.calls.close()
		if errors.Is(err, syscall.ENOSPC) {
			n.disk.release() // so that the next start finds room
		}
		return nil, nil, errors.Join(fmt.Errorf("run consensus: %w", err), l.Close(), n.store.Close())
	}
	n.link.Store(l)
	n.raft.Store(r)
	n.changes.raise()
	return r, l, nil
}

// teardown ends raft and closes the files. Heartbeats end first: whatever
// hangs after, the others can elect.
func (n *Node) teardown(r *raft.Raft, l *link, wg *sync.WaitGroup) error {
	err := n.fatal.get()
	n.raft.Store(nil)
	future := r.Shutdown()
	n.store.release()
	if closeErr := l.Close(); closeErr != nil { // calls under way end, and raft with them
		n.log.Debug("consensus: close connections", "error", closeErr)
	}
	done := make(chan error, 1)
	go func() { // with a hung disk, this ends and unlocks the log only when the disk answers
		err := future.Error()
		wg.Wait()
		n.calls.wait(drainTimeout)
		done <- errors.Join(err, n.store.Close())
	}()
	if errors.Is(err, ErrStuckDisk) {
		return err
	}
	timer := time.NewTimer(shutdownTimeout)
	defer timer.Stop()
	select {
	case closeErr := <-done:
		err = errors.Join(err, closeErr)
	case <-timer.C:
		err = errors.Join(err, fmt.Errorf("%w: raft did not stop within %v: %w", ErrFatal, shutdownTimeout, ErrStuckDisk))
	}
	if errors.Is(err, syscall.ENOSPC) {
		n.disk.release() // so that the next start finds room
	}
	n.changes.raise()
	return err
}

// State is the state as this server has it: immutable, never nil, possibly
// behind. Call Settle first for one that is not.
func (n *Node) State() *topology.State { return n.machine.state.Load() }

// Changed returns a channel that is closed once State's revision is above rev.
// It is level-triggered, so no change can be missed; it may also close early:
// look at State again.
func (n *Node) Changed(rev uint64) <-chan struct{} { return n.machine.changed(rev) }
