package sites

import (
	"bytes"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// delay is the time that a packet takes from one site to the other.
const delay = 40 * time.Millisecond

// line carries the datagrams of WireGuard between the sites. It needs no netem in the kernel.
type line struct {
	cut   atomic.Bool
	bytes atomic.Int64
}

// connect returns the endpoints, each on its own loopback, at which two hosts reach each other.
func (l *line) connect(t *testing.T, x, y *rig.Host) (atX, atY string) {
	var carriers sync.WaitGroup
	t.Cleanup(carriers.Wait)
	cx, cy := dialWireGuard(t, x), dialWireGuard(t, y)
	carriers.Go(func() { l.carry(cx, cy) })
	carriers.Go(func() { l.carry(cy, cx) })
	return cx.LocalAddr().String(), cy.LocalAddr().String()
}

func dialWireGuard(t *testing.T, h *rig.Host) net.Conn {
	conn, err := h.Dial(t.Context(), "udp", "127.0.0.1:"+wireGuardPort)
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	must(t, conn.(*net.UDPConn).SetReadBuffer(4<<20))
	return conn
}

// carry ends when from is closed, or its host is gone.
func (l *line) carry(from, to net.Conn) {
	type packet struct {
		due  time.Time
		data []byte
	}
	queue := make(chan packet, 4096)
	go func() {
		defer close(queue)
		for buf := make([]byte, 1500); ; {
			n, err := from.Read(buf)
			if err != nil {
				return
			}
			queue <- packet{time.Now().Add(delay), bytes.Clone(buf[:n])}
		}
	}()
	for p := range queue {
		if <-time.After(time.Until(p.due)); !l.cut.Load() {
			l.bytes.Add(int64(len(p.data)))
			to.Write(p.data)
		}
	}
}
