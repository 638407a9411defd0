package ingress

import (
	"net"
	"net/netip"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// unroutedRanges are the ranges that the internet does not route, besides those of netip.Addr.IsPrivate: the shared address
// space that VPNs use, and the range for benchmarks.
var unroutedRanges = [...]netip.Prefix{netip.MustParsePrefix("100.64.0.0/10"), netip.MustParsePrefix("198.18.0.0/15")}

// publicAddrToReport returns the host's public IP address. "ganglion apply" needs it only to warn that a private route
// without client restrictions is exposed to the internet. The lookup is slow on a host with many interfaces. So it runs once
// when the ingress starts, and is repeated only while such a route exists.
func (s reportedIngressState) publicAddrToReport(routes []state.AppRoute, lookup func() netip.Addr) netip.Addr {
	if !s.wanted || slices.ContainsFunc(routes, func(r state.AppRoute) bool { return r.Private() && r.Clients == "" && r.Redirect == "" }) {
		return lookup()
	}
	return s.public
}

// publicAddr returns an address of this host that the internet may reach, if it has one.
func publicAddr() netip.Addr {
	addrs, _ := net.InterfaceAddrs() // on an error, ganglion apply merely omits its warning about a public host
	for _, a := range addrs {
		prefix, _ := netip.ParsePrefix(a.String())
		if ip := prefix.Addr(); ip.IsGlobalUnicast() && !ip.IsPrivate() && !unroutedRanges[0].Contains(ip) && !unroutedRanges[1].Contains(ip) {
			return ip
		}
	}
	return netip.Addr{}
}
