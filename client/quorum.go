package client

import (
	"context"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// RecoverQuorum makes a working mesh of the hosts that are left after most voters were lost, or with
// req.Plan only describes that. It can be repeated after any error.
func (c *Client) RecoverQuorum(ctx context.Context, req api.QuorumRequest) (api.QuorumPlan, error) {
	return postOnce[api.QuorumPlan](ctx, c, "/v1/recover", req)
}
