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

// backoff computes the waits between the rounds (updates) of a mirror.
type backoff struct {
	cheap, costly time.Duration // last retry delays, 0 after a success; costly is for failures that load the source host
}

// nextWait returns the wait after a round (one update of the mirror) that lasted took and ended with err. Rounds normally
// begin once per interval (every), but run at most half of the time. After failures that put load on the source host, the
// wait doubles up to that normal wait.
//
// first is set if the mirror has never been complete. The first attempt then transfers all the data, so its duration does
// not lengthen the wait: it says nothing about the next round, and the copy has no mirror until a round succeeds.
func (b *backoff) nextWait(err error, first bool, took, every time.Duration) time.Duration {
	if first = first && b.costly == 0; first {
		took = min(took, every/2)
	}
	usual := max(every-took, took)

	switch {
	case err == nil:
		*b = backoff{}
		return usual
	case errors.As(err, new(*transfer.EmptiedError)): // cheap to retry, because the source host has read no data
		return min(usual, retryLater)
	case first && errors.As(err, new(*transfer.PauseError)):
		b.costly = retrySoon
		return b.costly
	case isPersistentFailure(err):
		b.costly = sleep.Doubled(b.costly, max(retryLater, took), usual)
		return b.costly
	case errors.Is(err, transfer.ErrAtHome):
		b.costly = sleep.Doubled(b.costly, retrySoon, usual)
		return b.costly
	}
	b.cheap = sleep.Doubled(b.cheap, retrySoon, retryLater)
	return min(b.cheap, every)
}
