package link

import (
	"context"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// A host that has learnt the MTU of a path splits the datagrams of a probe. None gets lost.
func TestMTUProbeCountsFragmentedDatagramsAtFullSize(t *testing.T) {
	_, hosts := newLAN(t, state.LinkVXLAN, 2)
	from, to := hosts[0], hosts[1]
	apply(hosts...)
	from.reaches(to)
	from.sh("ip route add 10.198.2.1 via 10.198.2.1 dev gln-mesh onlink mtu 1230")
	var l *Listener
	to.do(func() (err error) { l, err = Listen(); return err })
	defer l.Close()
	from.do(func() error { return second(SendProbePackets(from.Local, to.self(), 7949, l.Nonce, false)) })
	ctx, cancel := context.WithTimeout(t.Context(), waittest.Timeout)
	defer cancel()
	if got := l.Await(ctx, minProbeSize+1); got.Largest != 1420 {
		t.Errorf("got %+v, want the full size", got)
	}
}

// h1 reaches h2 on its LAN, and h3 through a tunnel of its own.
func TestMTUFitsTheSmallestUplink(t *testing.T) {
	_, hosts := newLAN(t, state.LinkVXLAN, 3)
	h := hosts[0]
	h.sh("ip link add vpn mtu 1280 up type bridge; ip route add 192.0.2.3 dev vpn")
	if apply(h); !strings.Contains(h.sh("ip link show gln-mesh"), " mtu 1200 ") {
		t.Error(h.sh("ip link show gln-mesh"))
	}
}
