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

// MaxSlowdown is the highest factor by which an overloaded agent stretches its intervals and timeouts.
const MaxSlowdown = 16

const (
	// lateThreshold is the timer delay at which the slowdown factor becomes 2. Each doubling of the delay doubles the factor
	// again.
	lateThreshold = 50 * time.Millisecond
	// window is the number of recent samples of timer delay. Their median is used, so that a single pause has no effect.
	window = 5
	// recoverAfter is how long the overload must have eased before the multiplier for intervals and timeouts is halved.
	recoverAfter = 5 * time.Second
	// onTimeThreshold is the delay below which a timer counts as on time. If all recent timers were on time, the overload is over,
	// and recovery does not wait for recoverAfter.
	onTimeThreshold = lateThreshold / 5

	calmSampleInterval = 2 * time.Second
	lateSampleInterval = 500 * time.Millisecond
)

// Meter measures overload, and holds the resulting slowdown factor. It is safe for concurrent use; the zero value is ready.
type Meter struct {
	localFactorMinusOne atomic.Int32
	congestion          congestion
}

// SlowdownFactor returns the factor by which to stretch periodic work and timeouts: 1 without overload, and otherwise a power of
// two up to MaxSlowdown.
func (m *Meter) SlowdownFactor() int {
	return max(m.LocalSlowdownFactor(), m.congestion.slowdown(time.Now()))
}

// LocalSlowdownFactor returns the multiplier for intervals and timeouts, considering only this process's lack of CPU time. That is measured
// by how late its timers fire.
func (m *Meter) LocalSlowdownFactor() int { return 1 + int(m.localFactorMinusOne.Load()) }

// RecordHandshake records the duration of a TLS handshake. A slow one is a sign that other hosts are overloaded. It reports
// whether the estimate of their overload has risen.
func (m *Meter) RecordHandshake(took time.Duration) bool {
	return m.congestion.recordHandshake(took, time.Now())
}

// RecordElection records a change of leader. Frequent changes are a sign that the voters are overloaded. It reports whether the
// estimate of their overload has risen.
func (m *Meter) RecordElection() bool { return m.congestion.recordElection(time.Now()) }

// Run measures how late timers fire, until ctx ends. It calls the callback whenever the result of Meter.LocalSlowdownFactor changes.
func (m *Meter) Run(ctx context.Context, changed func(slowdown int)) {
	g := overloadEstimator{slowdown: 1}
	for wait := calmSampleInterval; ; {
		if wait == calmSampleInterval {
			wait = sleep.UntilNextTick(wait)
		}
		due := time.Now().Add(wait)
		if !sleep.For(ctx, wait) {
			return
		}

		runtime.Gosched() // measure the run queue's delay too, which a goroutine woken by a timer skips
		now := time.Now()
		wait = g.step(now.Sub(due), now)
		if g.slowdown != m.LocalSlowdownFactor() {
			m.localFactorMinusOne.Store(int32(g.slowdown - 1))
			changed(g.slowdown)
		}
	}
}

// overloadEstimator computes how much to stretch intervals and timeouts, based on how late timers fire. It has no side
// effects.
type overloadEstimator struct {
	slowdown   int
	samples    [window]time.Duration // recent timer delays, the newest first
	lastNeeded time.Time             // when the slowdown factor last changed, or was last found to be still needed
}

// step records how late one timer fired, and returns the time until the next measurement. The slowdown factor rises at once,
// but falls only by halves. Otherwise the agent would resume its normal pace before it has caught up.
func (e *overloadEstimator) step(timerDelay time.Duration, now time.Time) time.Duration {
	copy(e.samples[1:], e.samples[:])
	e.samples[0] = timerDelay
	median := slices.Sorted(slices.Values(e.samples[:]))[window/2]

	switch want := slowdownFactorForDelay(median, lateThreshold, MaxSlowdown); {
	case want >= e.slowdown:
		e.slowdown, e.lastNeeded = want, now
	case now.Sub(e.lastNeeded) >= recoverAfter, slices.Max(e.samples[:]) < onTimeThreshold:
		e.slowdown, e.lastNeeded = e.slowdown/2, now
	}

	if timerDelay >= lateThreshold && e.slowdown < MaxSlowdown {
		return lateSampleInterval
	}
	return calmSampleInterval
}
