package client

import (
	"context"
	"io"
	"strings"
)

// Exec runs a command beside a copy such as "web/2", or beside the first running copy of an app. Both streams carry frames
// in the format of api.WriteFrame. The first frame of the input must be an api.ExecStart.
func (c *Client) Exec(ctx context.Context, target string, in io.ReadCloser) (io.ReadCloser, error) {
	agent, err := c.apiClient()
	if err != nil {
		return nil, err
	}
	app, n, _ := strings.Cut(target, "/")
	out, err := agent.Exec(ctx, app, n, in)
	return out, explainUnknownRoute(err)
}
