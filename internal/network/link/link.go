// Package link connects a host to the overlay network over which copies reach each other. It sets up a gateway address,
// routes, and a WireGuard or VXLAN tunnel device named gln-mesh. These are all kernel state, and outlive the agent.
//
// The package keeps no state. Apply reads the kernel, and changes only what differs.
package link

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/network/rtnl"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

// encapOverhead is the size of WireGuard's headers over IPv6, in bytes. VXLAN's headers are smaller.
const encapOverhead = 80

// ErrNoDriver means that the kernel lacks the kind of link that the mesh uses.
var ErrNoDriver = errors.New("the kernel lacks the driver")

// Config describes one host's part of the overlay network.
type Config struct {
	Network *names.Network
	Host    string     // the name of this host, which Network lists
	Local   netip.Addr // the address of this host from which the link sends
	Key     Key        // this host's private WireGuard key
}

func (c Config) self() names.Peer { return c.Network.Hosts[c.Host] }

// peers returns the other hosts that the link can reach, by name.
func (c Config) peers() (list []names.Peer) {
	for _, name := range slices.Sorted(maps.Keys(c.Network.Hosts)) {
		if p := c.Network.Hosts[name]; name != c.Host && c.Network.Linked(p) {
			list = append(list, p)
		}
	}
	return list
}

// Apply sets up this host's gateway address, tunnel device and routes for the overlay network. If the tunnel cannot be set
// up, the parts that do not depend on it are still applied.
func Apply(c Config) error {
	if err := setGateway(c.self().Gateway()); err != nil {
		return err
	}

	// Addresses of the range that no peer's block covers are unreachable.
	routes := []netlink.Route{{Dst: rtnl.IPNet(c.Network.Range), Type: unix.RTN_UNREACHABLE, Priority: metricRange}}
	dev, err := ensureLink(c)
	if err != nil {
		err = fmt.Errorf("set up the %s link %s: %w", c.Network.Link, netns.MeshLink, err)
	}
	if dev != nil {
		for _, p := range c.peers() {
			r := netlink.Route{
				Dst: rtnl.IPNet(p.Block), Type: unix.RTN_UNICAST, LinkIndex: dev.Attrs().Index,
				Src: c.self().Gateway().AsSlice(), Scope: netlink.SCOPE_LINK,
			}
			if c.Network.Link == state.LinkVXLAN {
				r.Gw, r.Flags, r.Scope = p.Gateway().AsSlice(), unix.RTNH_F_ONLINK, netlink.SCOPE_UNIVERSE
			}
			routes = append(routes, r)
		}
	}
	return errors.Join(err, setRoutes(routes))
}

// Remove deletes the tunnel device, routes and gateway address, even if a previous run of the agent created them.
func Remove() error {
	dev, err := findLink()
	if dev != nil {
		err = netlink.LinkDel(dev)
	}
	return errors.Join(err, setRoutes(nil), setGateway(netip.Addr{}))
}

// findLink returns the tunnel device gln-mesh, or nil if it does not exist.
func findLink() (netlink.Link, error) {
	dev, err := netlink.LinkByName(netns.MeshLink)
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		return nil, nil
	}
	return dev, err
}

// ensureLink creates, reconfigures or deletes the device gln-mesh to match c. It returns the device if it is up, even
// together with an error.
func ensureLink(c Config) (netlink.Link, error) {
	dev, err := findLink()
	if err != nil {
		return nil, err
	}

	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.MTU = netns.MeshLink, wantedMTU(c)
	var want netlink.Link
	switch {
	case len(c.Network.Hosts) < 2 || c.Network.Link == "":
	case c.Network.Link == state.LinkWireGuard:
		want = &netlink.Wireguard{LinkAttrs: attrs}
	case c.Network.Link == state.LinkVXLAN:
		want = newVXLAN(attrs, c)
	}

	if dev != nil && (want == nil || !isReusable(dev, want)) {
		if err := netlink.LinkDel(dev); err != nil {
			return nil, err
		}
		dev = nil
	}
	if want == nil {
		return nil, nil
	}
	if dev == nil {
		if dev, err = want, netlink.LinkAdd(want); errors.Is(err, unix.EOPNOTSUPP) {
			return nil, ErrNoDriver
		} else if err != nil {
			return nil, err
		}
	}

	if err := configureLink(dev, attrs.MTU, c); err != nil {
		return nil, err
	}
	if c.Network.Link == state.LinkVXLAN {
		return dev, setVXLANPeers(dev, c.peers())
	}
	return dev, nil
}

func configureLink(dev netlink.Link, mtu int, c Config) (err error) {
	if dev.Attrs().MTU != mtu {
		err = netlink.LinkSetMTU(dev, mtu)
	}
	if err == nil { // set every time, because a write to ip_forward resets forwarding on all links
		err = netns.SetLinkSysctls(netns.MeshLink)
	}
	if err == nil && c.Network.Link == state.LinkWireGuard {
		err = setWireGuard(c)
	}
	if err == nil && dev.Attrs().Flags&net.FlagUp == 0 {
		err = netlink.LinkSetUp(dev)
	}
	if errors.Is(err, unix.EADDRINUSE) {
		return fmt.Errorf("another program has UDP port %d; stop it, or run ganglion mesh set link_port=PORT", c.Network.Port)
	}
	return err
}

// wantedMTU returns the MTU for the link: that of the smallest uplink minus encapOverhead, and at most the mesh's setting.
func wantedMTU(c Config) int {
	mtu, seen := c.Network.MTU, map[int]bool{}
	for _, p := range c.peers() {
		routes, err := netlink.RouteGet(p.Addr.AsSlice())
		if err != nil || len(routes) == 0 || seen[routes[0].LinkIndex] {
			continue
		}
		seen[routes[0].LinkIndex] = true
		if uplink, err := netlink.LinkByIndex(routes[0].LinkIndex); err == nil {
			mtu = min(mtu, uplink.Attrs().MTU-encapOverhead)
		}
	}
	return max(mtu, state.MinLinkMTU)
}

// CheckNoNetworkOverlap returns an error if the IP range reserved for copies overlaps a network of this host, or contains any host's
// address.
func CheckNoNetworkOverlap(n *names.Network) error {
	const remedy = "choose another with ganglion mesh set copy_range=NET"
	for _, name := range slices.Sorted(maps.Keys(n.Hosts)) {
		if addr := n.Hosts[name].Addr; n.Range.Contains(addr) {
			return fmt.Errorf("the address %s of host %s is in copy_range %s; %s", addr, name, n.Range, remedy)
		}
	}

	gateways, err := listGateways()
	if err != nil {
		return err
	}
	routes, err := netlink.RouteListFiltered(netlink.FAMILY_V4, &netlink.Route{Table: unix.RT_TABLE_UNSPEC}, netlink.RT_FILTER_TABLE)
	if err := rtnl.IgnoreDumpInterrupted(err); err != nil {
		return fmt.Errorf("list routes: %w", err)
	}

	for _, r := range routes {
		to := rtnl.Prefix(r.Dst)
		inside := to.Bits() >= n.Range.Bits() && n.Range.Contains(to.Addr())
		onLink := r.Scope == netlink.SCOPE_LINK && r.Protocol == unix.RTPROT_KERNEL && to.Overlaps(n.Range)
		if !inside && !onLink || r.Protocol == routeProtocol ||
			slices.ContainsFunc(gateways, func(a netlink.Addr) bool { return rtnl.Prefix(a.IPNet) == to || a.IP.Equal(r.Src) }) {
			continue
		}
		dev, err := netlink.LinkByIndex(r.LinkIndex)
		if r.LinkIndex != 0 && (err != nil || strings.HasPrefix(dev.Attrs().Name, netns.LinkPrefix)) {
			continue // the route belongs to a copy's interface, which may have been deleted since
		}
		return fmt.Errorf("this host's network %s overlaps copy_range %s; %s", to, n.Range, remedy)
	}
	return nil
}
