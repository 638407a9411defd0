// Package pause provides a sleep that a context can cancel.
package pause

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

// Tick returns the time until this process's next multiple of every. Periodic work that waits for
// it shares its wake-ups, which are most of what an idle agent costs. Each process has another phase.
func Tick(every time.Duration) time.Duration {
	phase := time.Duration(os.Getpid()) * 618 * time.Millisecond
	return every - time.Duration(uint64(time.Now().Add(phase).UnixNano())%uint64(every))
}
