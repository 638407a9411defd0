package vip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

// AddressManager manages the addresses of this host. It has no state; its methods may be
// called from any goroutine, and take milliseconds.
type AddressManager struct{}

// List returns the addresses of all interfaces, in the kernel's order.
func (AddressManager) List() ([]InterfaceAddress, error) {
	links, err := retryInterrupted(netlink.LinkList)
	if err != nil {
		return nil, fmt.Errorf("list interfaces: %w", err)
	}
	names := make(map[int]string, len(links))
	for _, l := range links {
		names[l.Attrs().Index] = l.Attrs().Name
	}

	all, err := retryInterrupted(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}

	var out []InterfaceAddress
	for _, a := range all {
		ip, ok := netip.AddrFromSlice(a.IP)
		if !ok || a.IPNet == nil {
			continue
		}
		bits, _ := a.Mask.Size()
		out = append(out, InterfaceAddress{names[a.LinkIndex], netip.PrefixFrom(ip.Unmap(), bits)})
	}
	return out, nil
}

// Watch invokes the callback whenever the IP addresses of this host change. Several changes may result in a single call. It
// returns nil when ctx ends, or an error if it cannot continue.
func (AddressManager) Watch(ctx context.Context, onChange func()) error {
	socket, err := nl.Subscribe(unix.NETLINK_ROUTE, unix.RTNLGRP_IPV4_IFADDR, unix.RTNLGRP_IPV6_IFADDR)
	if err != nil {
		return fmt.Errorf("watch addresses: %w", err)
	}
	stop := context.AfterFunc(ctx, socket.Close)
	defer func() {
		if stop() {
			socket.Close()
		}
	}()
	for {
		_, _, err := socket.Receive()
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil && !errors.Is(err, unix.ENOBUFS): // ENOBUFS only means that notifications were lost
			return fmt.Errorf("watch addresses: %w", err)
		}
		onChange()
	}
}

// listTries limits how often a netlink listing is repeated because it changed while the kernel made it. On a host where
// containers start and end all the time, that happens to one listing in 500.
const listTries = 10

// retryInterrupted makes a netlink request, and repeats it while the kernel reports that a concurrent change has interrupted
// the listing.
func retryInterrupted[T any](ask func() (T, error)) (answer T, err error) {
	for range listTries {
		if answer, err = ask(); !errors.Is(err, netlink.ErrDumpInterrupted) {
			break
		}
	}
	return answer, err
}

// Put puts an address on an interface for a lifetime of whole seconds. If the
// interface already has the address, Put sets its lifetime.
func (AddressManager) Put(device string, a netip.Prefix, life time.Duration) error {
	link, err := findInterface(device)
	if err != nil {
		return err
	}
	secs := int(life / time.Second)
	if secs <= 0 {
		return fmt.Errorf("put %s on %s: a lifetime of %s is less than a second", a, device, life)
	}

	addr := &netlink.Addr{IPNet: ipNet(a), ValidLft: secs, PreferedLft: secs}
	if a.Addr().Is6() {
		// Skip duplicate detection, because the previous holder has released the
		// address. Never use it as the source of outgoing connections.
		addr.Flags, addr.PreferedLft = unix.IFA_F_NODAD, 0
	}
	if err := netlink.AddrReplace(link, addr); err != nil {
		return fmt.Errorf("put %s on %s: %w", a, device, err)
	}
	return nil
}

// Remove takes an address off an interface, and leaves all others there. A missing address or interface is not an error.
func (m AddressManager) Remove(device string, a netip.Prefix) error {
	// A failed listing must not keep an address beyond its lease.
	all, _ := m.List()
	if len(InterfaceAddress{device, a}.Secondaries(all)) == 0 {
		return removeAddress(device, a)
	}

	// Without this setting, the kernel removes the secondary addresses together with the primary one.
	setting := "ipv4/conf/" + device + "/promote_secondaries"
	if value, _ := os.ReadFile("/proc/sys/net/" + setting); string(value) == "1\n" {
		return removeAddress(device, a)
	}
	if err := netns.SetSysctl(setting, "1"); err != nil {
		return fmt.Errorf("take %s off %s without its other addresses: %w", a, device, err)
	}
	return errors.Join(removeAddress(device, a), netns.SetSysctl(setting, "0"))
}

func removeAddress(device string, a netip.Prefix) error {
	link, err := linkByName(device)
	var gone netlink.LinkNotFoundError
	if errors.As(err, &gone) {
		return nil
	}
	if err == nil {
		err = netlink.AddrDel(link, &netlink.Addr{IPNet: ipNet(a)})
	}
	if err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) {
		return fmt.Errorf("take %s off %s: %w", a, device, err)
	}
	return nil
}

// Announce announces an address once to the neighbours on an interface. It does
// nothing on links other than Ethernet.
func (AddressManager) Announce(device string, addr netip.Addr) error {
	link, err := findInterface(device)
	if err != nil {
		return err
	}
	at := link.Attrs()
	if len(at.HardwareAddr) != 6 || at.Flags&net.FlagLoopback != 0 || at.RawFlags&unix.IFF_NOARP != 0 {
		return nil
	}

	sock, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0) // protocol 0, so that the socket receives nothing
	if err != nil {
		return fmt.Errorf("announce %s on %s: open a packet socket: %w", addr, device, err)
	}
	defer unix.Close(sock)
	for _, frame := range announcementFrames(addr, [6]byte(at.HardwareAddr)) {
		if err := unix.Sendto(sock, frame, 0, &unix.SockaddrLinklayer{Ifindex: at.Index}); err != nil {
			return fmt.Errorf("announce %s on %s: %w", addr, device, err)
		}
	}
	return nil
}

// Busy reports whether a TCP connection to addr is in the middle of a request: the client was the last to send, or data
// is queued. It reports false if the kernel does not list its sockets.
func (AddressManager) Busy(addr netip.Addr) bool {
	for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} { // an IPv6 socket also takes IPv4
		sockets, _ := netlink.SocketDiagTCPInfo(family)
		for _, s := range sockets {
			sock, info := s.InetDiagMsg, s.TCPInfo
			local, _ := netip.AddrFromSlice(sock.ID.Source)
			if local.Unmap() != addr || sock.State != netlink.TCP_ESTABLISHED || info == nil {
				continue
			}
			if sock.RQueue > 0 || sock.WQueue > 0 || info.Bytes_acked == 0 || info.Last_data_recv < info.Last_data_sent {
				return true
			}
		}
	}
	return false
}

// linkByName finds an interface by name. It may have to retry, because on old kernels the library lists all interfaces
// to find one.
func linkByName(device string) (netlink.Link, error) {
	return retryInterrupted(func() (netlink.Link, error) { return netlink.LinkByName(device) })
}

func findInterface(device string) (netlink.Link, error) {
	link, err := linkByName(device)
	if err != nil {
		return nil, fmt.Errorf("find interface %s: %w", device, err)
	}
	return link, nil
}

func ipNet(a netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: a.Addr().AsSlice(), Mask: net.CIDRMask(a.Bits(), a.Addr().BitLen())}
}
