// Package sleep provides a sleep that a context can cancel.
package sleep

import (
	"context"
	"os"
	"time"
)

// For waits for d. It returns false if ctx ends first.
func For(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-t.C:
		return true
	}
}

// UntilNextTick returns the time until the clock next reaches a multiple of the given interval. Periodic tasks that use it wake up
// together, which matters because wake-ups are most of an idle agent's cost. The ticks of each process have a different
// offset.
func UntilNextTick(interval time.Duration) time.Duration {
	phase := time.Duration(os.Getpid()) * 618 * time.Millisecond
	return interval - time.Duration(uint64(time.Now().Add(phase).UnixNano())%uint64(interval))
}
