//go:build linux

package netns

import (
	"cmp"
	"context"
	"errors"
	"net"
	"syscall"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Dial connects to a TCP port of a copy at its address, as its clients do. If the copy refuses that, or has no address,
// Dial tries the copy's own loopback. It does not fall back after other errors, so that a broken veth is noticed.
func Dial(ctx context.Context, n workload.Net, port string) (conn net.Conn, err error) {
	dial := func(host string) (failed error) {
		conn, failed = new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(host, port))
		return failed
	}
	if n.Addr.IsValid() {
		if err = dial(n.Addr.String()); !errors.Is(err, syscall.ECONNREFUSED) {
			return conn, err
		}
	}

	failed := RunInNamespace(n, func() error {
		if failed := dial("127.0.0.1"); failed != nil && dial("::1") != nil {
			return failed
		}
		return nil
	})
	if failed != nil {
		return nil, cmp.Or(err, failed)
	}
	return conn, nil
}
