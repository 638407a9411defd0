package consensus

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/panics"
)

// publishedState holds the current state for readers. The state is immutable, and only the goroutine that applies entries
// replaces it.
type publishedState struct {
	state     atomic.Pointer[state.State]
	index     atomic.Uint64 // index of the last log entry that was applied
	confIndex atomic.Uint64 // index of the last Raft configuration applied from the log

	mu              sync.Mutex
	revisionChanged chan struct{} // closed and replaced when the revision moves
}

func newPublishedState() *publishedState {
	p := &publishedState{revisionChanged: make(chan struct{})}
	p.state.Store(state.New())
	return p
}

// publish makes a state visible, and wakes waiters if its revision differs.
func (p *publishedState) publish(s *state.State, index uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	before := p.state.Load().Revision()
	p.state.Store(s)
	p.index.Store(index)
	if s.Revision() != before {
		close(p.revisionChanged)
		p.revisionChanged = make(chan struct{})
	}
}

// lastChange returns the index of the last entry that changed the revision or the Raft configuration. It is at least 1,
// because the first entry always does.
func (p *publishedState) lastChange() uint64 {
	return max(1, p.state.Load().Revision(), p.confIndex.Load())
}

// changed returns a channel that is closed once the revision is, or may be,
// above rev.
func (p *publishedState) changed(rev uint64) <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.state.Load().Revision() > rev {
		done := make(chan struct{})
		close(done)
		return done
	}
	return p.revisionChanged
}

var _ raft.ConfigurationStore = (*fsm)(nil)

// fsm implements raft.FSM on top of the state machine in package state. Raft calls Apply, Snapshot and Restore from one
// goroutine. A snapshot's Persist method may run concurrently, which is safe because the state is immutable.
type fsm struct {
	*publishedState
	release state.SupportedFeatures // describes which commands this server's release understands
	halt    func(error)             // notifies the node of a fatal error; must not block
	halted  error                   // the error that halted the state machine; once set, Apply and Snapshot fail

	applying sync.Mutex // keeps dryRun and Apply from building on one state at the same time
}

// applyOutcome is the result that Apply returns to the proposer.
type applyOutcome struct {
	result state.Result
	err    error
}

// Apply applies one committed entry. An entry that cannot be decoded, or that causes a panic, halts this server.
// Skipping it would make the server diverge from those that apply it.
func (f *fsm) Apply(entry *raft.Log) any {
	if f.halted != nil {
		return applyOutcome{err: f.halted}
	}

	f.applying.Lock()
	defer f.applying.Unlock()
	next, result, err := f.stateAfter(entry.Index, entry.Data)
	if err != nil {
		remedy := "run the version that wrote it"
		if errors.As(err, new(*panics.Error)) {
			remedy = "run a version without the bug"
		}
		f.halted = fmt.Errorf("apply entry %d: %w: %w: %s", entry.Index, ErrHalted, err, remedy)
		f.halt(f.halted)
		return applyOutcome{err: f.halted}
	}

	f.publish(next, entry.Index)
	return applyOutcome{result: result}
}

// stateAfter returns the state after an entry. The caller must hold f.applying.
func (f *fsm) stateAfter(index uint64, data []byte) (next *state.State, result state.Result, err error) {
	bug := panics.Catch(func() {
		var cmd state.Command
		if cmd, err = state.DecodeCommand(data); err == nil {
			err = f.release.CheckCommand(cmd, f.release.Level)
		}
		if err == nil {
			next, result = f.state.Load().Apply(index, cmd)
		}
	})
	return next, result, cmp.Or(bug, err)
}

// dryRun applies an entry to the current state and discards the result. It returns an error only for a panic, which would
// halt every server if the entry were committed.
func (f *fsm) dryRun(data []byte) error {
	f.applying.Lock()
	defer f.applying.Unlock()
	_, _, err := f.stateAfter(f.state.Load().Revision()+1, data)
	if errors.As(err, new(*panics.Error)) {
		return err
	}
	return nil
}

// StoreConfiguration records the log index of the present configuration, which raft does
// not expose.
func (f *fsm) StoreConfiguration(index uint64, _ raft.Configuration) { f.confIndex.Store(index) }

// Snapshot captures the state without copying it: it is immutable.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	if f.halted != nil {
		// A halted state machine has skipped entries, but Raft would label its snapshot as if it included them.
		return nil, f.halted
	}
	return snapshot{f.state.Load()}, nil
}

// Restore replaces the state by that of a snapshot.
func (f *fsm) Restore(r io.ReadCloser) error {
	var st *state.State
	var err error
	bug := panics.Catch(func() { st, err = state.Read(r) })
	if err = errors.Join(bug, err, r.Close()); err != nil {
		return fmt.Errorf("restore snapshot: %w", err)
	}

	if st.FeatureLevel() > f.release.Level {
		return fmt.Errorf("restore snapshot: the mesh is at level %d, this release understands %d: upgrade ganglion", st.FeatureLevel(), f.release.Level)
	}
	f.publish(st, max(f.index.Load(), st.Revision()))
	return nil
}

type snapshot struct{ state *state.State }

// Persist writes the snapshot. Closing the sink syncs it to disk, and only then does Raft use it.
func (s snapshot) Persist(sink raft.SnapshotSink) error {
	var err error
	bug := panics.Catch(func() { err = s.state.Write(sink) })
	if err = cmp.Or(bug, err); err != nil {
		return errors.Join(fmt.Errorf("write snapshot: %w", err), sink.Cancel())
	}
	return sink.Close()
}

// Release implements raft.FSMSnapshot. There is nothing to free.
func (s snapshot) Release() {}
