//go:build linux

package systemd

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/pid1"
)

// reloadTimeout is the timeout of a daemon-reload, in which PID 1 runs all generators and answers no call.
const reloadTimeout = 90 * time.Second

// reloadState serializes and counts the daemon-reloads on a bus, so that callers can share one.
type reloadState struct {
	begun     atomic.Uint64
	turn      chan struct{} // a lock that is held during a reload; it also guards the field succeeded
	succeeded uint64
}

// reload returns after a daemon-reload that began after the call. Callers that wait at the same time share one reload.
// PID 1 executes a reload even if its caller has given up, so with one reload per caller the queue would keep growing on
// a slow host.
func (b *bus) reload(ctx context.Context) error {
	r := &b.reloads
	earlier := r.begun.Load()
	select {
	case r.turn <- struct{}{}:
		defer func() { <-r.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}

	if r.succeeded > earlier {
		return nil
	}
	n := r.begun.Add(1)
	err := b.sendWithin(ctx, reloadTimeout, pid1.Manager, pid1.OfManager+"Reload", nil)
	if err == nil {
		r.succeeded = n
	}
	return err
}
