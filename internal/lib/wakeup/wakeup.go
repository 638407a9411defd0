// Package wakeup wakes a goroutine that waits on a channel of capacity 1.
package wakeup

import (
	"context"
	"time"
)

// Send signals on ch and never blocks: one pending signal is enough.
func Send(ch chan<- struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

// Wait returns at a signal, after d, or when ctx ends.
func Wait(ctx context.Context, signal <-chan struct{}, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-signal:
	case <-t.C:
	}
}
