package services

import (
	"context"
	"net"
	"net/netip"
	"syscall"
	"testing"
	"testing/synctest"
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

func TestWhatAnswersAProbe(t *testing.T) {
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
			if got := answers(t.Context(), c.dialer, []netip.AddrPort{netip.MustParseAddrPort(meshPort), netip.MustParseAddrPort(copyPort)}); got != c.want {
				t.Errorf("%s: %v", name, got)
			}
		})
	}
}
