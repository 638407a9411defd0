package client

import (
	"context"
	"io"
	"strings"
)

// Exec runs a command beside a copy such as "web/2", or beside the first running copy of an app.
// Both streams carry the frames of api.WriteFrame; the first one of in is an api.ExecStart.
func (c *Client) Exec(ctx context.Context, target string, in io.ReadCloser) (io.ReadCloser, error) {
	agent, err := c.agent()
	if err != nil {
		return nil, err
	}
	app, n, _ := strings.Cut(target, "/")
	out, err := agent.Exec(ctx, app, n, in)
	return out, knownRoute(err)
}
