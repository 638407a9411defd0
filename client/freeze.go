package client

import (
	"context"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// Freeze suspends the automatic actions of the mesh. It needs no leader.
func (c *Client) Freeze(ctx context.Context, req api.FreezeRequest) (api.FreezeState, error) {
	return postOnce[api.FreezeState](ctx, c, "/v1/freeze", req)
}

// Thaw resumes automatic actions by lifting every freeze that the leader knows of. To lift freezes that have not reached the
// leader yet, read them with [Local.Freeze] and include them in the request.
func (c *Client) Thaw(ctx context.Context, req api.ThawRequest) (api.FreezeState, error) {
	return postOnce[api.FreezeState](ctx, c, "/v1/thaw", req)
}
