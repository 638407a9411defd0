package copies

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Node and others resolve localhost to ::1, and listen there alone.
func TestChecksReachIPv6Loopback(t *testing.T) {
	l, err := net.ListenTCP("tcp6", &net.TCPAddr{IP: net.IPv6loopback})
	if err != nil {
		t.Logf("this host has no ::1, so no copy can listen there: %v", err)
		return
	}
	defer l.Close()
	c := checker{probedAt: "127.0.0.1"}
	o := order{ports: map[string]int{"http": l.Addr().(*net.TCPAddr).Port}}
	if err := c.probeOf(o, intent.Check{Type: intent.CheckTCP})(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestTimeoutOfAProbeNamesItsField(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := checker{cfg: &Config{Starved: func() bool { return false }}}
		hangs := func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
		if got := c.runProbe(t.Context(), probe{run: hangs, timeout: time.Second}); got.Why != "no answer within 1s (check.timeout)" {
			t.Errorf("%+v", got)
		}
	})
}
