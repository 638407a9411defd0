package client

import (
	"context"
	"net/url"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// CreateToken creates a join token for hosts, or an access token for an operator. A token that can write some apps
// is confined, unless the request says Unconfined.
func (c *Client) CreateToken(ctx context.Context, req api.TokenRequest) (api.Token, error) {
	// A leader of release 0.6 confines a token only on request, and does not answer with its rights.
	rights := req.Rights()
	req.Confined = rights.Confined
	t, err := postOnce[api.Token](ctx, c, "/v1/tokens", req)
	if err == nil && t.Rights == nil && rights.Can != "" {
		t.Rights = &rights
	}
	return t, err
}

// Tokens lists the tokens, without their secrets.
func (c *Client) Tokens(ctx context.Context) ([]api.TokenInfo, error) {
	return get[[]api.TokenInfo](ctx, c, "/v1/tokens", nil)
}

// RevokeToken invalidates a token immediately.
func (c *Client) RevokeToken(ctx context.Context, id string) (api.TokenInfo, error) {
	return sendDelete[api.TokenInfo](ctx, c, "/v1/tokens/"+url.PathEscape(id))
}

// Operator returns the name and the rights of the operator whose token has this id.
func (c *Client) Operator(ctx context.Context, id string) (api.Operator, error) {
	return get[api.Operator](ctx, c, "/v1/operators/"+url.PathEscape(id), nil)
}
