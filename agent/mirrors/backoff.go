//go:build linux

package mirrors

import (
	"errors"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/workload/transfer"
)

const (
	retrySoon  = time.Second
	retryLater = time.Minute
)

// backoff computes the waits between the rounds of a mirror.
type backoff struct {
	cheap, costly time.Duration // the last waits after failures without and with work at the home; 0: none since the last success
}

// nextWait returns the wait after a round. Rounds normally begin at the interval every, and take at most half of the time.
// After failures that cost the home work, the wait grows up to that normal wait.
//
// first is set if the mirror had no whole state. The first such round transfers all the data, so its duration says nothing
// about the next round, and the copy has no mirror until one succeeds.
func (b *backoff) nextWait(err error, first bool, took, every time.Duration) time.Duration {
	if first = first && b.costly == 0; first {
		took = min(took, every/2)
	}
	usual := max(every-took, took)

	switch {
	case err == nil:
		*b = backoff{}
		return usual
	case errors.As(err, new(*transfer.EmptiedError)): // the home has read nothing
		return min(usual, retryLater)
	case first && errors.As(err, new(*transfer.PauseError)):
		b.costly = retrySoon
		return b.costly
	case isPersistent(err):
		b.costly = sleep.Doubled(b.costly, max(retryLater, took), usual)
		return b.costly
	case errors.Is(err, transfer.ErrAtHome):
		b.costly = sleep.Doubled(b.costly, retrySoon, usual)
		return b.costly
	}
	b.cheap = sleep.Doubled(b.cheap, retrySoon, retryLater)
	return min(b.cheap, every)
}
