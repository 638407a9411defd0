package kernel

import (
	"encoding/binary"
	"fmt"
	"net/netip"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// This file sends its own sock_diag requests. Those of vishvananda/netlink list the sockets of all states, which is slow on
// a busy host, and destroy only IPv4 sockets.

// socketID is struct inet_diag_sockid. Ports are big-endian.
type socketID struct {
	SrcPort, DstPort [2]byte
	Src, Dst         [16]byte
	Interface        uint32
	Cookie           [2]uint32
}

// sockDiagRequest is struct inet_diag_req_v2.
type sockDiagRequest struct {
	Family, Protocol uint8
	_                [2]byte
	States           uint32
	ID               socketID
}

// sockDiagResponse is the beginning of struct inet_diag_msg.
type sockDiagResponse struct {
	Family uint8
	_      [3]byte
	ID     socketID
}

func (r sockDiagRequest) execute(kind netlink.HeaderType, flags netlink.HeaderFlags) ([]netlink.Message, error) {
	data, err := binary.Append(nil, binary.NativeEndian, r)
	if err != nil {
		return nil, err
	}
	conn, err := netlink.Dial(unix.NETLINK_SOCK_DIAG, nil)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return conn.Execute(netlink.Message{Header: netlink.Header{Type: kind, Flags: netlink.Request | flags}, Data: data})
}

// destroySocket aborts the TCP connection of a program of this host.
func destroySocket(local, remote netip.AddrPort) error {
	r := sockDiagRequest{Family: addressFamily(local.Addr()), Protocol: unix.IPPROTO_TCP}
	r.ID.Cookie = [2]uint32{^uint32(0), ^uint32(0)} // INET_DIAG_NOCOOKIE: match a socket with any cookie
	binary.BigEndian.PutUint16(r.ID.SrcPort[:], local.Port())
	binary.BigEndian.PutUint16(r.ID.DstPort[:], remote.Port())
	copy(r.ID.Src[:], local.Addr().AsSlice())
	copy(r.ID.Dst[:], remote.Addr().AsSlice())
	_, err := r.execute(unix.SOCK_DESTROY, netlink.Acknowledge)
	return err
}

// Listeners returns the addresses on which this host's programs listen, by port: for TCP if tcp is set, and otherwise for
// UDP. It needs no privilege.
func Listeners(tcp bool) (map[int][]netip.Addr, error) {
	r := sockDiagRequest{Protocol: unix.IPPROTO_UDP, States: 1 << unix.BPF_TCP_CLOSE} // the state of a UDP socket that is not connected
	if tcp {
		r = sockDiagRequest{Protocol: unix.IPPROTO_TCP, States: 1 << unix.BPF_TCP_LISTEN}
	}

	out := map[int][]netip.Addr{}
	for _, r.Family = range []uint8{unix.AF_INET, unix.AF_INET6} {
		messages, err := r.execute(unix.SOCK_DIAG_BY_FAMILY, netlink.Dump)
		if err != nil {
			return nil, fmt.Errorf("list listening sockets: %w", err)
		}
		for _, m := range messages {
			var a sockDiagResponse
			if _, err := binary.Decode(m.Data, binary.NativeEndian, &a); err != nil {
				return nil, fmt.Errorf("list listening sockets: %w", err)
			}
			addr, port := netip.AddrFrom16(a.ID.Src).Unmap(), int(binary.BigEndian.Uint16(a.ID.SrcPort[:]))
			if a.Family == unix.AF_INET {
				addr = netip.AddrFrom4([4]byte(a.ID.Src[:4]))
			}
			out[port] = append(out[port], addr)
		}
	}
	return out, nil
}
