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
)

// congestion is the slowdown that follows from the lateness of other hosts. Where hosts share
// processors, the scheduler keeps those with little work punctual, and only the voters starve.
type congestion struct {
	mu     sync.Mutex
	factor int
	since  time.Time
}

// handshake takes the duration of a handshake that has ended at now. It reports whether the slowdown has risen.
func (c *congestion) handshake(took time.Duration, now time.Time) bool {
	want, before := doubled(took, congestedFrom, maxCongestion), c.slowdown(now)
	c.mu.Lock()
	defer c.mu.Unlock()
	if want >= before {
		c.factor, c.since = want, now
	}
	return want > before
}

func (c *congestion) slowdown(now time.Time) int {
	c.mu.Lock()
	defer c.mu.Unlock()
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
