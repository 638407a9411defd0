package server

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// streamOutput streams a copy's log from its host. It calls onStart when the response begins, and onLine for each line. A
// timeout or cancellation is turned into a readable "host gives no answer" error.
func streamOutput(ctx context.Context, host *wire.Client, c topology.CopyStatus, q url.Values, onStart func(), onLine func([]byte) bool) error {
	err := host.StreamWithHeader(ctx, "/v1/local/logs/"+c.ID, q, func(http.Header) { onStart() }, onLine)
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("read output: host %s gives no answer (ganglion hosts)", c.Host)
	}
	return err
}
