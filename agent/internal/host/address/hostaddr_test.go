package address

import (
	"net"
	"net/netip"
	"testing"
)

func TestAdvertisedAddressIsChosenAmongInterfaces(t *testing.T) {
	dev := func(kind string, addrs ...string) Interface {
		i := Interface{HasDefaultRoute: kind == "outward", Bridge: kind == "bridge"}
		for _, a := range addrs {
			i.Addrs = append(i.Addrs, net.ParseIP(a))
		}
		return i
	}
	lo, docker := dev("", "127.0.0.1", "::1"), dev("bridge", "172.17.0.1", "fe80::1")
	for _, c := range []struct {
		name  string
		found []Interface
		want  string
	}{
		{"a LAN", []Interface{lo, docker, dev("outward", "192.168.1.5", "2001:db8::5")}, "192.168.1.5"},
		{"a public address, and Docker", []Interface{lo, docker, dev("outward", "203.0.113.5")}, "203.0.113.5"},
		{"a public address, and a private network between the hosts", []Interface{lo, docker, dev("outward", "203.0.113.5"), dev("", "10.0.0.5")}, "10.0.0.5"},
		{"both on one interface", []Interface{dev("outward", "203.0.113.5", "10.0.0.5")}, "10.0.0.5"},
		{"two private networks", []Interface{dev("", "10.8.0.2"), dev("outward", "192.168.1.5")}, "192.168.1.5"},
		{"no way out", []Interface{lo, docker, dev("", "10.0.0.5")}, "10.0.0.5"},
		{"IPv6 alone", []Interface{lo, dev("", "fe80::5", "2001:db8::5")}, "2001:db8::5"},
		{"nothing but a bridge", []Interface{lo, docker}, "172.17.0.1"},
		{"loopback alone", []Interface{lo}, "<nil>"},
	} {
		if got, _ := Best(c.found); got.String() != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
	if ip, err := Choose("0.0.0.0", netip.Prefix{}); err != nil {
		t.Log(err) // this machine has no network
	} else if net.ParseIP(ip) == nil {
		t.Errorf("advertises %q", ip)
	}
}

func TestAdvertisedAddressPrefersTheMeshNetwork(t *testing.T) {
	dev := func(prefix string, outward, bridge bool) Interface {
		n := netip.MustParsePrefix(prefix)
		return Interface{Addrs: []net.IP{n.Addr().AsSlice()}, Nets: []netip.Prefix{n}, HasDefaultRoute: outward, Bridge: bridge}
	}
	nat, lan, docker := dev("10.0.2.15/24", true, false), dev("192.168.56.12/24", false, false), dev("172.17.0.1/16", false, true)
	for _, c := range []struct {
		name    string
		found   []Interface
		sources []net.IP
		want    string
	}{
		{"a second interface leads to the members", []Interface{nat, lan}, lan.Addrs, "192.168.56.12"},
		{"each leads to some", []Interface{nat, lan}, []net.IP{lan.Addrs[0], nat.Addrs[0]}, "10.0.2.15"},
		{"a bridge leads to them", []Interface{nat, docker}, docker.Addrs, "10.0.2.15"},
		{"no route leads to them", []Interface{nat, lan}, []net.IP{nil}, "10.0.2.15"},
		{"a public default route leads to them", []Interface{dev("203.0.113.5/24", true, false), lan}, []net.IP{net.ParseIP("203.0.113.5")}, "192.168.56.12"},
	} {
		if got, _ := Best(RestrictToNetwork(c.found, MeshNetwork(c.found, c.sources))); got.String() != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
	if got, _ := Best(RestrictToNetwork([]Interface{nat}, lan.Nets[0])); !got.Equal(nat.Addrs[0]) {
		t.Errorf("while the network of the mesh is down: %s", got)
	}
}
