//go:build linux

package systemd

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/pid1"
)

// reloadTime is the timeout of a daemon-reload, in which PID 1 runs all generators and answers no call.
const reloadTime = 90 * time.Second

// reloads numbers the daemon-reloads of a bus.
type reloads struct {
	begun     atomic.Uint64
	turn      chan struct{} // full during a reload; guards succeeded
	succeeded uint64
}

// reload returns after a daemon-reload that began after the call. Callers that wait at the same time
// share one. PID 1 also executes a reload whose caller has given up, so on a slow host one for each
// caller would queue faster than they end.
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
	err := b.sendWithin(ctx, reloadTime, pid1.Manager, pid1.OfManager+"Reload", nil)
	if err == nil {
		r.succeeded = n
	}
	return err
}
