package consensus

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// barrierWindow is how long the first reader waits for others to share its round.
	barrierWindow = 3 * time.Millisecond
	// barrierTimeout bounds one round, whose readers may have longer deadlines.
	barrierTimeout = 10 * time.Second
)

// barrier gathers readers into rounds. A reader joins the round that has not
// begun yet: an entry proposed before it came would prove nothing to it.
type barrier struct {
	mu    sync.Mutex
	next  *round
	ended bool
	kick  chan struct{}

	passed atomic.Pointer[position] // of the last round that succeeded
}

// position identifies an entry of the log.
type position struct{ term, index uint64 }

type round struct {
	done  chan struct{}
	err   error // valid once done
	write bool  // a caller needs a log entry
}

func newBarrier() *barrier { return &barrier{kick: make(chan struct{}, 1)} }

func (b *barrier) join(write bool) *round {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ended {
		return endedRound()
	}
	if b.next == nil {
		b.next = &round{done: make(chan struct{})}
		select {
		case b.kick <- struct{}{}:
		default:
		}
	}
	b.next.write = b.next.write || write
	return b.next
}

func (b *barrier) take() *round {
	b.mu.Lock()
	defer b.mu.Unlock()
	r := b.next
	b.next = nil
	return r
}

// Barrier returns once State contains every write that was acknowledged
// before Barrier was called, anywhere in the mesh: it commits an entry in the
// leader's own term, which a deposed leader cannot. Reads call Settle, which
// spares the disks. Callers that come within a few milliseconds share an
// entry. Errors: *NotLeaderError, ErrStopped, that of ctx, or a deadline's.
func (n *Node) Barrier(ctx context.Context) error { return n.awaitRound(ctx, true) }

// Settle gives the guarantee of Barrier and has its errors. It writes no entry if this leader has
// passed a barrier in its term and has applied all that was proposed.
func (n *Node) Settle(ctx context.Context) error { return n.awaitRound(ctx, false) }

func (n *Node) awaitRound(ctx context.Context, write bool) error {
	if n.raft.Load() == nil {
		return fmt.Errorf("barrier: %w", ErrStopped)
	}
	r := n.barrier.join(write)
	select {
	case <-r.done:
		return r.err
	case <-ctx.Done():
		return fmt.Errorf("barrier: no answer from a majority: %w", ctx.Err())
	case <-n.fatal.done:
		return fmt.Errorf("barrier: %w: %w", ErrStopped, n.fatal.get())
	}
}

// serveBarriers runs the rounds, one after another.
func (n *Node) serveBarriers(ctx context.Context) {
	window := time.NewTimer(barrierWindow)
	defer window.Stop()
	for {
		select {
		case <-ctx.Done():
			n.barrier.end()
			return
		case <-n.barrier.kick:
		}
		window.Reset(barrierWindow)
		select {
		case <-ctx.Done():
		case <-window.C:
		}
		r := n.barrier.take()
		r.err = n.oneRound(ctx, r.write)
		close(r.done)
	}
}

func (b *barrier) end() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.ended = true
	if b.next != nil {
		b.next.err = fmt.Errorf("barrier: %w", ErrStopped)
		close(b.next.done)
		b.next = nil
	}
}

func endedRound() *round {
	r := &round{done: make(chan struct{}), err: fmt.Errorf("barrier: %w", ErrStopped)}
	close(r.done)
	return r
}

// caughtUp reports whether this server has passed a barrier in the present term, and has applied
// every proposal since.
func (n *Node) caughtUp() (term uint64, ok bool) {
	r, passed := n.raft.Load(), n.barrier.passed.Load()
	if r == nil || passed == nil || passed.term != r.CurrentTerm() || n.calls.active() {
		return 0, false
	}
	return passed.term, r.LastIndex() <= max(passed.index, n.machine.index.Load(), n.machine.conf.Load())
}

func (n *Node) oneRound(ctx context.Context, write bool) error {
	ctx, cancel := context.WithTimeout(ctx, barrierTimeout)
	defer cancel()
	if term, ok := n.caughtUp(); ok && !write {
		if err := n.Confirm(ctx, term); !errors.Is(err, context.Canceled) {
			return err
		}
		return fmt.Errorf("barrier: %w", ErrStopped)
	}
	err := n.call(ctx, func(r *raft.Raft) error {
		term, f := r.CurrentTerm(), r.Barrier(barrierTimeout)
		if entry, ok := f.(raft.IndexFuture); f.Error() == nil && ok && r.CurrentTerm() == term {
			n.barrier.passed.Store(&position{term, entry.Index()})
		}
		return f.Error()
	})
	if err == nil {
		// Raft takes entries off a halted state machine as if it applied them.
		return n.fatal.get()
	}
	// A barrier changes nothing, so nothing about it is unknown: it failed.
	switch refused, ok := n.refused(err); {
	case ok:
		return refused
	case errors.Is(err, raft.ErrLeadershipLost):
		return &NotLeaderError{Leader: n.otherLeader()}
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("barrier: no answer from a majority: %w", context.DeadlineExceeded)
	default:
		return fmt.Errorf("barrier: %w: %w", ErrStopped, err)
	}
}
