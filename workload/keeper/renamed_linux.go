package keeper

import (
	"context"

	"github.com/ganglion-mesh/ganglion/workload"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use WatchAndStartCopy.
func (c *Client) Begin(ctx context.Context, p Program, currentLease func() workload.Lease, startNumber int) (*Watch, Status, error) {
	return c.WatchAndStartCopy(ctx, p, currentLease, startNumber)
}

// Deprecated: Use SuspendRestarts.
func (c *Client) Freeze(ctx context.Context, suspend bool) (Status, error) {
	return c.SuspendRestarts(ctx, suspend)
}

// Deprecated: Use InitialStatus.
func (w *Watch) First() Status { return w.InitialStatus() }
