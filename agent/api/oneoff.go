package api

import (
	"context"
	"io"
	"net/url"
	"strconv"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// RunStart is the first frame of a one-off command. If Command is empty, the app's own command runs.
type RunStart struct {
	ExecStart
	Env  map[string]string `json:"env,omitempty"`  // added to the app's environment
	User string            `json:"user,omitempty"` // replaces the user of an image
	// Entrypoint, unless nil, replaces the entrypoint of an image. An empty string removes it.
	Entrypoint *string `json:"entrypoint,omitempty"`
}

// Run is like Exec, for a one-off command that POST /v1/one-offs/{app} has placed. The first frame is a RunStart.
func (c *Client) Run(ctx context.Context, o state.OneOff, in io.ReadCloser) (io.ReadCloser, error) {
	return c.exchangeFrames(ctx, "/v1/one-offs/"+url.PathEscape(o.App)+"/"+url.PathEscape(o.Host)+"/", strconv.FormatUint(o.ID, 10), "", in)
}
