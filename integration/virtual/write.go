package virtual

import (
	"bytes"
	"context"
	"net/http"
	"runtime/debug"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/login/failover"
)

// writeAt returns the host for a write: the first of hosts that reaches a leader, as a login
// chooses it, or else the first. The default of hosts is that of Ask. It waits for a leader for
// half a minute, but not in a mesh that has had no fault.
func (m *Mesh) writeAt(ctx context.Context, hosts ...*Host) *Host {
	if len(hosts) == 0 {
		hosts = slices.DeleteFunc(m.Up(), (*Host).Worker)
	}
	if len(hosts) == 0 {
		return m.Hosts[0] // the write fails to connect
	}
	if len(hosts) == 1 || len(m.History().Troubles) == 0 {
		return hosts[0]
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	for ; ctx.Err() == nil; Sleep(pollEvery) {
		for _, h := range hosts {
			if m.Get(ctx, "/v1/sets", nil, nil, h) == nil { // the leader proves its quorum for this read
				return h
			}
		}
	}
	return hosts[0]
}

// Post sends one write, and fails the test if that fails.
func (m *Mesh) Post(path string, in, out any) {
	m.t.Helper()
	m.must(path, m.writeAt(m.t.Context()).Post(m.t.Context(), path, nil, in, out))
}

func (m *Mesh) must(what string, err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatalf("%s: %s: %v", what, api.CodeOf(err), err)
	}
}

// accepted reports whether a write succeeded while faults ran. A fault may hide the outcome, also
// that of an earlier deletion. Any other refusal fails the test.
func (m *Mesh) accepted(err error) bool {
	m.t.Helper()
	if final(err) && api.CodeOf(err) != api.CodeNotFound {
		m.t.Errorf("a write was refused: %v", err)
	}
	return err == nil
}

// writeGuard fails a test that writes in the condition of a wait. The wait would repeat the write,
// and hide a refusal that a user gets.
type writeGuard struct {
	*http.Transport
	fail func(format string, args ...any)
}

func (g writeGuard) RoundTrip(req *http.Request) (*http.Response, error) {
	if !failover.IsAlwaysSafeToResend(req) {
		stack := debug.Stack() // a condition need not use the context of its wait
		for _, wait := range []string{"virtual.(*Mesh).TryAwait(", "virtual.(*Mesh).Ask(", "/waittest."} {
			if bytes.Contains(stack, []byte(wait)) {
				g.fail("%s %s is sent inside a wait; wait with a read, then write once\n%s", req.Method, req.URL.Path, stack)
				break
			}
		}
	}
	return g.Transport.RoundTrip(req)
}
