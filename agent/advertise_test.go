package agent

import (
	"net"
	"net/netip"
	"testing"
)

func TestAdvertisedAddress(t *testing.T) {
	dev := func(kind string, addrs ...string) iface {
		i := iface{outward: kind == "outward", bridge: kind == "bridge"}
		for _, a := range addrs {
			i.addrs = append(i.addrs, net.ParseIP(a))
		}
		return i
	}
	lo, docker := dev("", "127.0.0.1", "::1"), dev("bridge", "172.17.0.1", "fe80::1")
	for _, c := range []struct {
		name  string
		found []iface
		want  string
	}{
		{"a LAN", []iface{lo, docker, dev("outward", "192.168.1.5", "2001:db8::5")}, "192.168.1.5"},
		{"a public address, and Docker", []iface{lo, docker, dev("outward", "203.0.113.5")}, "203.0.113.5"},
		{"a public address, and a private network between the hosts", []iface{lo, docker, dev("outward", "203.0.113.5"), dev("", "10.0.0.5")}, "10.0.0.5"},
		{"both on one interface", []iface{dev("outward", "203.0.113.5", "10.0.0.5")}, "10.0.0.5"},
		{"two private networks", []iface{dev("", "10.8.0.2"), dev("outward", "192.168.1.5")}, "192.168.1.5"},
		{"no way out", []iface{lo, docker, dev("", "10.0.0.5")}, "10.0.0.5"},
		{"IPv6 alone", []iface{lo, dev("", "fe80::5", "2001:db8::5")}, "2001:db8::5"},
		{"nothing but a bridge", []iface{lo, docker}, "172.17.0.1"},
		{"loopback alone", []iface{lo}, "<nil>"},
	} {
		if got, _ := likeliest(c.found); got.String() != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
	if ip, err := advertised("0.0.0.0", netip.Prefix{}); err != nil {
		t.Log(err) // this machine has no network
	} else if net.ParseIP(ip) == nil {
		t.Errorf("advertises %q", ip)
	}
}
