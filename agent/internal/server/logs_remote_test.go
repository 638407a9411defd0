package server

import (
	"context"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// The request and the dial each have a timeout, and either may end first.
func TestLogsErrorForAnUnreachableHostSuggestsRunningGanglionHosts(t *testing.T) {
	for _, cause := range []error{context.Canceled, context.DeadlineExceeded, syscall.EHOSTUNREACH} {
		off := wire.New("https://h3:7947", &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
			return nil, &net.OpError{Op: "dial", Net: "tcp", Err: cause}
		}}, "h3:7947")
		err := streamOutput(t.Context(), off, topology.CopyStatus{ID: "db/0", Host: "h3"}, nil, func() {}, func([]byte) bool { return true })
		if err == nil || !strings.HasSuffix(err.Error(), "(ganglion hosts)") {
			t.Errorf("after %v: %v", cause, err)
		}
	}
}
