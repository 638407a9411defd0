// Package consensus replicates the desired state of the mesh to every voter. It runs the pure state machine of package
// topology on a Raft log.
//
// A Node is one Raft server: a voter, a non-voter, or a server that is waiting to be added. Other hosts run no Node. To read
// the local state, call Node.State. For a linearizable read, call Node.ReadBarrier first. On the leader, Node.Apply commits
// changes, and Node.ReconcileVoters maintains the right number of voters.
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

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// Timeouts of an orderly shutdown.
const (
	drainTimeout    = 2 * time.Second  // how long shutdown waits for calls in progress
	shutdownTimeout = 10 * time.Second // how long shutdown waits for Raft's goroutines to stop
)

// Node is one Raft server. Its methods may be called from any goroutine; those that need a
// running server return ErrStopped before Run and after it.
type Node struct {
	cfg Config
	id  string
	log *slog.Logger

	store          *failStopStore
	snaps          raft.SnapshotStore
	machine        *fsm
	progress       *followerTracker
	barrier        *barrierBatcher
	voterReconcile *voterReconcileState
	levels         levelTracker
	timeoutScaler  timeoutScaler
	disk           *diskSpaceMonitor
	changes        *changeNotifier
	calls          *callTracker
	diskWork       diskWorkTracker

	bootstrapState *state.State      // the mesh's CA and level as read from the log at start; see BootstrapState
	watermark      logIndexWatermark // log position saved in the watermark file; owned by saveWatermarkLoop during Run

	raft          atomic.Pointer[raft.Raft]         // nil unless the node is running
	transport     atomic.Pointer[trackingTransport] // set while the node runs
	advertiseAddr atomic.Pointer[string]            // host:port by which others reach this server
	fatal         *fatalError
}

// New opens the server's files, or creates them in a fresh directory. It starts no goroutine: call Run, or else Close.
func New(cfg Config) (*Node, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	n := &Node{
		cfg: cfg, log: cfg.Logger, progress: newFollowerTracker(), barrier: newBarrierBatcher(), voterReconcile: newVoterReconcileState(),
		changes: newChangeNotifier(), calls: newCallTracker(), fatal: newFatalError(),
		disk: newDiskSpaceMonitor(cfg.Dir, cfg.LowSpace, cfg.Reserve),
	}
	n.advertiseAddr.Store(&cfg.Addr)
	n.machine = &fsm{publishedState: newPublishedState(), release: cfg.Release, halt: n.fatal.set}
	if err := n.open(); err != nil {
		return nil, err
	}
	return n, nil
}

// Close releases the resources of a node that was never run. After Run it does nothing.
func (n *Node) Close() error {
	if !n.calls.stopAdmitting() {
		return nil
	}
	if n.cfg.Streams != nil {
		return errors.Join(n.cfg.Streams.Close(), n.store.Close())
	}
	return n.store.Close()
}

// ServerID returns this server's id. It is a UUID that is created with the log, and lost with it.
func (n *Node) ServerID() string { return n.id }

func (n *Node) addr() string { return *n.advertiseAddr.Load() }

// SetAddr changes the host:port at which other servers reach this one. The leader updates the Raft configuration later, when
// it reconciles the voters. Existing connections are closed, because those from the old address may hang.
func (n *Node) SetAddr(addr string) {
	n.advertiseAddr.Store(&addr)
	if l := n.transport.Load(); l != nil {
		l.closeConnections()
	}
	n.changes.notifyAll()
}

// Bootstrap creates a mesh with this server as its only voter. It fails on a host that was ever part of a mesh, even if the
// host has lost its log since. It may be called before or during Run.
func (n *Node) Bootstrap() error {
	previousID, err := readMembershipMarker(n.cfg.Dir)
	if err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}

	// Refuse if the "was-member" file names another server id, because this host was then in a mesh with an earlier log. If
	// it names the current id, a bootstrap may have been interrupted, and can be retried.
	if previousID != "" && previousID != n.id {
		return fmt.Errorf("bootstrap: %w", ErrBootstrapped)
	}
	if previousID == n.id {
		err = n.undoBootstrap()
	}
	hasState := false
	if err == nil {
		hasState, err = raft.HasExistingState(n.store, n.store, n.snaps)
	}
	if err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}
	if hasState {
		return fmt.Errorf("bootstrap: %w", ErrBootstrapped)
	}

	if err := writeMembershipMarker(n.cfg.Dir, n.id); err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}
	first := raft.Configuration{Servers: []raft.Server{{
		Suffrage: raft.Voter, ID: raft.ServerID(n.id), Address: raft.ServerAddress(n.addr()),
	}}}
	if r := n.raft.Load(); r != nil {
		err = r.BootstrapCluster(first).Error()
	} else {
		err = n.runUntilStoreFailure(func() error {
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

// errNotFound is the error text with which every store reports a missing key.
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
	return n.runUntilStoreFailure(func() error { return n.store.SetUint64(keyTerm, 0) })
}

// runUntilStoreFailure lets the callback write to Raft's stable store while Raft is not running. After a failed write, the
// store blocks its caller instead of returning an error, because Raft would panic on that error. The callback therefore runs
// in its own goroutine. If a write fails, that goroutine is terminated and the failure is returned.
func (n *Node) runUntilStoreFailure(write func() error) error {
	done := make(chan error, 1)
	go func() {
		defer close(done)
		done <- write()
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

// Run runs the server until ctx ends, and then returns nil, or until a fatal error, which wraps ErrFatal. Before it
// returns, it hands leadership to another voter if it can, and waits for its goroutines. Only with ErrStuckDisk does it
// leave goroutines behind; they close the log once the disk responds. Run may be called only once.
func (n *Node) Run(ctx context.Context) error {
	r, transport, err := n.start()
	if err != nil {
		return err
	}

	loops, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	var wg sync.WaitGroup
	wg.Go(func() { n.watchLeadership(loops, r) })
	wg.Go(func() { n.runCommitWatchdog(loops, transport) })
	wg.Go(func() { n.compactByAge(loops, r) })
	for _, loop := range []func(context.Context){n.watchDisk, n.saveWatermarkLoop, n.serveBarriers} {
		wg.Go(func() { loop(loops) })
	}

	select {
	case <-ctx.Done():
		n.handOver()
		n.calls.stopAdmitting()
		n.calls.waitUntilIdle(drainTimeout)
	case <-n.fatal.done:
		n.calls.stopAdmitting()
		n.triggerElection(r, transport)
	}
	stop()
	return n.teardown(r, transport, &wg)
}

func (n *Node) start() (*raft.Raft, *trackingTransport, error) {
	if !n.calls.startAdmitting() {
		return nil, nil, fmt.Errorf("run consensus: %w: it runs only once", ErrStopped)
	}
	transport, err := n.newTransport()
	if err != nil {
		n.calls.stopAdmitting()
		return nil, nil, errors.Join(err, n.store.Close())
	}

	var r *raft.Raft
	logs, err := raft.NewLogCache(logCacheEntries, n.store)
	if err == nil {
		err = n.runUntilStoreFailure(func() (err error) {
			r, err = raft.NewRaft(n.cfg.raftConfig(n.id), n.machine, logs, n.store, n.snaps, transport)
			return err
		})
	}
	if err != nil {
		n.calls.stopAdmitting()
		if errors.Is(err, syscall.ENOSPC) {
			n.disk.releaseReserve() // so that the next start has free space
		}
		return nil, nil, errors.Join(fmt.Errorf("run consensus: %w", err), transport.Close(), n.store.Close())
	}

	if n.isOnlyVoter(r) {
		n.skipHeartbeatTimeout(r)
	}
	n.transport.Store(transport)
	n.raft.Store(r)
	n.changes.notifyAll()
	return r, transport, nil
}

// teardown stops Raft and closes the files. It stops the heartbeats first, so that the other servers can elect a leader
// even if a later step hangs.
func (n *Node) teardown(r *raft.Raft, transport *trackingTransport, wg *sync.WaitGroup) error {
	err := n.fatal.get()
	n.raft.Store(nil)
	future := r.Shutdown()
	n.store.release()
	if closeErr := transport.Close(); closeErr != nil { // closing aborts the RPCs in flight, which lets Raft stop
		n.log.Debug("consensus: close connections", "error", closeErr)
	}

	done := make(chan error, 1)
	// Close the log in the background. If the disk hangs, this goroutine blocks, and the log file stays locked until the
	// disk responds.
	go func() {
		err := future.Error()
		wg.Wait()
		n.calls.waitUntilIdle(drainTimeout)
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
		n.disk.releaseReserve() // so that the next start has free space
	}
	n.changes.notifyAll()
	return err
}

// State returns this server's current state. It is immutable and never nil, but may lag behind the leader's. Call
// Settle first for a linearizable read.
func (n *Node) State() *state.State { return n.machine.state.Load() }

// Changed returns a channel that is closed once the revision of State is above rev, so no change can be missed. The
// channel may also close early, so check State again.
func (n *Node) Changed(rev uint64) <-chan struct{} { return n.machine.changed(rev) }
