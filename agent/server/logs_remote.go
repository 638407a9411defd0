package server

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// streamOutput reads the output of a copy from its host, and calls begun when the output begins.
// A host that does not answer gives the same error, whichever timeout ends the wait.
func streamOutput(ctx context.Context, host *api.Client, c topology.CopyStatus, q url.Values, begun func(), line func([]byte) bool) error {
	err := host.StreamWithHeader(ctx, "/v1/local/logs/"+c.ID, q, func(http.Header) { begun() }, line)
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("read output: host %s gives no answer (ganglion hosts)", c.Host)
	}
	return err
}
