package overload

import (
	"sync"
	"time"
)

const (
	// slowHandshakeThreshold is the TLS handshake duration at which the slowdown factor becomes 2. Each doubling of the duration
	// doubles the factor again.
	slowHandshakeThreshold = time.Second
	// maxCongestion is the highest factor by which the agent stretches its intervals and timeouts when other hosts are
	// overloaded.
	maxCongestion = 8
	// congestionHalfLife controls how fast stretched intervals and timeouts return to normal: their multiplier halves after
	// this time. It is long enough that the next retry still gets the longer timeout.
	congestionHalfLife = 10 * time.Second
	// shortTerm is the shortest normal time between two leader elections. An election that follows sooner counts as
	// congestion.
	shortTerm = 30 * time.Second
)

// congestion tracks how much to stretch intervals and timeouts because other hosts are overloaded. Local timer delays cannot
// show this. Even where hosts share CPUs, a lightly loaded host's timers fire on time while the voters starve.
type congestion struct {
	mu      sync.Mutex
	factor  int
	since   time.Time
	elected time.Time // when this host learned of the latest leader
}

// recordHandshake records the duration of a TLS handshake that has just ended. A slow handshake is a sign of overload. It
// reports whether intervals and timeouts must now be stretched further.
func (c *congestion) recordHandshake(took time.Duration, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.raiseSlowdownTo(slowdownFactorForDelay(took, slowHandshakeThreshold, maxCongestion), now)
}

// recordElection records a change of leader. Two changes in quick succession are a sign that the voters are overloaded. It
// reports whether intervals and timeouts must now be stretched further.
func (c *congestion) recordElection(now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := c.elected
	c.elected = now
	return now.Sub(last) < shortTerm && c.raiseSlowdownTo(maxCongestion, now)
}

func (c *congestion) raiseSlowdownTo(want int, now time.Time) bool {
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

// slowdownFactorForDelay converts a delay to a slowdown factor: 1 below the given threshold, 2 below twice the threshold, and so on in
// powers of two up to the given maximum.
func slowdownFactorForDelay(delay, threshold time.Duration, maxFactor int) int {
	factor := 1
	for ; delay >= threshold && factor < maxFactor; threshold *= 2 {
		factor *= 2
	}
	return factor
}
