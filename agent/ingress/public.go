package ingress

import (
	"net"
	"net/netip"
)

// unrouted are ranges that the internet does not route, besides those of netip.Addr.IsPrivate: the
// shared one that VPNs use, and the one for benchmarks.
var unrouted = [...]netip.Prefix{netip.MustParsePrefix("100.64.0.0/10"), netip.MustParsePrefix("198.18.0.0/15")}

// publicAddr returns an address of this host that the internet may reach, if it has one.
func publicAddr() netip.Addr {
	addrs, _ := net.InterfaceAddrs() // without them there is no warning
	for _, a := range addrs {
		prefix, _ := netip.ParsePrefix(a.String())
		if ip := prefix.Addr(); ip.IsGlobalUnicast() && !ip.IsPrivate() && !unrouted[0].Contains(ip) && !unrouted[1].Contains(ip) {
			return ip
		}
	}
	return netip.Addr{}
}
