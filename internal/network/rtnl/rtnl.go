// Package rtnl converts between the types of package netlink and those of net/netip.
package rtnl

import (
	"errors"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
)

// IgnoreDumpInterrupted returns err, except for netlink.ErrDumpInterrupted. That error only says that a list changed while it was
// read, and the returned entries are still valid.
func IgnoreDumpInterrupted(err error) error {
	if errors.Is(err, netlink.ErrDumpInterrupted) {
		return nil
	}
	return err
}

// IPNet converts a netip.Prefix to a net.IPNet.
func IPNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

// Prefix converts a net.IPNet to a netip.Prefix. It returns the zero Prefix for nil.
func Prefix(n *net.IPNet) netip.Prefix {
	if n == nil {
		return netip.Prefix{}
	}
	bits, _ := n.Mask.Size()
	return netip.PrefixFrom(Addr(n.IP), bits)
}

// Addr converts a net.IP to a netip.Addr. An IPv4-mapped address becomes a plain IPv4 address.
func Addr(ip net.IP) netip.Addr {
	addr, _ := netip.AddrFromSlice(ip)
	return addr.Unmap()
}
