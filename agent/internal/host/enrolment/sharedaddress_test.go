package enrolment

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/trust"
)

func TestSeedChecksForAnAddressSharedWithTheJoiningHost(t *testing.T) {
	nat, seed, joiner := netip.MustParseAddr("10.0.2.15"), netip.MustParseAddr("192.168.56.11"), netip.MustParseAddr("192.168.56.12")
	for _, c := range []struct {
		name                   string
		advertised, via, wants netip.Addr
		free                   bool
		want                   string
	}{
		{"neither advertises the shared address", seed, seed, joiner, true, "false <nil>"},
		{"the seed is free to move", nat, seed, netip.Addr{}, true, "true <nil>"},
		{"the seed is not", nat, seed, netip.Addr{}, false, `on h1, set advertise = "192.168.56.11"`},
		{"the seed is called through a forwarded port", nat, nat, netip.Addr{}, true, "connect both to a network"},
		{"the joiner is set to the shared address", seed, seed, nat, true, `on h2, set advertise = "192.168.56.12"`},
	} {
		m := joinAddresses{seed: "h1", advertised: c.advertised, shared: []netip.Addr{nat}, seedIP: c.via, joinerIP: joiner}
		if got := fmt.Sprint(m.checkAddressClash(trust.JoinRequest{Host: "h2", Addrs: []netip.Addr{nat, joiner}, Advertise: c.wants},
			c.free)); !strings.Contains(got, c.want) {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}
