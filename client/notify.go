package client

import (
	"context"
	"net/url"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// TestNotify has the leader send a test message to the webhook of a notify declaration. It returns
// why the message was not delivered.
func (c *Client) TestNotify(ctx context.Context, name string) error {
	return errorOnly(post[ignoredBody](ctx, c, "/v1/notifies/"+url.PathEscape(name)+"/test", nil, nil))
}

// DeleteNotify removes a notify declaration.
func (c *Client) DeleteNotify(ctx context.Context, name string) error {
	resp, err := sendDelete[api.ApplyResponse](ctx, c, "/v1/notifies/"+url.PathEscape(name))
	c.warnOfLostProtection(resp)
	return err
}
