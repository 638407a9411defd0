package watch

import (
	"context"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/events"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use PostAction.
func Act(ctx context.Context, mesh *client.Client, path string, body, out any) error {
	return PostAction(ctx, mesh, path, body, out)
}

// Deprecated: Use DescribeStatus.
func Answer(ctx context.Context, mesh *client.Client, target string, causes []events.Event) []string {
	return DescribeStatus(ctx, mesh, target, causes)
}
