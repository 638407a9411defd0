package sleep

import (
	"context"
	"math/rand/v2"
	"time"
)

const (
	backoffMin = 50 * time.Millisecond
	backoffMax = 5 * time.Second
)

// Backoff paces retries of one loop with full jitter, so that a mesh that lost
// its leader does not come back all at once. The zero value is ready.
type Backoff struct{ ceiling time.Duration }

// Reset makes the next wait a short one.
func (b *Backoff) Reset() { b.ceiling = 0 }

// Next returns the next pause: a random duration below a ceiling that doubles with each call.
func (b *Backoff) Next() time.Duration {
	b.ceiling = Doubled(b.ceiling, backoffMin, backoffMax)
	return backoffMin/2 + rand.N(b.ceiling)
}

// Wait sleeps for Next, and reports whether ctx has not ended.
func (b *Backoff) Wait(ctx context.Context) bool { return For(ctx, b.Next()) }

// Jitter returns between a half and one and a half of d.
func Jitter(d time.Duration) time.Duration { return d/2 + rand.N(d+1) }

// Doubled returns twice the last pause, kept between first and longest. last is 0 before the first pause.
func Doubled(last, first, longest time.Duration) time.Duration {
	return min(max(2*last, first), longest)
}
