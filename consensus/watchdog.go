package consensus

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// watchdogTick is the interval of the commit watchdog. The watchdog counts ticks instead of reading a clock. A process
// that was paused then sees only one tick, and does not mistake its own pause for a hung disk.
const watchdogTick = time.Second

// slowWrite is the duration from which a log write counts as a disk problem, even if the network or the CPU is slow
// too.
const slowWrite = 2 * time.Second

// Working marks the start of an operation that may block on this host's disk. Call the returned function when it ends. If
// the operation takes more than a second, a leader tests its disk by committing a no-op entry. It stops with a fatal error
// if that hangs too.
func (n *Node) Working() (ended func()) {
	n.diskWork.add(1)
	return func() { n.diskWork.add(-1) }
}

// diskWorkTracker tracks the operations that may be blocked on the disk. The zero value is ready.
type diskWorkTracker struct {
	mu            sync.Mutex
	open          int
	busySinceTick bool // some operation has been in progress at all times since the last tick
	failed        bool // a write has failed since the last tick
}

func (w *diskWorkTracker) add(n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.open += n
	w.busySinceTick = w.busySinceTick && w.open > 0
}

func (w *diskWorkTracker) recordFailure() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.failed = true
}

// tick reports whether an operation has failed since the last tick, or whether operations were in progress for that
// whole time.
func (w *diskWorkTracker) tick() (waits bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	waits = w.busySinceTick || w.failed
	w.busySinceTick, w.failed = w.open > 0, false
	return waits
}

// commitWatchdog detects a leader that can no longer commit. It decides when the leader must commit a no-op entry as a
// probe, and when probes have failed for too long. It reads no clock, and measures time in ticks.
type commitWatchdog struct {
	interval        int    // ticks between two no-op commits on an idle leader
	limit           int    // ticks that a no-op entry may take to commit
	term            uint64 // the Raft term in which this server leads
	ticksSinceProof int    // ticks since a no-op entry last committed
	proving         bool
	refused         error // the error with which Raft refused the last no-op entry; nil if it did not
}

// tick advances the watchdog by one tick. It reports whether the leader should now commit a no-op entry to test its log, and
// whether such a commit is overdue. diskStalled makes the test due at once. pauseTimeout keeps the tick from counting
// towards the timeout; set it when a large transfer or a lack of CPU time explains the delay.
func (w *commitWatchdog) tick(term uint64, workPending, slow bool) (prove, timedOut bool) {
	if term != w.term {
		*w = commitWatchdog{interval: w.interval, limit: w.limit, term: term}
	}
	if !slow || w.ticksSinceProof < w.interval {
		w.ticksSinceProof++
	}
	if workPending {
		w.ticksSinceProof = max(w.ticksSinceProof, w.interval)
	}
	prove = !w.proving && w.ticksSinceProof >= w.interval
	w.proving = w.proving || prove
	return prove, w.ticksSinceProof >= w.interval+w.limit
}

// recordOutcome records the result of the watchdog's no-op commit. Only success resets the timeout. The timeout keeps
// running even while Raft refuses writes for a leadership transfer, so that a stuck transfer is detected too.
func (w *commitWatchdog) recordOutcome(err error) {
	w.proving, w.refused = false, nil
	switch {
	case err == nil:
		w.ticksSinceProof = 0
	case errors.As(err, new(*NotLeaderError)):
		w.refused = err
	}
}

// runCommitWatchdog commits no-op entries while this server leads, and stops the node if they do not commit. A leader whose
// disk hangs still sends heartbeats, so it would never be replaced. The watchdog also commits an entry when a follower lags,
// because only a new entry makes Raft send the missing entries and the commit index at once.
func (n *Node) runCommitWatchdog(ctx context.Context, l *trackingTransport) {
	watchdog := commitWatchdog{interval: watchdogTicks(n.cfg.HeartbeatEvery), limit: watchdogTicks(n.cfg.StuckAfter)}
	var proof chan error // receives the result of the no-op commit in flight; nil if there is none
	for {
		role := n.Leadership()
		var tick <-chan time.Time // nil on a follower, which need not wake up
		if n.Status().Leader {
			tick = time.After(sleep.Tick(watchdogTick))
		}
		select {
		case <-ctx.Done():
			return
		case <-role:
		case err := <-proof:
			proof = nil
			watchdog.recordOutcome(err)
		case <-l.followerLags:
			if !watchdog.proving {
				watchdog.proving, proof = true, n.commitTestEntry(ctx)
			}
		case <-tick:
			st := n.Status()
			if !st.Leader {
				continue
			}
			slow := (l.sends.mayStillBeInTransit() || n.cfg.Slowdown() > 1) && st.Writing < slowWrite // slow for a reason other than the disk
			prove, timedOut := watchdog.tick(st.Term, n.diskWork.tick(), slow)
			if timedOut {
				n.fatal.set(n.stuckError(watchdog.refused, st.Writing))
				return
			}
			if prove {
				proof = n.commitTestEntry(ctx)
			}
		}
	}
}

func watchdogTicks(d time.Duration) int { return max(1, int(d/watchdogTick)) }

// stuckError returns the fatal error for a leader that has been unable to commit for too long.
func (n *Node) stuckError(refused error, writing time.Duration) error {
	if refused != nil {
		return fmt.Errorf("lead: this server has refused its own writes for %v: %w", n.cfg.StuckAfter, refused)
	}
	return fmt.Errorf("lead: %w within %v (a write has been in progress for %v): restart on a disk that works",
		ErrStuckDisk, n.cfg.StuckAfter, writing.Round(time.Millisecond))
}

// commitTestEntry commits a no-op entry in the background. The returned channel receives the outcome.
func (n *Node) commitTestEntry(ctx context.Context) chan error {
	done := make(chan error, 1)
	if !n.calls.enter() {
		return done
	}
	go func() {
		defer n.calls.leave()
		ctx, cancel := context.WithTimeout(ctx, 2*n.cfg.StuckAfter)
		defer cancel()
		_, err := n.Apply(ctx, topology.Command{Heartbeat: &topology.Heartbeat{}})
		done <- err
	}()
	return done
}
