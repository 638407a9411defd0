package kernel

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/network/rtnl"
)

const (
	// routeProtocol marks the routes of this package. No routing daemon uses it.
	routeProtocol = 71
	loopbackIndex = 1 // index of lo

	metricWithSource = 100
	metricFallback   = 1000
)

// replaceRoutes routes the service range to lo, so that connections get a source address and reach nftables. The preferred
// route uses the host's address as the source. The kernel deletes it if that address goes away, so a second route without a
// source is added as a backup. Neither has type local, which would make every listener on 0.0.0.0 answer at the service
// addresses.
func replaceRoutes(prefix netip.Prefix, hostAddr netip.Addr, removeOthers bool) error {
	route := netlink.Route{LinkIndex: loopbackIndex, Dst: rtnl.IPNet(prefix), Protocol: routeProtocol, Priority: metricFallback}
	if err := netlink.RouteReplace(&route); err != nil {
		return fmt.Errorf("add route %s: %w", prefix, err)
	}
	route.Src, route.Priority = hostAddr.AsSlice(), metricWithSource
	if err := netlink.RouteReplace(&route); err != nil && !errors.Is(err, unix.EINVAL) { // EINVAL: the address is gone
		return fmt.Errorf("add route %s from %s: %w", prefix, hostAddr, err)
	}
	if removeOthers {
		return removeRoutes(prefix)
	}
	return nil
}

// isRouted reports whether the kernel routes the service range to lo, with self as the source address.
func isRouted(prefix netip.Prefix, self netip.Addr) bool {
	found, err := netlink.RouteGet(prefix.Addr().Next().AsSlice())
	return err == nil && len(found) == 1 && found[0].LinkIndex == loopbackIndex && rtnl.Addr(found[0].Src) == self
}

// removeRoutes removes the routes that this package has added, except those to the given prefix.
func removeRoutes(keep netip.Prefix) error {
	routes, err := netlink.RouteListFiltered(netlink.FAMILY_ALL,
		&netlink.Route{Protocol: routeProtocol, LinkIndex: loopbackIndex}, netlink.RT_FILTER_PROTOCOL|netlink.RT_FILTER_OIF)
	errs := []error{rtnl.IgnoreDumpInterrupted(err)}
	for _, r := range routes {
		if rtnl.Prefix(r.Dst) != keep {
			errs = append(errs, netlink.RouteDel(&r))
		}
	}
	return errors.Join(errs...)
}

// CheckNoNetworkOverlap returns an error if one of the host's networks overlaps the service range, because that network would become
// unreachable. The second argument is an address to ignore, which the agent itself may have added to an interface.
func CheckNoNetworkOverlap(serviceRange netip.Prefix, ignoredAddr netip.Addr) error {
	routes, err := netlink.RouteListFiltered(netlink.FAMILY_ALL, &netlink.Route{Table: unix.RT_TABLE_UNSPEC}, netlink.RT_FILTER_TABLE)
	if err := rtnl.IgnoreDumpInterrupted(err); err != nil {
		return fmt.Errorf("list routes: %w", err)
	}
	i := slices.IndexFunc(routes, func(r netlink.Route) bool {
		to := rtnl.Prefix(r.Dst)
		inside := to.Bits() >= serviceRange.Bits() && serviceRange.Contains(to.Addr())
		onLink := r.Scope == netlink.SCOPE_LINK && r.Protocol == unix.RTPROT_KERNEL && to.Overlaps(serviceRange)
		return r.Protocol != routeProtocol && to.Addr() != ignoredAddr && (inside || onLink)
	})
	if i >= 0 {
		return fmt.Errorf("this host's network %s overlaps service_range %s; choose another with ganglion mesh set", routes[i].Dst, serviceRange)
	}
	return nil
}

// LocalAddr returns the local address to use in place of the host's advertised address. They differ if the advertised one
// belongs to a NAT gateway, or if its DHCP lease has ended. For a host without a network it returns loopback.
func LocalAddr(advertised netip.Addr) netip.Addr {
	if found, err := netlink.RouteGet(advertised.AsSlice()); err == nil && len(found) == 1 {
		if found[0].Type == unix.RTN_LOCAL {
			return advertised
		}
		if src := rtnl.Addr(found[0].Src); src.IsGlobalUnicast() {
			return src
		}
	}
	if advertised.Is4() {
		return netip.AddrFrom4([4]byte{127, 0, 0, 1})
	}
	return netip.IPv6Loopback()
}

// SourceTo returns the address from which this host connects to addr, or the zero Addr if it has no route there.
func SourceTo(addr netip.Addr) netip.Addr {
	if found, err := netlink.RouteGet(addr.AsSlice()); err == nil && len(found) == 1 {
		return rtnl.Addr(found[0].Src)
	}
	return netip.Addr{}
}
