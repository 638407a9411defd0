package network

import (
	"context"
	"net"
	"net/netip"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

// dropping drops the connections to each address for which it has no error.
type dropping map[string]error

func (d dropping) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if err := d[addr]; err != nil {
		return nil, err
	}
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestRefusedConnectionCountsAsAReachableHost(t *testing.T) {
	const meshPort, copyPort = "10.0.0.2:7947", "10.0.0.2:20000"
	for name, c := range map[string]struct {
		dialer dropping
		want   bool
	}{
		"all is dropped":                {nil, false},
		"no route":                      {dropping{meshPort: syscall.EHOSTUNREACH, copyPort: syscall.EHOSTUNREACH}, false},
		"the agent is away":             {dropping{meshPort: syscall.ECONNREFUSED}, true},
		"only the mesh port is dropped": {dropping{copyPort: syscall.ECONNREFUSED}, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			if got := anyAddrAnswers(t.Context(), c.dialer, []netip.AddrPort{netip.MustParseAddrPort(meshPort), netip.MustParseAddrPort(copyPort)}); got != c.want {
				t.Errorf("%s: %v", name, got)
			}
		})
	}
}

// The kernel remembers an unanswered connect for minutes, and sends a later one from the same port the same way.
func TestConntrackIsFlushedWhenABackendIsReplaced(t *testing.T) {
	with := func(host string, unreachable bool) *servicesSnapshot {
		port := names.Port{Backends: []names.Backend{{Host: host}}, Unreachable: unreachable}
		return &servicesSnapshot{
			observer: names.LocalHostState{Down: func(string) bool { return false }},
			view:     names.View{Services: []names.Service{{App: "web", Ports: []names.Port{port}}}},
		}
	}
	for _, unreachable := range []bool{false, true} {
		if got := mayLeaveStaleFlows(with("h2", unreachable), with("h3", false)); got != unreachable {
			t.Errorf("unreachable: %v; sweep: %v", unreachable, got)
		}
	}
}
