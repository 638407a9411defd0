package overload

import (
	"sync"
	"time"
)

const (
	// congestedFrom is the duration of a TLS handshake from which the slowdown is 2. Each doubling of it doubles the
	// slowdown again.
	congestedFrom = time.Second
	// maxCongestion is the highest slowdown that other hosts can cause.
	maxCongestion = 8
	// congestionHalfLife is the time after which the slowdown from congestion halves. It covers the pause between two
	// retries.
	congestionHalfLife = 10 * time.Second
	// shortTerm is the length of a leader's term below which a new election counts as congestion.
	shortTerm = 30 * time.Second
)

// congestion is the slowdown that follows from other hosts being slow. It is needed because, where hosts share
// processors, the timers of lightly loaded hosts stay punctual while the voters starve.
type congestion struct {
	mu      sync.Mutex
	factor  int
	since   time.Time
	elected time.Time // when the last leader became known
}

// recordHandshake records the duration of a TLS handshake that ended at now. It reports whether the slowdown has risen.
func (c *congestion) recordHandshake(took time.Duration, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.raise(slowdownFor(took, congestedFrom, maxCongestion), now)
}

// recordElection records that a new leader became known at now. It reports whether the slowdown has risen.
func (c *congestion) recordElection(now time.Time) bool {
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
	return max(1, c.factor>>max(now.Sub(c.since)/congestionHalfLife, 0))
}

// slowdownFor returns 1 if late is less than from, 2 if it is less than twice that, and so on in powers of two up to most.
func slowdownFor(late, from time.Duration, most int) int {
	factor := 1
	for ; late >= from && factor < most; from *= 2 {
		factor *= 2
	}
	return factor
}
