package workload

import "time"

const firstBackoff = time.Second

// backoff decides how long a restart waits. The first is immediate. Further restarts
// without a stable period wait 1s, 2s, 4s … up to the maximum. Once the window holds Limit
// restarts, each waits the maximum. It never gives up.
//
// Waits are spread by jitter: over their upper half while they grow, and over
// the last twentieth once they are at the maximum. Jitter over the whole range
// would spread better, but at the maximum it would double the restarts that a
// crash loop costs.
type backoff struct {
	streak        int         // restarts since the last stable period
	history       []time.Time // the times of the last restarts, as many as Policy.Limit and Crashes need
	lastExitClean bool        // the last exit had code 0, like that of a worker that ends after each batch
}

// recordRestart counts a restart at now, and returns how long that restart must wait. over reports whether the restart limit
// was already reached.
func (b *backoff) recordRestart(now time.Time, p Policy, jitter float64) (wait time.Duration, over bool) {
	over = b.isOverLimit(now, p)
	switch {
	case over:
		wait = maxBackoff(p, jitter)
	case b.streak > 0:
		wait = exponentialBackoff(b.streak, p, jitter)
	}
	b.streak++
	b.history = append(b.history, now)
	if n := len(b.history) - max(p.Limit, manyCrashes); n > 0 {
		b.history = append(b.history[:0], b.history[n:]...)
	}
	return wait, over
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

// Crashes counts the failures of a copy that led to a restart, within crashWindow of the last one.
type Crashes struct {
	Count int
	Last  time.Time
}

// Repeated returns Count if the copy is crash-looping at now, and otherwise 0.
func (c Crashes) Repeated(now time.Time) int {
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

// resetStreak is called after a stable period. The history stays, since its entries expire with the window.
func (b *backoff) resetStreak() { b.streak = 0 }

// maxBackoff returns the maximum back-off, reduced by a little jitter.
func maxBackoff(p Policy, jitter float64) time.Duration {
	return p.BackoffMax - time.Duration(jitter*float64(p.BackoffMax)/20)
}

// exponentialBackoff returns the back-off before the next restart, after streak restarts in a row.
func exponentialBackoff(streak int, p Policy, jitter float64) time.Duration {
	if streak > 30 || firstBackoff<<(streak-1) >= p.BackoffMax {
		return maxBackoff(p, jitter)
	}
	wait := firstBackoff << (streak - 1)
	return wait - time.Duration(jitter*float64(wait)/2)
}
