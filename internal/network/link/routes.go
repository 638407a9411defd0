package link

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/network/rtnl"
)

const (
	// routeProtocol is the protocol number that marks this package's routes. The routes of service addresses use the same
	// number, and are told apart because they lead to lo.
	routeProtocol = 71
	metricRange   = 1000 // for the overlay's catch-all route; high, so that routes to hosts always win
	loopbackIndex = 1    // index of lo
	gatewayLabel  = "lo:gln"
)

// listGateways returns the addresses that setGateway has added.
func listGateways() (list []netlink.Addr, err error) {
	all, err := netlink.AddrList(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: loopbackIndex}}, netlink.FAMILY_V4)
	if err := rtnl.IgnoreDumpInterrupted(err); err != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	for _, a := range all {
		if a.Label == gatewayLabel {
			list = append(list, a)
		}
	}
	return list, nil
}

// Gateways returns the gateway addresses that this host has for its copies. They are no use to other hosts as an address of
// this host.
func Gateways() (addrs []netip.Addr, err error) {
	list, err := listGateways()
	for _, a := range list {
		addrs = append(addrs, rtnl.Addr(a.IP))
	}
	return addrs, err
}

// setGateway puts the gateway address on lo, which exists even without a link or a copy, and removes earlier gateway
// addresses. The address has host scope, so the kernel does not choose it as a source for other networks.
func setGateway(addr netip.Addr) error {
	existing, err := listGateways()
	lo, missing := &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: loopbackIndex, Name: "lo"}}, addr.IsValid()
	for _, a := range existing {
		if rtnl.Addr(a.IP) == addr {
			missing = false
		} else {
			err = errors.Join(err, netlink.AddrDel(lo, &a))
		}
	}
	if missing && err == nil {
		err = netlink.AddrReplace(lo, &netlink.Addr{IPNet: rtnl.IPNet(netip.PrefixFrom(addr, 32)), Label: gatewayLabel, Scope: unix.RT_SCOPE_HOST})
	}
	if err != nil {
		return fmt.Errorf("set the gateway address of copies on lo: %w", err)
	}
	return nil
}

// setRoutes installs the given routes, and deletes any others that this package added earlier.
func setRoutes(desired []netlink.Route) error {
	existing, err := netlink.RouteListFiltered(netlink.FAMILY_V4, &netlink.Route{Protocol: routeProtocol}, netlink.RT_FILTER_PROTOCOL)
	if err := rtnl.IgnoreDumpInterrupted(err); err != nil {
		return fmt.Errorf("list routes: %w", err)
	}

	type key struct {
		to     netip.Prefix
		metric int
	}
	others := map[key]netlink.Route{}
	for _, r := range existing {
		if r.LinkIndex != loopbackIndex {
			others[key{rtnl.Prefix(r.Dst), r.Priority}] = r
		}
	}

	for _, r := range desired {
		k := key{rtnl.Prefix(r.Dst), r.Priority}
		old, ok := others[k]
		delete(others, k)
		if ok && old.Type == r.Type && old.LinkIndex == r.LinkIndex && old.Gw.Equal(r.Gw) && old.Src.Equal(r.Src) {
			continue
		}
		r.Protocol = routeProtocol
		if err := netlink.RouteReplace(&r); err != nil {
			return fmt.Errorf("add route %s: %w", r.Dst, err)
		}
	}

	for _, r := range others {
		if err := netlink.RouteDel(&r); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("delete route %s: %w", r.Dst, err)
		}
	}
	return nil
}
