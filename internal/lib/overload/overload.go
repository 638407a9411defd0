// Package overload detects a lack of CPU time. For this process it measures how late timers fire. For the voters it watches
// for slow TLS handshakes and frequent elections. The result is the slowdown: the factor by which the agent stretches its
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
	// lateFrom is the timer delay at which the slowdown factor becomes 2. Each doubling of the delay doubles the factor
	// again.
	lateFrom = 50 * time.Millisecond
	// window is the number of recent samples of timer delay. Their median is used, so that a single pause has no effect.
	window = 5
	// recoverAfter is how long timer delays must stay too small for the current slowdown factor before that factor is
	// halved.
	recoverAfter = 5 * time.Second
	// punctual is the delay below which a timer counts as on time. If all recent samples are on time, no backlog is left,
	// and the slowdown factor halves with every sample.
	punctual = lateFrom / 5

	calmSampleInterval = 2 * time.Second
	lateSampleInterval = 500 * time.Millisecond
)

// Meter measures overload, and holds the resulting slowdown factor. It is safe for concurrent use; the zero value is ready.
type Meter struct {
	ownMinusOne atomic.Int32
	congestion  congestion
}

// Slowdown returns the factor by which to stretch periodic work and timeouts: 1 without overload, and otherwise a power of
// two up to MaxSlowdown.
func (m *Meter) Slowdown() int { return max(m.Own(), m.congestion.slowdown(time.Now())) }

// Own returns the slowdown that follows from the lateness of this process's own timers.
func (m *Meter) Own() int { return 1 + int(m.ownMinusOne.Load()) }

// Handshake records the duration of a TLS handshake, and reports whether the slowdown from congestion has risen.
func (m *Meter) Handshake(took time.Duration) bool {
	return m.congestion.recordHandshake(took, time.Now())
}

// Election records a change of the leader, and reports whether the slowdown from congestion has risen.
func (m *Meter) Election() bool { return m.congestion.recordElection(time.Now()) }

// Run measures how late timers fire, until ctx ends. It calls the callback whenever the result of Meter.Own changes.
func (m *Meter) Run(ctx context.Context, changed func(slowdown int)) {
	g := slowdownGovernor{slowdown: 1}
	for wait := calmSampleInterval; ; {
		if wait == calmSampleInterval {
			wait = sleep.Tick(wait)
		}
		due := time.Now().Add(wait)
		if !sleep.For(ctx, wait) {
			return
		}

		runtime.Gosched() // measure the run queue's delay too, which a goroutine woken by a timer skips
		now := time.Now()
		wait = g.step(now.Sub(due), now)
		if g.slowdown != m.Own() {
			m.ownMinusOne.Store(int32(g.slowdown - 1))
			changed(g.slowdown)
		}
	}
}

// slowdownGovernor turns samples of lateness into a slowdown. It is pure.
type slowdownGovernor struct {
	slowdown   int
	samples    [window]time.Duration // recent timer delays, the newest first
	lastNeeded time.Time             // when the delays last justified the slowdown factor, or it was last halved
}

// step records one sample of lateness, and returns the time until the next. The slowdown rises at once and falls in
// steps, because the full load would otherwise return before the backlog is gone.
func (g *slowdownGovernor) step(late time.Duration, now time.Time) time.Duration {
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
