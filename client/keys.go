package client

import (
	"context"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// Keys returns the state of the gossip key and of the certificates of all hosts.
func (c *Client) Keys(ctx context.Context) (api.KeyStatus, error) {
	return get[api.KeyStatus](ctx, c, "/v1/keys", nil)
}

// RotateKey starts a rotation of the gossip encryption key. Call [Client.Keys] to follow its progress.
func (c *Client) RotateKey(ctx context.Context) (api.KeyStatus, error) {
	return postOnce[api.KeyStatus](ctx, c, "/v1/keys/rotate", nil)
}
