package state

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"net/netip"
	"strings"
)

// DefaultServiceRange is the upper half of the range for benchmarks (RFC 2544), less the part
// that OrbStack uses. Clash uses the lower half.
const DefaultServiceRange = "198.19.0.0/17"

// The bounds of the prefix length of a service range.
const (
	minServiceBits = 16
	maxServiceBits = 24
)

// SetServiceRange changes the IPv4 network of the service addresses.
type SetServiceRange struct {
	Range string `json:"range"`
}

// Range returns the IPv4 network of the service addresses.
func (s Services) Range() netip.Prefix {
	prefix, _ := netip.ParsePrefix(cmp.Or(s.rangeSetting, DefaultServiceRange)) // checked when it was stored
	return prefix
}

// Range6 returns the IPv6 network of the service addresses: a unique local /64 that
// follows from the mesh's id.
func (s Services) Range6() netip.Prefix {
	sum := sha256.Sum256([]byte(s.meshID))
	addr := [16]byte{0xfd}
	copy(addr[1:6], sum[:])
	return netip.PrefixFrom(netip.AddrFrom16(addr), 64)
}

// ServiceAddr returns the address of a slot in a service range of either family.
func ServiceAddr(serviceRange netip.Prefix, slot int) netip.Addr {
	b := serviceRange.Addr().AsSlice()
	last := b[len(b)-4:]
	binary.BigEndian.PutUint32(last, binary.BigEndian.Uint32(last)+uint32(slot))
	addr, _ := netip.AddrFromSlice(b)
	return addr
}

// ReservedLastAddr returns the address of an IPv4 service range that is never given to an app: the last one before the
// broadcast address.
func ReservedLastAddr(serviceRange netip.Prefix) netip.Addr {
	return ServiceAddr(serviceRange, serviceAddressCount(serviceRange)+1)
}

// serviceAddressCount returns how many service addresses fit into an IPv4 range.
func serviceAddressCount(serviceRange netip.Prefix) int { return 1<<(32-serviceRange.Bits()) - 3 }

// ParseServiceRange parses the value of the setting service_range.
func ParseServiceRange(s string) (netip.Prefix, error) {
	prefix, why := parseRange(s, minServiceBits, maxServiceBits)
	if why != "" {
		return netip.Prefix{}, fmt.Errorf("set service_range to %q: %s; want a network that no host uses, such as %s", Clip(s), why, DefaultServiceRange)
	}
	return prefix, nil
}

// parseRange parses an IPv4 network, or says why the mesh cannot use it.
func parseRange(s string, minBits, maxBits int) (prefix netip.Prefix, why string) {
	prefix, err := netip.ParsePrefix(strings.TrimSpace(s))
	switch addr := prefix.Addr(); {
	case err != nil:
		why = "it is not a network"
	case !addr.Is4():
		why = "it is not IPv4"
	case prefix.Bits() < minBits || prefix.Bits() > maxBits:
		why = fmt.Sprintf("its prefix length is not within %d and %d", minBits, maxBits)
	case prefix != prefix.Masked():
		why = "the network of that address is " + prefix.Masked().String()
	case !addr.IsGlobalUnicast() || addr.As4()[0] == 0:
		why = "it is a loopback, link-local, multicast or unspecified network"
	}
	return prefix, why
}
