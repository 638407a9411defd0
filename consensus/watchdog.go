package consensus

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// watchdogTick is the interval of the commit watchdog. The watchdog counts ticks instead of reading a clock. A process
// that was paused then sees only one tick, and does not mistake its own pause for a hung disk.
const watchdogTick = time.Second

// slowWrite is the duration from which a log write counts as a disk problem, even if the network or the CPU is slow
// too.
const slowWrite = 2 * time.Second

// TrackDiskOperation marks the start of an operation that may block on this host's disk. Call the returned function when it ends. If
// the operation takes more than a second, a leader tests its disk by committing a no-op entry. It stops with a fatal error
// if that hangs too.
func (n *Node) TrackDiskOperation() (done func()) {
	n.diskWork.add(1)
	return func() { n.diskWork.add(-1) }
}

// diskWorkTracker tracks the operations that may be blocked on the disk. The zero value is ready.
type diskWorkTracker struct {
	mu            sync.Mutex
	inProgress    int
	busySinceTick bool // some operation has been in progress at all times since the last tick
	failed        bool // a write has failed since the last tick
}

func (w *diskWorkTracker) add(n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.inProgress += n
	w.busySinceTick = w.busySinceTick && w.inProgress > 0
}

func (w *diskWorkTracker) recordFailure() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.failed = true
}

// stalledSinceLastTick reports whether an operation has failed since the last tick, or whether operations were in progress for that
// whole time.
func (w *diskWorkTracker) stalledSinceLastTick() (stalled bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	stalled = w.busySinceTick || w.failed
	w.busySinceTick, w.failed = w.inProgress > 0, false
	return stalled
}

// commitWatchdog detects a leader that can no longer commit. It decides when the leader must commit a no-op entry as a
// probe, and when probes have failed for too long. It reads no clock, and measures time in ticks.
type commitWatchdog struct {
	interval        int    // ticks between two no-op commits on an idle leader
	limit           int    // ticks that a no-op entry may take to commit
	term            uint64 // the Raft term in which this server leads
	ticksSinceProbe int    // ticks since a no-op entry last committed
	probeInFlight   bool
	refused         error // the error with which Raft refused the last no-op entry; nil if it did not
}

// tick advances the watchdog by one tick. It reports whether the leader should now commit a no-op entry to test its log, and
// whether such a commit is overdue. diskStalled makes the test due at once. pauseTimeout keeps the tick from counting
// towards the timeout; set it when a large transfer or a lack of CPU time explains the delay.
func (w *commitWatchdog) tick(term uint64, diskStalled, pauseTimeout bool) (probeDue, timedOut bool) {
	if term != w.term {
		*w = commitWatchdog{interval: w.interval, limit: w.limit, term: term}
	}
	if !pauseTimeout || w.ticksSinceProbe < w.interval {
		w.ticksSinceProbe++
	}
	if diskStalled {
		w.ticksSinceProbe = max(w.ticksSinceProbe, w.interval)
	}
	probeDue = !w.probeInFlight && w.ticksSinceProbe >= w.interval
	w.probeInFlight = w.probeInFlight || probeDue
	return probeDue, w.ticksSinceProbe >= w.interval+w.limit
}

// recordOutcome records the result of the watchdog's no-op commit. Only success resets the timeout. The timeout keeps
// running even while Raft refuses writes for a leadership transfer, so that a stuck transfer is detected too.
func (w *commitWatchdog) recordOutcome(err error) {
	w.probeInFlight, w.refused = false, nil
	switch {
	case err == nil:
		w.ticksSinceProbe = 0
	case errors.As(err, new(*NotLeaderError)):
		w.refused = err
	}
}

// runCommitWatchdog commits no-op entries while this server leads, and stops the node if they do not commit. A leader whose
// disk hangs still sends heartbeats, so it would never be replaced. The watchdog also commits an entry when a follower lags,
// because only a new entry makes Raft send the missing entries and the commit index at once.
func (n *Node) runCommitWatchdog(ctx context.Context, transport *trackingTransport) {
	watchdog := commitWatchdog{interval: watchdogTicks(n.cfg.HeartbeatEvery), limit: watchdogTicks(n.cfg.StuckAfter)}
	var probeResult chan error // receives the result of the no-op commit in flight; nil if there is none
	for {
		role := n.Leadership()
		var tick <-chan time.Time // nil on a follower, which need not wake up
		if n.Status().Leader {
			tick = time.After(sleep.UntilNextTick(watchdogTick))
		}
		select {
		case <-ctx.Done():
			return
		case <-role:
		case err := <-probeResult:
			probeResult = nil
			watchdog.recordOutcome(err)
		case <-transport.followerLags:
			if !watchdog.probeInFlight {
				watchdog.probeInFlight, probeResult = true, n.commitNoOpEntry(ctx)
			}
		case <-tick:
			st := n.Status()
			if !st.Leader {
				continue
			}
			slow := (transport.sends.mayStillBeInTransit() || n.cfg.Slowdown() > 1) && st.Writing < slowWrite // slow for a reason other than the disk
			probeDue, timedOut := watchdog.tick(st.Term, n.diskWork.stalledSinceLastTick(), slow)
			if timedOut {
				n.fatal.set(n.stuckError(watchdog.refused, st.Writing))
				return
			}
			if probeDue {
				probeResult = n.commitNoOpEntry(ctx)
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

// commitNoOpEntry commits a no-op entry in the background. The returned channel receives the outcome.
func (n *Node) commitNoOpEntry(ctx context.Context) chan error {
	done := make(chan error, 1)
	if !n.calls.tryBeginCall() {
		return done
	}
	go func() {
		defer n.calls.endCall()
		ctx, cancel := context.WithTimeout(ctx, 2*n.cfg.StuckAfter)
		defer cancel()
		_, err := n.Apply(ctx, state.Command{Heartbeat: &state.Heartbeat{}})
		done <- err
	}()
	return done
}
