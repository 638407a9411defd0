package forward

import (
	"net"
	"net/netip"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

func TestExclusiveRouteEndsConnectionsToFormerBackends(t *testing.T) {
	s := server{relays: map[netip.AddrPort]*relay{}}
	defer s.setRoutes(nil)
	listen, a, b := Addr(t.TempDir(), syntax.Reference{App: "db"}), backend(t, "a"), backend(t, "b")
	lead := func(to ...netip.AddrPort) {
		if err := s.setRoutes([]Route{{Listen: listen, TCP: true, Backends: to, Exclusive: true}}); err != nil {
			t.Fatal(err)
		}
	}
	lead(a)
	conn, err := net.Dial("tcp", listen.String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for _, to := range [][]netip.AddrPort{{a}, {a, b}, {b}} {
		lead(to...)
		conn.Write([]byte("\n"))
		if _, err := conn.Read(make([]byte, 1)); (err == nil) != (to[0] == a) {
			t.Errorf("a connection to %s, with the backends %v: %v", a, to, err)
		}
	}
}
