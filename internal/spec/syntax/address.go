package syntax

import (
	"fmt"
	"net/netip"
)

// ParseAddress parses an address that hosts may claim, with its prefix length. It
// refuses addresses that cannot belong to a single host, and link-local ones.
func ParseAddress(s string) (netip.Prefix, error) {
	p, err := netip.ParsePrefix(s)
	if err != nil {
		if addr, addrErr := netip.ParseAddr(s); addrErr == nil && addr.Zone() == "" {
			return p, fmt.Errorf("%s has no prefix length; want %s/%d, or that of its network", Quote(s), s, addr.BitLen())
		}
		return p, fmt.Errorf("%s is not an address with its prefix length, such as 10.0.0.10/24 or 2001:db8::10/64", Quote(s))
	}

	addr, last := p.Addr(), lastAddrOfPrefix(p)
	problem := ""
	switch {
	case addr.Is4In6():
		problem = "an IPv4 address in IPv6 form; write the IPv4 address"
	case addr.IsUnspecified(), p.Bits() == 0:
		problem = "no address of a host"
	case addr.IsLoopback():
		problem = "a loopback address, which every host has"
	case addr.IsMulticast():
		problem = "a multicast address, which many hosts may have"
	case addr.IsLinkLocalUnicast():
		problem = "a link-local address, which means another host on every link"
	case addr.Is4() && p.Bits() < 31 && addr == p.Masked().Addr():
		problem = "a network, not an address in it"
	case addr.Is4() && (p.Bits() < 31 && addr == last || addr == netip.AddrFrom4([4]byte{255, 255, 255, 255})):
		problem = "the broadcast address of its network"
	}

	if problem != "" {
		return p, fmt.Errorf("%s is %s", Quote(s), problem)
	}
	return p, nil
}

// lastAddrOfPrefix is the last address of an IPv4 prefix.
func lastAddrOfPrefix(p netip.Prefix) netip.Addr {
	if !p.Addr().Is4() {
		return p.Addr()
	}
	b := p.Addr().As4()
	for i := p.Bits(); i < 32; i++ {
		b[i/8] |= 0x80 >> (i % 8)
	}
	return netip.AddrFrom4(b)
}
