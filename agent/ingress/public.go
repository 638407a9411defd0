package ingress

import (
	"net"
	"net/netip"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// unrouted are ranges that the internet does not route, besides those of netip.Addr.IsPrivate: the
// shared one that VPNs use, and the one for benchmarks.
var unrouted = [...]netip.Prefix{netip.MustParsePrefix("100.64.0.0/10"), netip.MustParsePrefix("198.18.0.0/15")}

// nextPublic returns the public address to report. It calls find, which takes longer with each
// copy's interface, only if apply would warn of a route. It also does so at the first step, because
// the apply of the first such route may not wait for the next report.
func (s shown) nextPublic(routes []topology.AppRoute, find func() netip.Addr) netip.Addr {
	if !s.wanted || slices.ContainsFunc(routes, func(r topology.AppRoute) bool { return r.Private() && r.Clients == "" && r.Redirect == "" }) {
		return find()
	}
	return s.public
}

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
