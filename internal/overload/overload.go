// Package overload measures whether this process lacks CPU time, by how late its own timers
// fire, and whether the voters do, by their handshakes and elections. The result is the slowdown:
// the factor by which the agent stretches its periodic work and its timeouts, so that a starved
// mesh gets cheaper.
package overload

import (
	"context"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// MaxSlowdown is the highest slowdown.
const MaxSlowdown = 16

const (
	// lateFrom is the lateness that doubles the slowdown. Twice as much doubles it again.
	lateFrom = 50 * time.Millisecond
	// window is the number of samples whose median counts, so that one pause changes nothing.
	window = 5
	// recoverAfter is how long the timers must have been more punctual before the slowdown halves.
	recoverAfter = 5 * time.Second
	// punctual is the lateness below which a whole window shows that no backlog is left. The
	// slowdown then halves with every sample.
	punctual = lateFrom / 5

	sampleCalm = 2 * time.Second
	sampleLate = 500 * time.Millisecond
)

// Meter holds the slowdown. It is safe for concurrent use; the zero value is ready.
type Meter struct {
	extra  atomic.Int32
	others congestion
}

// Slowdown returns 1 while timers and voters are punctual, and else a power of two up to MaxSlowdown.
func (m *Meter) Slowdown() int { return max(m.Own(), m.others.slowdown(time.Now())) }

// Own returns the slowdown that the timers of this process call for.
func (m *Meter) Own() int { return 1 + int(m.extra.Load()) }

// Handshake takes the duration of a TLS handshake, and reports whether it shows more congestion.
func (m *Meter) Handshake(took time.Duration) bool { return m.others.handshake(took, time.Now()) }

// Election takes a change of the leader, and reports whether it shows more congestion.
func (m *Meter) Election() bool { return m.others.election(time.Now()) }

// Run samples the lateness of timers until ctx ends. It calls changed with each new value of Own.
func (m *Meter) Run(ctx context.Context, changed func(slowdown int)) {
	g := governor{slowdown: 1}
	for wait := sampleCalm; ; {
		if wait == sampleCalm {
			wait = pause.Tick(wait)
		}
		due := time.Now().Add(wait)
		if !pause.For(ctx, wait) {
			return
		}
		runtime.Gosched() // a timer's goroutine runs first; others also wait for the run queue
		now := time.Now()
		wait = g.step(now.Sub(due), now)
		if g.slowdown != m.Own() {
			m.extra.Store(int32(g.slowdown - 1))
			changed(g.slowdown)
		}
	}
}

// governor turns samples of lateness into a slowdown. It is pure.
type governor struct {
	slowdown int
	samples  [window]time.Duration // the newest first
	needed   time.Time             // when the slowdown was last needed, or last lowered
}

// step takes one sample, and returns the time until the next. The slowdown rises at once and
// falls in steps, because the full load would otherwise return before the backlog is gone.
func (g *governor) step(late time.Duration, now time.Time) time.Duration {
	copy(g.samples[1:], g.samples[:])
	g.samples[0] = late
	median := slices.Sorted(slices.Values(g.samples[:]))[window/2]
	switch want := doubled(median, lateFrom, MaxSlowdown); {
	case want >= g.slowdown:
		g.slowdown, g.needed = want, now
	case now.Sub(g.needed) >= recoverAfter, slices.Max(g.samples[:]) < punctual:
		g.slowdown, g.needed = g.slowdown/2, now
	}
	if late >= lateFrom && g.slowdown < MaxSlowdown {
		return sampleLate
	}
	return sampleCalm
}
