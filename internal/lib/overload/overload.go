// Package overload measures whether this process lacks CPU time, by how late its own timers fire, and whether the
// voters do, by their handshakes and elections. The result is the slowdown: the factor by which the agent stretches its
// periodic work and its timeouts, so that an overloaded mesh does less work.
package overload

import (
	"context"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// MaxSlowdown is the highest slowdown.
const MaxSlowdown = 16

const (
	// lateFrom is the lateness of timers from which the slowdown is 2. Each doubling of it doubles the slowdown again.
	lateFrom = 50 * time.Millisecond
	// window is the number of samples whose median counts, so that one pause changes nothing.
	window = 5
	// recoverAfter is how long the timers must have been more punctual before the slowdown halves.
	recoverAfter = 5 * time.Second
	// punctual is a lateness. If all samples of the window are below it, no backlog is left, and the slowdown halves
	// with every sample.
	punctual = lateFrom / 5

	calmSampleInterval = 2 * time.Second
	lateSampleInterval = 500 * time.Millisecond
)

// Meter holds the slowdown. It is safe for concurrent use; the zero value is ready.
type Meter struct {
	ownMinusOne atomic.Int32
	congestion  congestion
}

// Slowdown returns 1 while timers and voters are punctual, and else a power of two up to MaxSlowdown.
func (m *Meter) Slowdown() int { return max(m.Own(), m.congestion.slowdown(time.Now())) }

// Own returns the slowdown that follows from the lateness of this process's own timers.
func (m *Meter) Own() int { return 1 + int(m.ownMinusOne.Load()) }

// Handshake records the duration of a TLS handshake, and reports whether the slowdown from congestion has risen.
func (m *Meter) Handshake(took time.Duration) bool {
	return m.congestion.recordHandshake(took, time.Now())
}

// Election records a change of the leader, and reports whether the slowdown from congestion has risen.
func (m *Meter) Election() bool { return m.congestion.recordElection(time.Now()) }

// Run samples the lateness of timers until ctx ends. It calls changed with each new value of Own.
func (m *Meter) Run(ctx context.Context, changed func(slowdown int)) {
	g := governor{slowdown: 1}
	for wait := calmSampleInterval; ; {
		if wait == calmSampleInterval {
			wait = sleep.Tick(wait)
		}
		due := time.Now().Add(wait)
		if !sleep.For(ctx, wait) {
			return
		}

		runtime.Gosched() // a timer's goroutine runs first; others also wait for the run queue
		now := time.Now()
		wait = g.step(now.Sub(due), now)
		if g.slowdown != m.Own() {
			m.ownMinusOne.Store(int32(g.slowdown - 1))
			changed(g.slowdown)
		}
	}
}

// governor turns samples of lateness into a slowdown. It is pure.
type governor struct {
	slowdown   int
	samples    [window]time.Duration // the newest first
	lastNeeded time.Time             // when the slowdown was last needed, or last lowered
}

// step records one sample of lateness, and returns the time until the next. The slowdown rises at once and falls in
// steps, because the full load would otherwise return before the backlog is gone.
func (g *governor) step(late time.Duration, now time.Time) time.Duration {
	copy(g.samples[1:], g.samples[:])
	g.samples[0] = late
	median := slices.Sorted(slices.Values(g.samples[:]))[window/2]

	switch want := slowdownFor(median, lateFrom, MaxSlowdown); {
	case want >= g.slowdown:
		g.slowdown, g.lastNeeded = want, now
	case now.Sub(g.lastNeeded) >= recoverAfter, slices.Max(g.samples[:]) < punctual:
		g.slowdown, g.lastNeeded = g.slowdown/2, now
	}

	if late >= lateFrom && g.slowdown < MaxSlowdown {
		return lateSampleInterval
	}
	return calmSampleInterval
}
