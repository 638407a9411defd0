package virtual

import (
	"context"
	"errors"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

func TestHarnessFailsATestThatWritesToTheAPIWhilePolling(t *testing.T) {
	Run(t, Config{Hosts: 1}, func(t *testing.T, m *Mesh) {
		failures := 0
		off := &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("off") }}
		c := wire.New("http://agent", writeGuard{off, func(string, ...any) { failures++ }}, "none")
		for path, want := range map[string]int{"/v1/apply": 3, "/v1/plan": 0} {
			failures = 0
			send := func() error {
				_ = c.Post(t.Context(), path, nil, nil, nil)
				return nil
			}
			m.must(path, send())
			m.must(path, m.Ask(t.Context(), func(context.Context, *Host) error { return send() }, m.Hosts...))
			m.Await(time.Second, path, func(context.Context) error { return send() })
			waittest.For(t, path, send)
			if failures != want {
				t.Errorf("%s has failed the test %d times, want %d", path, failures, want)
			}
		}
	})
}
