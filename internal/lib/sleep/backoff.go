package sleep

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
)

const (
	backoffMin = 50 * time.Millisecond
	backoffMax = 5 * time.Second
)

// Backoff paces the retries of one loop with full jitter, so that hosts do not all retry at once after the mesh has lost its
// leader. The zero value is ready.
type Backoff struct{ ceiling time.Duration }

// Reset makes the next wait a short one.
func (b *Backoff) Reset() { b.ceiling = 0 }

// Next returns the next pause: a random duration below a ceiling that doubles with each call.
func (b *Backoff) Next() time.Duration {
	b.ceiling = doubling.Next(b.ceiling, backoffMin, backoffMax)
	return backoffMin/2 + rand.N(b.ceiling)
}

// Wait sleeps for the next back-off pause. It returns false if ctx ends first.
func (b *Backoff) Wait(ctx context.Context) bool { return For(ctx, b.Next()) }

// Jitter returns a random duration between 0.5 and 1.5 times d.
func Jitter(d time.Duration) time.Duration { return d/2 + rand.N(d+1) }
