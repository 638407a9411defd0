// Package vip manages virtual IP addresses. It adds them to the interfaces of this host, each with a lifetime after
// which the kernel removes it by itself, and announces them to the neighbours. It knows nothing of leases or placement
// rules. It needs CAP_NET_ADMIN and CAP_NET_RAW.
package vip

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"time"
)

// MaxExpiryDelay is the longest time for which the kernel may keep an IP address after its lifetime has expired. The kernel rounds its
// expiry timers up by less than a second; see ADDRCONF_TIMER_FUZZ_MAX in the Linux source. The longest delay in 144
// measurements on Linux 6.18 was 0.97 s.
const MaxExpiryDelay = time.Second

// InterfaceAddress is an IP address that is currently configured on an interface of this host.
type InterfaceAddress struct {
	Device  string
	Address netip.Prefix
}

// Secondaries returns the addresses that are secondary to a, or none if a is not a primary IPv4 address. The list must be in
// the kernel's order, in which the primary address of a subnet precedes the others.
func (a InterfaceAddress) Secondaries(list []InterfaceAddress) []InterfaceAddress {
	subnet := slices.DeleteFunc(slices.Clone(list), func(other InterfaceAddress) bool {
		return other.Device != a.Device || other.Address.Masked() != a.Address.Masked()
	})
	if !a.Address.Addr().Is4() || len(subnet) == 0 || subnet[0] != a {
		return nil
	}
	return subnet[1:]
}

// SafeAddressLifetime returns the longest lifetime, in whole seconds, with which the kernel is sure to remove an address within the
// given time. It returns 0 if that time is too short for any lifetime.
func SafeAddressLifetime(mustExpireWithin time.Duration) time.Duration {
	return max((mustExpireWithin - MaxExpiryDelay).Truncate(time.Second), 0)
}

const (
	etherARP  = 0x0806
	etherIPv6 = 0x86dd
)

// announcementFrames returns the frames that announce to a link that an address is at
// mac. For IPv4 these are both forms of gratuitous ARP, because some hosts accept
// only one. For IPv6 it is an unsolicited neighbour advertisement with the
// override flag.
func announcementFrames(addr netip.Addr, mac [6]byte) [][]byte {
	if addr.Is4() {
		return [][]byte{gratuitousARP(1, addr, mac), gratuitousARP(2, addr, mac)}
	}
	return [][]byte{neighbourAdvertisement(addr, mac)}
}

// gratuitousARP returns the frame of a gratuitous ARP request (op 1) or reply (op 2), whose sender and target address
// are the same.
func gratuitousARP(op uint16, addr netip.Addr, mac [6]byte) []byte {
	all := [6]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}
	to := [6]byte{}
	if op == 2 {
		to = all
	}
	ip := addr.As4()
	b := ethernetHeader(all, mac, etherARP)
	b = append(b, 0, 1, 8, 0, 6, 4) // ARP header: hardware type Ethernet, protocol IPv4, address lengths 6 and 4
	b = binary.BigEndian.AppendUint16(b, op)
	b = append(append(b, mac[:]...), ip[:]...)
	return append(append(b, to[:]...), ip[:]...)
}

// neighbourAdvertisement returns the frame of an unsolicited neighbour advertisement to all nodes (RFC 4861, 7.2.6).
func neighbourAdvertisement(addr netip.Addr, mac [6]byte) []byte {
	const hopLimit, icmp, kind, override, linkAddress = 255, 58, 136, 0x20, 2
	from, all := addr.As16(), [16]byte{0: 0xff, 1: 0x02, 15: 1}
	body := []byte{kind, 0, 0, 0, override, 0, 0, 0}
	body = append(body, from[:]...)
	body = append(append(body, linkAddress, 1), mac[:]...)
	binary.BigEndian.PutUint16(body[2:], ipv6Checksum(from, all, icmp, body))

	b := ethernetHeader([6]byte{0x33, 0x33, 0, 0, 0, 1}, mac, etherIPv6)
	b = append(b, 6<<4, 0, 0, 0)
	b = binary.BigEndian.AppendUint16(b, uint16(len(body)))
	b = append(b, icmp, hopLimit)
	b = append(append(b, from[:]...), all[:]...)
	return append(b, body...)
}

func ethernetHeader(to, from [6]byte, kind uint16) []byte {
	b := append(append(make([]byte, 0, 86), to[:]...), from[:]...)
	return binary.BigEndian.AppendUint16(b, kind)
}

// ipv6Checksum returns the checksum of an upper-layer packet over IPv6, including its pseudo-header (RFC 8200, 8.1).
func ipv6Checksum(from, to [16]byte, next byte, body []byte) uint16 {
	b := append(append([]byte{}, from[:]...), to[:]...)
	b = binary.BigEndian.AppendUint32(b, uint32(len(body)))
	b = append(append(b, 0, 0, 0, next), body...)
	var sum uint32
	for i := 0; i+1 < len(b); i += 2 {
		sum += uint32(binary.BigEndian.Uint16(b[i:]))
	}
	for sum>>16 != 0 {
		sum = sum&0xffff + sum>>16
	}
	return ^uint16(sum)
}
