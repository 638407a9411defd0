package api

import (
	"context"
	"io"
	"net/url"
	"strconv"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// RunStart is the first frame of a one-off. An empty Command is that of the app.
type RunStart struct {
	ExecStart
	Env  map[string]string `json:"env,omitempty"`  // adds to that of the app
	User string            `json:"user,omitempty"` // of an image
	// Entrypoint replaces that of an image. "" removes it.
	Entrypoint *string `json:"entrypoint,omitempty"`
}

// Run is Exec for a one-off that POST /v1/one-offs/{app} has begun. The first frame is a RunStart.
func (c *Client) Run(ctx context.Context, o topology.OneOff, in io.ReadCloser) (io.ReadCloser, error) {
	return c.exchange(ctx, "/v1/one-offs/"+url.PathEscape(o.App)+"/"+url.PathEscape(o.Host)+"/", strconv.FormatUint(o.ID, 10), "", in)
}
