package forward

import (
	"context"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// A backend's host is silent if it has acknowledged nothing for silenceTimeout, in spite of minUnacked attempts. Keep-alive
// probes find that only on an idle connection. TCP_USER_TIMEOUT would also end a connection to a backend that reads slowly.
const (
	silenceTimeout = 2 * keepAlive
	minUnacked     = 3
)

// abortSilentConns aborts the connections to backends on silent hosts. It returns when the relay has no connection left.
func (r *relay) abortSilentConns(ctx context.Context) {
	for open := true; open && sleep.For(ctx, keepAlive); {
		r.mu.Lock()
		for conn, abort := range r.conns {
			if isHostSilent(conn) {
				abort()
			}
		}
		open = len(r.conns) > 0
		r.watching = open
		r.mu.Unlock()
	}
}

func isHostSilent(conn *net.TCPConn) (silent bool) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return false
	}
	_ = raw.Control(func(fd uintptr) { // it fails only for a closed connection
		info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
		silent = err == nil && time.Duration(info.Last_ack_recv)*time.Millisecond >= silenceTimeout && max(info.Retransmits, info.Probes) >= minUnacked
	})
	return silent
}
