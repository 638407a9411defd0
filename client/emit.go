package client

import (
	"context"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// Emit records the event user.NAME.HOST.emitted on the host that is asked. Rules on all hosts can listen for it with a sense
// of events. Emit needs no leader, unless the client has logged in with a token.
func (c *Client) Emit(ctx context.Context, name string) (api.Emitted, error) {
	return postOnce[api.Emitted](ctx, c, "/v1/local/events", api.EmitRequest{Name: name})
}
