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
	streak  int         // restarts since the last stable period
	history []time.Time // of the last restarts, as many as Limit and Crashes need
	clean   bool        // the last exit was a success, as of a worker that ends after each batch
}

// next counts a restart at now and returns how long it waits, and whether the
// limit was reached before it.
func (b *backoff) next(now time.Time, p Policy, jitter float64) (wait time.Duration, over bool) {
	over = b.over(now, p)
	switch {
	case over:
		wait = slow(p, jitter)
	case b.streak > 0:
		wait = grown(b.streak, p, jitter)
	}
	b.streak++
	b.history = append(b.history, now)
	if n := len(b.history) - max(p.Limit, manyCrashes); n > 0 {
		b.history = append(b.history[:0], b.history[n:]...)
	}
	return wait, over
}

// over reports whether Limit restarts lie within the window that ends now.
func (b *backoff) over(now time.Time, p Policy) bool {
	n := len(b.history)
	return n >= p.Limit && n > 0 && now.Sub(b.history[n-p.Limit]) < p.Window
}

// A copy crashes repeatedly if it has had manyCrashes within crashWindow, until crashesEnd has passed without one.
const (
	manyCrashes = 3
	crashWindow = 20 * time.Minute
	crashesEnd  = 10 * time.Minute
)

// Crashes counts the failures of a copy that led to a restart, within crashWindow of the last one.
type Crashes struct {
	Count int
	Last  time.Time
}

// Repeated returns Count while the copy crashes repeatedly, and else 0.
func (c Crashes) Repeated(now time.Time) int {
	if c.Count < manyCrashes || now.Sub(c.Last) >= crashesEnd {
		return 0
	}
	return c.Count
}

func (b *backoff) crashes() (c Crashes) {
	if b.clean {
		return c
	}
	for _, at := range b.history {
		if c.Last = b.history[len(b.history)-1]; c.Last.Sub(at) < crashWindow {
			c.Count++
		}
	}
	return c
}

// stable forgets the streak; the history ages by itself.
func (b *backoff) stable() { b.streak = 0 }

// slow returns the maximum wait, with a little jitter.
func slow(p Policy, jitter float64) time.Duration {
	return p.BackoffMax - time.Duration(jitter*float64(p.BackoffMax)/20)
}

// grown is the wait before restart number streak+1 of a streak.
func grown(streak int, p Policy, jitter float64) time.Duration {
	if streak > 30 || firstBackoff<<(streak-1) >= p.BackoffMax {
		return slow(p, jitter)
	}
	wait := firstBackoff << (streak - 1)
	return wait - time.Duration(jitter*float64(wait)/2)
}
