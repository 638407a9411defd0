package client

import (
	"context"
	"crypto/rand"
	"io"
	"net/url"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// Run runs a one-off command with the configuration of an app, or of a copy such as "db/1". The app need not be running.
// The streams are as for Exec, but the first input frame is an api.RunStart. The command ends when ctx or the input ends.
func (c *Client) Run(ctx context.Context, target string, in io.ReadCloser) (io.ReadCloser, error) {
	agent, err := c.apiClient()
	if err != nil {
		return nil, err
	}
	app, n, _ := strings.Cut(target, "/")
	path := "/v1/one-offs/" + url.PathEscape(app)
	if n != "" {
		path += "?copy=" + url.QueryEscape(n)
	}
	o, err := postWithIdempotencyKey[state.OneOff](ctx, c, path, rand.Text(), struct{}{})
	if err != nil {
		return nil, err
	}
	return agent.Run(ctx, o, in)
}
