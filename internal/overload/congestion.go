package overload

import (
	"sync"
	"time"
)

const (
	// congestedFrom is the time for a TLS handshake that doubles the slowdown. Twice as much doubles it again.
	congestedFrom = time.Second
	// maxCongestion is the highest slowdown that other hosts can cause.
	maxCongestion = 8
	// congestionHalves is the time after which that slowdown halves. It covers the pause between two retries.
	congestionHalves = 10 * time.Second
	// shortTerm is the time in office below which the loss of a leader counts as congestion.
	shortTerm = 30 * time.Second
)

// congestion is the slowdown that follows from the lateness of other hosts. Where hosts share
// processors, the scheduler keeps those with little work punctual, and only the voters starve.
type congestion struct {
	mu      sync.Mutex
	factor  int
	since   time.Time
	elected time.Time // when the last leader became known
}

// handshake takes the duration of a handshake that has ended at now. It reports whether the slowdown has risen.
func (c *congestion) handshake(took time.Duration, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.raise(doubled(took, congestedFrom, maxCongestion), now)
}

// election takes a new leader that has become known at now. It reports whether the slowdown has risen.
func (c *congestion) election(now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := c.elected
	c.elected = now
	return now.Sub(last) < shortTerm && c.raise(maxCongestion, now)
}

func (c *congestion) raise(want int, now time.Time) bool {
	before := c.factorAt(now)
	if want >= before {
		c.factor, c.since = want, now
	}
	return want > before
}

func (c *congestion) slowdown(now time.Time) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.factorAt(now)
}

func (c *congestion) factorAt(now time.Time) int {
	return max(1, c.factor>>max(now.Sub(c.since)/congestionHalves, 0))
}

// doubled returns 1 if late is less than from, 2 if it is less than twice that, and so on up to most.
func doubled(late, from time.Duration, most int) int {
	factor := 1
	for ; late >= from && factor < most; from *= 2 {
		factor *= 2
	}
	return factor
}
