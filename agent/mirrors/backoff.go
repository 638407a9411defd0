//go:build linux

package mirrors

import (
	"errors"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/workload/transfer"
)

const (
	retrySoon  = time.Second
	retryLater = time.Minute
)

// backoff decides on the rests between the rounds of a mirror.
type backoff struct {
	cheap, costly time.Duration // the last rests after such failures; 0: none since the last success
}

// rest returns the wait after a round. Rounds begin every apart, and take at most half of the time.
// The rests after failures that cost the home work grow until they are as long.
//
// first is set if the mirror had no whole state. The first such round brings all the data, so its
// duration says nothing about the next one, and the copy has no mirror until one succeeds.
func (b *backoff) rest(err error, first bool, took, every time.Duration) time.Duration {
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
	case lasting(err):
		b.costly = pause.Doubled(b.costly, max(retryLater, took), usual)
		return b.costly
	case errors.Is(err, transfer.ErrAtHome):
		b.costly = pause.Doubled(b.costly, retrySoon, usual)
		return b.costly
	}
	b.cheap = pause.Doubled(b.cheap, retrySoon, retryLater)
	return min(b.cheap, every)
}
