package link

import (
	"bytes"
	"errors"
	"fmt"
	"net"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/network/rtnl"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

const vxlanID = 71

func newVXLAN(attrs netlink.LinkAttrs, c Config) *netlink.Vxlan {
	attrs.HardwareAddr = hardwareAddr(c.self())
	v := &netlink.Vxlan{LinkAttrs: attrs, VxlanId: vxlanID, Port: c.Network.Port, UDPCSum: true}
	if c.Local.IsGlobalUnicast() { // pin the source address, because other hosts filter VXLAN packets by it
		v.SrcAddr = c.Local.AsSlice()
	}
	return v
}

// hardwareAddr derives a host's VXLAN MAC address from its overlay gateway address, so that hosts need not exchange or learn
// MAC addresses.
func hardwareAddr(p names.Peer) net.HardwareAddr {
	return append(net.HardwareAddr{2, 0}, p.Gateway().AsSlice()...)
}

// isReusable reports whether the existing device can take on the desired configuration without being recreated.
func isReusable(existing, desired netlink.Link) bool {
	h, ok := existing.(*netlink.Vxlan)
	if w, wanted := desired.(*netlink.Vxlan); ok && wanted {
		return h.VxlanId == w.VxlanId && h.Port == w.Port && h.SrcAddr.Equal(w.SrcAddr) && !h.Learning && bytes.Equal(h.HardwareAddr, w.HardwareAddr)
	}
	return existing.Type() == desired.Type()
}

// setVXLANPeers writes the neighbour entries (gateway IP to MAC) and forwarding entries (MAC to host address) of the other
// hosts.
func setVXLANPeers(dev netlink.Link, peers []names.Peer) error {
	var neighbours, remotes []netlink.Neigh
	for _, p := range peers {
		n := netlink.Neigh{LinkIndex: dev.Attrs().Index, Family: unix.AF_INET, State: netlink.NUD_PERMANENT, IP: p.Gateway().AsSlice(), HardwareAddr: hardwareAddr(p)}
		neighbours = append(neighbours, n)
		n.Family, n.Flags, n.IP = unix.AF_BRIDGE, netlink.NTF_SELF, p.Addr.AsSlice()
		remotes = append(remotes, n)
	}
	return errors.Join(setNeighbours(dev, unix.AF_BRIDGE, remotes), setNeighbours(dev, unix.AF_INET, neighbours))
}

// setNeighbours replaces the device's permanent neighbour entries of one address family with the given ones.
func setNeighbours(dev netlink.Link, family int, desired []netlink.Neigh) error {
	existing, err := netlink.NeighList(dev.Attrs().Index, family)
	if err := rtnl.IgnoreDumpInterrupted(err); err != nil {
		return fmt.Errorf("list peers: %w", err)
	}

	key := func(n netlink.Neigh) string { return n.IP.String() + " " + n.HardwareAddr.String() }
	missing := map[string]netlink.Neigh{}
	for _, n := range desired {
		missing[key(n)] = n
	}
	for _, n := range existing {
		if n.State&netlink.NUD_PERMANENT == 0 {
			continue
		}
		if _, wanted := missing[key(n)]; wanted {
			delete(missing, key(n))
		} else if err := netlink.NeighDel(&n); err != nil && !errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("delete peer %s: %w", n.IP, err)
		}
	}

	for _, n := range missing {
		if err := netlink.NeighSet(&n); err != nil {
			return fmt.Errorf("add peer %s: %w", n.IP, err)
		}
	}
	return nil
}
