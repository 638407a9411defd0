package forward

import (
	"net/netip"
	"slices"
	"testing"
)

func TestRelayTriesEachBackend(t *testing.T) {
	c, route, _ := newClient(t)
	a := backend(t, "a")
	var refusing []netip.AddrPort
	for port := range uint16(9) {
		refusing = append(refusing, netip.AddrPortFrom(a.Addr(), 1+port))
	}

	apply(t, c, route, append(refusing, a)...)
	for range 90 {
		if got := ask(dial(t, "tcp", route)); got != "a" {
			t.Fatalf("with one working backend of ten: %q", got)
		}
	}
}

// A second backend on a lost host would cost another timeout.
func TestRelayTriesEachHostBeforeItTriesOneAgain(t *testing.T) {
	r := &relay{}
	for _, addr := range []string{"10.0.0.1:1", "10.0.0.1:2", "10.0.0.1:3", "10.0.0.2:1"} {
		r.backends = append(r.backends, netip.MustParseAddrPort(addr))
	}
	for range 100 {
		var tried []netip.AddrPort
		for next, ok := r.pickBackend(nil); ok; next, ok = r.pickBackend(tried) {
			tried = append(tried, next)
		}
		if tried[0].Addr() == tried[1].Addr() || !slices.Equal(slices.SortedFunc(slices.Values(tried), netip.AddrPort.Compare), r.backends) {
			t.Fatal(tried)
		}
	}
}
