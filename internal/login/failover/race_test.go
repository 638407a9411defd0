package failover

import (
	"net"
	"strings"
	"syscall"
	"testing"
)

func TestClosedConnectionIsExplainedInPlainWords(t *testing.T) {
	for _, cause := range []error{syscall.EPIPE, syscall.ECONNRESET} {
		c := candidate{err: &net.OpError{Op: "write", Net: "tcp", Err: cause}}
		if got := c.failureText(); !strings.Contains(got, "has closed the connection") {
			t.Errorf("%v is explained as %q", cause, got)
		}
	}
}
