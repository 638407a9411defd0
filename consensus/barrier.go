package consensus

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

const (
	// barrierWindow is how long a round waits for more callers, if it writes a log entry or the leader is busy.
	barrierWindow = 3 * time.Millisecond
	// barrierBurst is how many rounds of reads an idle leader starts without a wait. It covers the reads of one command.
	barrierBurst = 8
	// barrierTimeout limits one barrier round, even if its callers have longer deadlines.
	barrierTimeout = 10 * time.Second
)

// barrierBatcher lets concurrent callers share one Raft barrier or leadership check. Each such batch is a round. A caller
// always joins a round that has not started yet, because a running round could miss writes that were acknowledged just
// before the call.
type barrierBatcher struct {
	mu           sync.Mutex
	next         *barrierRound
	ended        bool
	roundPending chan struct{}

	lastPassed atomic.Pointer[logPosition] // log position of the last barrier entry that was committed
}

// logPosition identifies an entry of the log.
type logPosition struct{ term, index uint64 }

type barrierRound struct {
	done       chan struct{}
	err        error // result of the round; valid once done is closed
	needsEntry bool  // a caller of Barrier has joined, so the round must commit a log entry
}

func newBarrierBatcher() *barrierBatcher {
	return &barrierBatcher{roundPending: make(chan struct{}, 1)}
}

func (b *barrierBatcher) joinNextRound(needsEntry bool) *barrierRound {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ended {
		return barrierRoundWithErrStopped()
	}
	if b.next == nil {
		b.next = &barrierRound{done: make(chan struct{})}
		select {
		case b.roundPending <- struct{}{}:
		default:
		}
	}
	b.next.needsEntry = b.next.needsEntry || needsEntry
	return b.next
}

func (b *barrierBatcher) nextRoundNeedsEntry() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.next.needsEntry
}

func (b *barrierBatcher) takeNextRound() *barrierRound {
	b.mu.Lock()
	defer b.mu.Unlock()
	r := b.next
	b.next = nil
	return r
}

// Barrier returns once State contains every write that was acknowledged anywhere in the mesh before the call. It
// commits an entry in the leader's own term, which a deposed leader cannot do. Calls within a few milliseconds share
// one entry. Readers should call ReadBarrier, which avoids the disk write. The error is *NotLeaderError, ErrStopped, that of
// ctx, or a timeout.
func (n *Node) Barrier(ctx context.Context) error { return n.awaitBarrierRound(ctx, true) }

// ReadBarrier gives the same guarantee and errors as Barrier. It writes no log entry if this leader has already passed a
// barrier in its term and has applied every proposal.
func (n *Node) ReadBarrier(ctx context.Context) error { return n.awaitBarrierRound(ctx, false) }

func (n *Node) awaitBarrierRound(ctx context.Context, needsEntry bool) error {
	if n.raft.Load() == nil {
		return fmt.Errorf("barrier: %w", ErrStopped)
	}
	r := n.barrier.joinNextRound(needsEntry)
	select {
	case <-r.done:
		return r.err
	case <-ctx.Done():
		return fmt.Errorf("barrier: no answer from a majority: %w", ctx.Err())
	case <-n.fatal.done:
		return fmt.Errorf("barrier: %w: %w", ErrStopped, n.fatal.get())
	}
}

// serveBarriers runs the barrier rounds one after another, until ctx ends.
func (n *Node) serveBarriers(ctx context.Context) {
	var due time.Time // the earliest start of the next round
	for {
		select {
		case <-ctx.Done():
			n.barrier.shutDown()
			return
		case <-n.barrier.roundPending:
		}

		wait := max(time.Until(due), -(barrierBurst-1)*barrierWindow)
		if _, caughtUp := n.isCaughtUp(); !caughtUp || n.barrier.nextRoundNeedsEntry() {
			wait = barrierWindow // a write to the disk is worth the wait for more callers
		}
		due = time.Now().Add(wait + barrierWindow)
		if wait > 0 {
			sleep.For(ctx, wait)
		}
		r := n.barrier.takeNextRound()
		r.err = n.runBarrierRound(ctx, r.needsEntry)
		close(r.done)
	}
}

func (b *barrierBatcher) shutDown() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.ended = true
	if b.next != nil {
		b.next.err = fmt.Errorf("barrier: %w", ErrStopped)
		close(b.next.done)
		b.next = nil
	}
}

func barrierRoundWithErrStopped() *barrierRound {
	r := &barrierRound{done: make(chan struct{}), err: fmt.Errorf("barrier: %w", ErrStopped)}
	close(r.done)
	return r
}

// isCaughtUp reports whether this server has passed a barrier in the present term, and has applied
// every proposal since.
func (n *Node) isCaughtUp() (term uint64, ok bool) {
	r, passed := n.raft.Load(), n.barrier.lastPassed.Load()
	if r == nil || passed == nil || passed.term != r.CurrentTerm() || n.calls.hasActiveCalls() {
		return 0, false
	}
	return passed.term, r.LastIndex() <= max(passed.index, n.machine.index.Load(), n.machine.confIndex.Load())
}

func (n *Node) runBarrierRound(ctx context.Context, needsEntry bool) error {
	ctx, cancel := context.WithTimeout(ctx, barrierTimeout)
	defer cancel()

	// A read needs no log entry if a heartbeat can confirm the leadership.
	if term, ok := n.isCaughtUp(); ok && !needsEntry {
		if err := n.ConfirmLeadership(ctx, term); !errors.Is(err, context.Canceled) {
			return err
		}
		return fmt.Errorf("barrier: %w", ErrStopped)
	}

	err := n.callRaft(ctx, func(r *raft.Raft) error {
		term, f := r.CurrentTerm(), r.Barrier(barrierTimeout)
		if entry, ok := f.(raft.IndexFuture); f.Error() == nil && ok && r.CurrentTerm() == term {
			n.barrier.lastPassed.Store(&logPosition{term, entry.Index()})
		}
		return f.Error()
	})

	if err == nil {
		// Raft completes the barrier even if the state machine has halted and applies nothing.
		return n.fatal.get()
	}

	// A barrier changes nothing, so an unknown outcome can be reported as a plain failure.
	switch refused, ok := n.asDefiniteRejection(err); {
	case ok:
		return refused
	case errors.Is(err, raft.ErrLeadershipLost):
		return &NotLeaderError{Leader: n.otherLeaderAddr()}
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("barrier: no answer from a majority: %w", context.DeadlineExceeded)
	default:
		return fmt.Errorf("barrier: %w: %w", ErrStopped, err)
	}
}
