package client

import (
	"context"
	"io"
	"strings"
)

// Exec runs a command in the environment of a copy, like kubectl exec. The target is a copy such as "web/2", or an app name
// to use its first running copy. Input and output are streams of frames (see wire.WriteFrame). The first input frame must be
// an api.ExecStart.
func (c *Client) Exec(ctx context.Context, target string, in io.ReadCloser) (io.ReadCloser, error) {
	agent, err := c.apiClient()
	if err != nil {
		return nil, err
	}
	app, n, _ := strings.Cut(target, "/")
	return agent.Exec(ctx, app, n, in)
}
