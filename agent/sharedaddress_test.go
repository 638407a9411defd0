package agent

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/trust"
)

func TestNetworkOfTheMesh(t *testing.T) {
	dev := func(prefix string, outward, bridge bool) iface {
		n := netip.MustParsePrefix(prefix)
		return iface{addrs: []net.IP{n.Addr().AsSlice()}, nets: []netip.Prefix{n}, outward: outward, bridge: bridge}
	}
	nat, lan, docker := dev("10.0.2.15/24", true, false), dev("192.168.56.12/24", false, false), dev("172.17.0.1/16", false, true)
	for _, c := range []struct {
		name    string
		found   []iface
		sources []net.IP
		want    string
	}{
		{"a second interface leads to the members", []iface{nat, lan}, lan.addrs, "192.168.56.12"},
		{"each leads to some", []iface{nat, lan}, []net.IP{lan.addrs[0], nat.addrs[0]}, "10.0.2.15"},
		{"a bridge leads to them", []iface{nat, docker}, docker.addrs, "10.0.2.15"},
		{"no route leads to them", []iface{nat, lan}, []net.IP{nil}, "10.0.2.15"},
		{"a public default route leads to them", []iface{dev("203.0.113.5/24", true, false), lan}, []net.IP{net.ParseIP("203.0.113.5")}, "192.168.56.12"},
	} {
		if got, _ := likeliest(within(c.found, meshNetwork(c.found, c.sources))); got.String() != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
	if got, _ := likeliest(within([]iface{nat}, lan.nets[0])); !got.Equal(nat.addrs[0]) {
		t.Errorf("while the network of the mesh is down: %s", got)
	}
}

func TestSeedChecksSharedAddresses(t *testing.T) {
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
		m := meeting{seed: "h1", advertised: c.advertised, shared: []netip.Addr{nat}, via: c.via, from: joiner}
		if got := fmt.Sprint(m.check(trust.JoinRequest{Host: "h2", Addrs: []netip.Addr{nat, joiner}, Advertise: c.wants}, c.free)); !strings.Contains(got, c.want) {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}
