package consensus

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// watchdogTick is the watchdog's own clock. It counts ticks instead of
// reading a clock: a process that was paused finds one tick due, not all those
// it slept through, and does not take its own pause for a hung disk.
const watchdogTick = time.Second

// slowWrite is the duration from which a write is the fault of the disk, whatever else is slow.
const slowWrite = 2 * time.Second

// Working announces work that may wait for this host's disk; the caller calls ended after it. If the
// work lasts for more than a second, a leader proves its disk, and gives up if the disk hangs.
func (n *Node) Working() (ended func()) {
	n.work.add(1)
	return func() { n.work.add(-1) }
}

// work tracks whether anything waits for the disk. The zero value is ready.
type work struct {
	mu     sync.Mutex
	open   int
	steady bool // open has not been zero since the last tick
	failed bool // a write has failed since the last tick
}

func (w *work) add(n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.open += n
	w.steady = w.steady && w.open > 0
}

func (w *work) fail() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.failed = true
}

// tick reports whether work has failed since the last tick, or has lasted all that time.
func (w *work) tick() (waits bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	waits = w.steady || w.failed
	w.steady, w.failed = w.open > 0, false
	return waits
}

// commitWatchdog decides when a leader must prove that its log commits, and when it has failed to
// for too long. It is pure: its clock is the calls of tick.
type commitWatchdog struct {
	every   int    // ticks between a proof and the next, while nothing waits
	limit   int    // ticks that a proof may take
	term    uint64 // in which this server leads
	silent  int    // ticks since the last proof; a proof is due from every on
	proving bool
	refused error // of the last attempt, if it was not even proposed
}

// tick counts one tick of a leader of term. With waits, a proof is due now. With slow, the size of the
// data in flight to followers or a lack of CPU time explains why nothing commits, and the tick does not count.
func (v *commitWatchdog) tick(term uint64, waits, slow bool) (prove, over bool) {
	if term != v.term {
		*v = commitWatchdog{every: v.every, limit: v.limit, term: term}
	}
	if !slow || v.silent < v.every {
		v.silent++
	}
	if waits {
		v.silent = max(v.silent, v.every)
	}
	prove = !v.proving && v.silent >= v.every
	v.proving = v.proving || prove
	return prove, v.silent >= v.every+v.limit
}

// answered records the outcome of a test write. A refusal proves nothing: raft refuses all
// writes during a transfer of leadership, and one that never ends leaves a leader that
// nobody replaces.
func (v *commitWatchdog) answered(err error) {
	v.proving, v.refused = false, nil
	switch {
	case err == nil:
		v.silent = 0
	case errors.As(err, new(*NotLeaderError)):
		v.refused = err
	}
}

// watchLog proves, while this server leads, that its log commits. A leader
// whose disk hangs still heartbeats, and nobody would ever replace it. It also proves
// when a follower lags, because only a new entry makes raft send the missing ones and the commit index at once.
func (n *Node) watchLog(ctx context.Context, l *link) {
	v := commitWatchdog{every: ticks(n.cfg.HeartbeatEvery), limit: ticks(n.cfg.StuckAfter)}
	var proof chan error // of the attempt in progress; nil if none
	for {
		role := n.Leadership()
		var tick <-chan time.Time // others have nothing to prove, and need not wake up
		if n.Status().Leader {
			tick = time.After(pause.Tick(watchdogTick))
		}
		select {
		case <-ctx.Done():
			return
		case <-role:
		case err := <-proof:
			proof = nil
			v.answered(err)
		case <-l.lagging:
			if !v.proving {
				v.proving, proof = true, n.prove(ctx)
			}
		case <-tick:
			st := n.Status()
			if !st.Leader {
				continue
			}
			slow := (l.sends.slow() || n.cfg.Slowdown() > 1) && st.Writing < slowWrite // and not the disk
			prove, over := v.tick(st.Term, n.work.tick(), slow)
			if over {
				n.fatal.set(n.stuck(v.refused, st.Writing))
				return
			}
			if prove {
				proof = n.prove(ctx)
			}
		}
	}
}

func ticks(d time.Duration) int { return max(1, int(d/watchdogTick)) }

// stuck returns the error with which a stuck leader ends.
func (n *Node) stuck(refused error, writing time.Duration) error {
	if refused != nil {
		return fmt.Errorf("lead: this server has refused its own writes for %v: %w", n.cfg.StuckAfter, refused)
	}
	return fmt.Errorf("lead: %w within %v (a write has been in progress for %v): restart on a disk that works",
		ErrStuckDisk, n.cfg.StuckAfter, writing.Round(time.Millisecond))
}

// prove commits an entry that changes nothing. The channel gets the outcome.
func (n *Node) prove(ctx context.Context) chan error {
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
