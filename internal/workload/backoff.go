package workload

import (
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
)

const firstBackoff = time.Second

// backoff decides how long a restart waits. The first restart is immediate. Unless the copy runs stably in between, further
// restarts wait 1s, 2s, 4s … up to the maximum. After Policy.Limit restarts within Policy.Window, each waits the maximum. It
// never gives up.
//
// Jitter shortens a wait by up to a half, or by up to a twentieth once the wait has reached the maximum. Full jitter would
// spread restarts better, but at the maximum it would double the number of restarts in a crash loop.
type backoff struct {
	streak        int         // restarts since the last stable period
	history       []time.Time // times of the latest restarts, enough to check Policy.Limit and detect a crash loop
	lastExitClean bool        // the last exit had code 0, like that of a worker that ends after each batch
}

// recordRestart counts a restart at now. It returns how long that restart must wait, and whether the restart limit had
// already been reached.
func (b *backoff) recordRestart(now time.Time, p Policy, jitter float64) (wait time.Duration, limitReached bool) {
	limitReached = b.isOverLimit(now, p)
	switch {
	case limitReached:
		wait = maxBackoff(p, jitter)
	case b.streak > 0:
		wait = exponentialBackoff(b.streak, p, jitter)
	}
	b.streak++
	b.history = append(b.history, now)
	if n := len(b.history) - max(p.Limit, manyCrashes); n > 0 {
		b.history = append(b.history[:0], b.history[n:]...)
	}
	return wait, limitReached
}

// isOverLimit reports whether p.Limit restarts lie within the window that ends now.
func (b *backoff) isOverLimit(now time.Time, p Policy) bool {
	n := len(b.history)
	return n >= p.Limit && n > 0 && now.Sub(b.history[n-p.Limit]) < p.Window
}

// A copy counts as crash-looping once it has crashed manyCrashes times within crashWindow. That ends when crashesExpire
// has passed without a crash.
const (
	manyCrashes   = 3
	crashWindow   = 20 * time.Minute
	crashesExpire = 10 * time.Minute
)

// Crashes summarizes a copy's recent crashes: when the latest one happened, and how many there were in the crashWindow up to
// then. Only crashes that led to a restart count.
type Crashes struct {
	Count int
	Last  time.Time
}

// CountIfCrashLooping returns Count if the copy is crash-looping at now, and otherwise 0.
func (c Crashes) CountIfCrashLooping(now time.Time) int {
	if c.Count < manyCrashes || now.Sub(c.Last) >= crashesExpire {
		return 0
	}
	return c.Count
}

func (b *backoff) crashes() (c Crashes) {
	if b.lastExitClean {
		return c
	}
	for _, at := range b.history {
		if c.Last = b.history[len(b.history)-1]; c.Last.Sub(at) < crashWindow {
			c.Count++
		}
	}
	return c
}

// resetStreak resets the exponential back-off after the copy has run stably. It keeps the restart history, whose entries
// stop counting once they are older than Policy.Window.
func (b *backoff) resetStreak() { b.streak = 0 }

// maxBackoff returns the maximum back-off, reduced by a little jitter.
func maxBackoff(p Policy, jitter float64) time.Duration {
	return p.BackoffMax - time.Duration(jitter*float64(p.BackoffMax)/20)
}

// exponentialBackoff returns the wait before the next restart, given the number of consecutive restarts so far.
func exponentialBackoff(streak int, p Policy, jitter float64) time.Duration {
	wait := doubling.Nth(streak-1, firstBackoff, p.BackoffMax)
	if wait == p.BackoffMax {
		return maxBackoff(p, jitter)
	}
	return wait - time.Duration(jitter*float64(wait)/2)
}
