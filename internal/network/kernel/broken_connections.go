package kernel

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/flows"
)

// ResetBrokenConnections makes clients notice broken TCP connections to service addresses. Call it after restoring a missing nftables table,
// because the server side of a connection may have been reset meanwhile. Each client is made to send an ACK. On a broken
// connection that draws a reset, and on an intact one it is harmless.
//
// To trigger the ACK, the client is sent a SYN that appears to come from the service address. TCP answers a SYN on an open
// connection with a "challenge ACK" (RFC 5961).
func ResetBrokenConnections(serviceRange netip.Prefix) error {
	open, err := flows.List(addressFamily(serviceRange.Addr()), func(f flows.Flow) bool {
		return f.TCPState >= nl.TCP_CONNTRACK_ESTABLISHED && f.TCPState < nl.TCP_CONNTRACK_TIME_WAIT && serviceRange.Contains(f.Dest.Addr())
	})
	if err != nil {
		return err
	}
	return provokeClientACKs(open)
}

// provokeClientACKs sends the client of each connection a SYN that makes it answer with an ACK; see ResetBrokenConnections. All must have the same
// address family.
func provokeClientACKs(connections []flows.Flow) error {
	if len(connections) == 0 {
		return nil
	}
	family := addressFamily(connections[0].Dest.Addr())
	fd, err := unix.Socket(int(family), unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.IPPROTO_RAW)
	if err != nil {
		return fmt.Errorf("open raw socket: %w; the agent needs CAP_NET_RAW", err)
	}
	defer unix.Close(fd)

	// Older kernels answer only about 1,000 of these SYNs a second. Shuffle, so that repeated calls reach different
	// connections.
	rand.Shuffle(len(connections), func(i, j int) { connections[i], connections[j] = connections[j], connections[i] })
	for _, f := range connections {
		client := f.Client
		var to unix.Sockaddr = &unix.SockaddrInet6{Addr: client.Addr().As16()}
		if client.Addr().Is4() {
			to = &unix.SockaddrInet4{Addr: client.Addr().As4()}
		}
		packet := buildSYNACKPacket(f.Dest, client)
		if failed := unix.Sendto(fd, packet, unix.MSG_DONTWAIT, to); failed != nil {
			err = cmp.Or(err, fmt.Errorf("send to client %s: %w", client, failed))
		}
	}
	return err
}

// buildSYNACKPacket returns an IP packet with an empty TCP segment that has SYN, ACK and no window.
func buildSYNACKPacket(from, to netip.AddrPort) []byte {
	const tcpSize, hops = 20, 64
	tcp := make([]byte, tcpSize)
	binary.BigEndian.PutUint16(tcp, from.Port())
	binary.BigEndian.PutUint16(tcp[2:], to.Port())
	tcp[tcpFlagsOffset-1], tcp[tcpFlagsOffset] = tcpSize/4<<4, tcpSYN|tcpACK
	addrs := slices.Concat(from.Addr().AsSlice(), to.Addr().AsSlice())
	binary.BigEndian.PutUint16(tcp[tcpSumOffset:], checksum(slices.Concat(addrs, []byte{0, unix.IPPROTO_TCP, 0, tcpSize}, tcp)))
	header := []byte{6 << 4, 0, 0, 0, 0, tcpSize, unix.IPPROTO_TCP, hops}
	if from.Addr().Is4() { // the kernel fills in the length, the id and the checksum
		header = []byte{4<<4 | 5, 0, 0, 0, 0, 0, 0, 0, hops, unix.IPPROTO_TCP, 0, 0}
	}
	return slices.Concat(header, addrs, tcp)
}

// checksum returns the Internet checksum of an even number of bytes.
func checksum(b []byte) uint16 {
	var sum uint32
	for pair := range slices.Chunk(b, 2) {
		sum += uint32(binary.BigEndian.Uint16(pair))
	}
	for sum > 0xffff {
		sum = sum&0xffff + sum>>16
	}
	return ^uint16(sum)
}
