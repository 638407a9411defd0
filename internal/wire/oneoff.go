package wire

import (
	"context"
	"io"
	"net/url"
	"strconv"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// Run is like Exec, for a one-off command that POST /v1/one-offs/{app} has placed. The first frame is a RunStart.
func (c *Client) Run(ctx context.Context, o state.OneOff, in io.ReadCloser) (io.ReadCloser, error) {
	return c.exchangeFrames(ctx, "/v1/one-offs/"+url.PathEscape(o.App)+"/"+url.PathEscape(o.Host)+"/", strconv.FormatUint(o.ID, 10), "", in)
}
