package link

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

const (
	ipHeader     = 20
	ipUDPHeaders = ipHeader + 8 // size of the IPv4 and UDP headers, and so the offset of the nonce
	minProbeSize = ipUDPHeaders + 4
	discardPort  = 9
	sizeStep     = 10
	probeRepeats = 3 // each datagram is repeated, because packets may be lost
)

// SendProbePackets tests the overlay by sending datagrams to another host, and returns the tunnel's MTU. Each datagram begins with the
// nonce. Some go directly to the tunnel's UDP port, while small and MTU-sized ones go through the tunnel. If varySizes is
// set, it also sends sizes in between.
func SendProbePackets(from netip.Addr, peer names.Peer, port int, nonce uint32, varySizes bool) (mtu int, err error) {
	dev, err := findLink()
	if dev == nil {
		return 0, errors.Join(errors.New("this host has no link"), err)
	}
	mtu = dev.Attrs().MTU
	sizes := []int{minProbeSize, mtu}
	for size := (mtu - 1) / sizeStep * sizeStep; varySizes && size >= state.MinLinkMTU; size -= sizeStep {
		sizes = append(sizes, size)
	}
	return mtu, errors.Join(
		sendDatagrams(from, netip.AddrPortFrom(peer.Addr, uint16(port)), nonce, minProbeSize),
		sendDatagrams(netip.IPv4Unspecified(), netip.AddrPortFrom(peer.Gateway(), discardPort), nonce, sizes...))
}

func sendDatagrams(from netip.Addr, to netip.AddrPort, nonce uint32, sizes ...int) error {
	conn, err := net.ListenUDP("udp4", net.UDPAddrFromAddrPort(netip.AddrPortFrom(from, 0)))
	if err != nil {
		return err
	}
	defer conn.Close()
	payload := binary.BigEndian.AppendUint32(make([]byte, 0, state.MaxLinkMTU), nonce)
	for range probeRepeats {
		for _, size := range sizes {
			if _, err := conn.WriteToUDPAddrPort(payload[:min(size-ipUDPHeaders, cap(payload))], to); err != nil {
				return err
			}
		}
	}
	return nil
}

// Listener receives the probe datagrams that another host sends with SendProbePackets. Datagrams to the link's UDP port are captured
// after the host's firewall, on a raw socket, because the kernel owns that port. Datagrams that come through the tunnel are
// captured before the firewall can drop them.
type Listener struct {
	Nonce   uint32
	fds     []unix.PollFd // two sockets: one for the link's UDP port, one for the tunnel device
	arrived ProbeResult
}

// ProbeResult describes the datagrams that a Listener has seen.
type ProbeResult struct {
	Port    bool // a datagram has arrived at the link's UDP port
	Largest int  // size in bytes of the largest datagram that came through the tunnel; 0: none
}

// Listen returns a Listener, which the caller must close.
func Listen() (_ *Listener, err error) {
	dev, err := findLink()
	if dev == nil {
		return nil, errors.Join(errors.New("this host has no link"), err)
	}

	l := &Listener{Nonce: rand.Uint32()}
	if err = l.openSocket(unix.AF_INET, unix.SOCK_RAW, unix.IPPROTO_UDP); err == nil {
		err = l.openSocket(unix.AF_PACKET, unix.SOCK_DGRAM, 0)
	}
	if err == nil {
		ip := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_IP))
		err = unix.Bind(int(l.fds[1].Fd), &unix.SockaddrLinklayer{Protocol: ip, Ifindex: dev.Attrs().Index})
	}
	if err != nil {
		l.Close()
		return nil, fmt.Errorf("listen for a probe of %s: %w", netns.MeshLink, err)
	}
	l.drainSockets() // discard packets that arrived before the filter was attached
	return l, nil
}

// openSocket adds a socket that gets only packets with the nonce.
func (l *Listener) openSocket(domain, kind, protocol int) error {
	fd, err := unix.Socket(domain, kind|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, protocol)
	if err != nil {
		return err
	}
	l.fds = append(l.fds, unix.PollFd{Fd: int32(fd), Events: unix.POLLIN})
	_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 1<<20) // large enough for a whole burst of test datagrams
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: ipUDPHeaders},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: l.Nonce, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: minProbeSize},
		{Code: unix.BPF_RET | unix.BPF_K},
	}
	return unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]})
}

// Await waits for two test datagrams: one of MTU size through the tunnel, and one sent directly to the tunnel's UDP port. It
// gives up when ctx ends, and returns what has arrived.
func (l *Listener) Await(ctx context.Context, mtu int) ProbeResult {
	const recheck = 100 * time.Millisecond // how often ctx is checked
	for l.drainSockets(); ctx.Err() == nil && (!l.arrived.Port || l.arrived.Largest < mtu); l.drainSockets() {
		_, _ = unix.Poll(l.fds, int(recheck.Milliseconds()))
	}
	return l.arrived
}

func (l *Listener) drainSockets() {
	var packet [minProbeSize]byte
	for i, p := range l.fds {
		for {
			n, err := unix.Read(int(p.Fd), packet[:])
			if err != nil {
				break
			}
			switch {
			case n < minProbeSize || binary.BigEndian.Uint32(packet[ipUDPHeaders:]) != l.Nonce:
			case i == 0:
				// Ignore datagrams that came through the tunnel: they reach this raw socket too, if the firewall passes
				// them.
				l.arrived.Port = l.arrived.Port || binary.BigEndian.Uint16(packet[22:]) != discardPort
			default:
				// The sender may have fragmented the datagram. The IP length then covers only one fragment, so take the size
				// from the UDP header.
				l.arrived.Largest = max(l.arrived.Largest, ipHeader+int(binary.BigEndian.Uint16(packet[ipHeader+4:])))
			}
		}
	}
}

// Close closes the sockets.
func (l *Listener) Close() {
	for _, p := range l.fds {
		unix.Close(int(p.Fd))
	}
}
