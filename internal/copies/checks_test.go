package copies

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/accounts"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/reflexes/senses"
)

// Node and others resolve localhost to ::1, and listen there alone.
func TestChecksReachIPv6Loopback(t *testing.T) {
	l, err := net.ListenTCP("tcp6", &net.TCPAddr{IP: net.IPv6loopback})
	if err != nil {
		t.Logf("this host has no ::1, so no copy can listen there: %v", err)
		return
	}
	defer l.Close()
	c := healthChecker{cfg: &Config{HostAddr: func() string { return "127.0.0.1" }}, net: &copyNet{}}
	o := copyAssignment{ports: map[string]int{"http": l.Addr().(*net.TCPAddr).Port}}
	if err := c.probeOf(o, intent.Check{Type: intent.CheckTCP})(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestProbeTimeoutErrorNamesTheCheckTimeoutSetting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := healthChecker{cfg: &Config{Starved: func() bool { return false }, Secrets: noSecrets{}}}
		hangs := func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
		if got := c.probeOnce(t.Context(), probe{run: hangs, timeout: time.Second}); got.Why != "no answer within 1s (check.timeout)" {
			t.Errorf("%+v", got)
		}
	})
}

func TestCheckThatWaitsForAUserDirectoryIsSkipped(t *testing.T) {
	waits := func(ctx context.Context, _ []string) ([]byte, error) {
		<-ctx.Done()
		return nil, &workload.StartError{Err: accounts.ErrNoAnswer}
	}
	run, err := senses.NewProbe(intent.Check{Type: intent.CheckExec, Command: []string{"true"}}, senses.Target{Exec: waits})
	if err != nil {
		t.Fatal(err)
	}
	if got := new(healthChecker).probeOnce(t.Context(), probe{run: run, timeout: time.Millisecond}); got.Outcome != workload.Skipped {
		t.Errorf("%+v", got)
	}
}

func TestHealthCheckHeadersExpandPlaceholders(t *testing.T) {
	headers := map[string]string{"Host": "${host.name}:${port.http}"}
	a := assign("web", 0, 1, port("http", 8080, false), check(intent.Check{Type: intent.CheckHTTP, Headers: headers}))
	o := newCopyAssignment(&Config{Host: "h1"}, a)
	if got := o.checks[0].Headers["Host"]; got != "h1:8080" || headers["Host"] == got {
		t.Errorf("Host is %q, and declared as %q", got, headers["Host"])
	}
}
