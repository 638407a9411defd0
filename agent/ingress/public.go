package ingress

import (
	"net"
	"net/netip"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// unroutedRanges are the ranges that the internet does not route, besides those of netip.Addr.IsPrivate: the shared address
// space that VPNs use, and the range for benchmarks.
var unroutedRanges = [...]netip.Prefix{netip.MustParsePrefix("100.64.0.0/10"), netip.MustParsePrefix("198.18.0.0/15")}

// nextPublic returns the host's public address for its report. find gets slower with each copy's interface, so it is called
// only if a route exists about which ganglion apply would warn on a public host. It is also called at the first step,
// because the apply of the first such route may come before the next report.
func (s publicState) nextPublic(routes []topology.AppRoute, find func() netip.Addr) netip.Addr {
	if !s.wanted || slices.ContainsFunc(routes, func(r topology.AppRoute) bool { return r.Private() && r.Clients == "" && r.Redirect == "" }) {
		return find()
	}
	return s.public
}

// publicAddr returns an address of this host that the internet may reach, if it has one.
func publicAddr() netip.Addr {
	addrs, _ := net.InterfaceAddrs() // an error only means that apply gives no warning
	for _, a := range addrs {
		prefix, _ := netip.ParsePrefix(a.String())
		if ip := prefix.Addr(); ip.IsGlobalUnicast() && !ip.IsPrivate() && !unroutedRanges[0].Contains(ip) && !unroutedRanges[1].Contains(ip) {
			return ip
		}
	}
	return netip.Addr{}
}
