//go:build linux

package mirrors

import (
	"errors"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/data/transfer"
	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
)

const (
	retrySoon  = time.Second
	retryLater = time.Minute
)

// backoff computes the waits between the rounds of a mirror.
type backoff struct {
	// The last retry delay is kept separately for two kinds of failure. Cheap ones cost nothing, such as a refused
	// connection. Costly ones waste work on the home. A success resets both.
	cheap, costly time.Duration
}

// nextWait returns how long to wait after a round, given its result and duration. Rounds normally begin once per
// interval, but are spaced so that they run at most half of the time. Failures are retried with exponential back-off.
//
// The initial sync transfers all data and may take very long. Its duration does not lengthen the wait, because later rounds
// are incremental and the data is unprotected until one succeeds.
func (b *backoff) nextWait(err error, initialSync bool, elapsed, interval time.Duration) time.Duration {
	if initialSync = initialSync && b.costly == 0; initialSync {
		elapsed = min(elapsed, interval/2)
	}
	usual := max(interval-elapsed, elapsed)

	switch {
	case err == nil:
		*b = backoff{}
		return usual
	case errors.As(err, new(*transfer.EmptiedError)): // the source volume was found empty before any transfer, so a retry costs little
		return min(usual, retryLater)
	case initialSync && errors.As(err, new(*transfer.PauseError)):
		b.costly = retrySoon
		return b.costly
	case isPersistentFailure(err):
		b.costly = doubling.Next(b.costly, max(retryLater, elapsed), usual)
		return b.costly
	case errors.Is(err, transfer.ErrOnSourceHost):
		b.costly = doubling.Next(b.costly, retrySoon, usual)
		return b.costly
	}
	b.cheap = doubling.Next(b.cheap, retrySoon, retryLater)
	return min(b.cheap, interval)
}
