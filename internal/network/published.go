package network

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

// portReservations holds a bound socket for each published port of this host. NAT would otherwise silently take a port from
// a host program such as sshd. So a port is published only once it is bound, and a program that starts later finds it in
// use. The sockets get no traffic. Only the Manager's goroutine may use the map.
type portReservations map[hostPort]int

type hostPort struct {
	addr netip.AddrPort
	kind int // SOCK_STREAM or SOCK_DGRAM
}

// reserve binds the host ports that the services publish, and releases all others. If a port cannot be bound, reserve edits
// the view so that the port is not published. It returns a warning for the first such port of each app.
func (r portReservations) reserve(view names.View) (notes []api.Note) {
	wanted := map[hostPort]bool{}
	for _, s := range view.Services {
		for _, p := range s.Ports {
			for _, port := range hostPortsOf(p) {
				wanted[port] = true
			}
		}
	}

	for port, fd := range r {
		if !wanted[port] {
			unix.Close(fd)
			delete(r, port)
		}
	}

	sockets := listenerCache{}
	for _, s := range view.Services {
		noted := false
		for i, p := range s.Ports {
			at, err := p.Publish, r.bind(hostPortsOf(p))
			if busy := busyPorts(p, sockets); len(busy) > maxBusyPorts {
				s.Ports[i].Publish, err = netip.AddrPort{}, fmt.Errorf("other programs have %d ports of the range; stop them, or publish another range", len(busy))
			} else if len(busy) > 0 {
				s.Ports[i].Busy, at, err = busy, netip.AddrPortFrom(at.Addr(), uint16(busy[0])), unix.EADDRINUSE //nolint:gosec // a port
			} else if err != nil {
				s.Ports[i].Publish = netip.AddrPort{}
			}
			if errors.Is(err, unix.EADDRINUSE) {
				err = errors.New("another program has that port; stop it, or publish another port")
			}
			if err != nil && !noted {
				note := api.Note{Kind: troubles.HostPort, Text: fmt.Sprintf("port %s of app %s is not published at %s here: %v", p.Name, s.App, at, err)}
				// Attribute the warning to the app only if publishing failed entirely. A port range still works if other
				// programs use a few of its ports.
				if noted = !s.Ports[i].Publish.IsValid(); noted {
					note.App = s.App
				}
				notes = append(notes, note)
			}
		}
	}
	return notes
}

// maxBusyPorts bounds how many ports of a published range may be in use by host programs. Each such port costs an nftables
// rule.
const maxBusyPorts = 64

// busyPorts returns the ports of a published range on which host programs listen, sorted. Ranges are not reserved by
// binding, because that would take thousands of sockets.
func busyPorts(p names.Port, sockets listenerCache) (busy []int) {
	if !p.IsRange() {
		return nil
	}
	first, at := int(p.Publish.Port()), p.Publish.Addr()
	overlaps := func(a netip.Addr) bool { return a.IsUnspecified() || a == at || a.Is4() && at.IsUnspecified() }
	for tcp, used := range map[bool]bool{true: p.Port().TCP(), false: p.Port().UDP()} {
		if !used {
			continue
		}
		for port, addrs := range sockets.byPort(tcp) {
			if port >= first && port < first+p.Count && slices.ContainsFunc(addrs, overlaps) {
				busy = append(busy, port)
			}
		}
	}
	slices.Sort(busy)
	return slices.Compact(busy)
}

func hostPortsOf(p names.Port) (ports []hostPort) {
	if p.IsRange() {
		return nil
	}
	if p.Publish.IsValid() && p.Port().TCP() {
		ports = append(ports, hostPort{p.Publish, unix.SOCK_STREAM})
	}
	if p.Publish.IsValid() && p.Port().UDP() {
		ports = append(ports, hostPort{p.Publish, unix.SOCK_DGRAM})
	}
	return ports
}

func (r portReservations) bind(ports []hostPort) error {
	for _, port := range ports {
		if _, held := r[port]; held {
			continue
		}
		fd, err := unix.Socket(unix.AF_INET, port.kind|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}

		reuse := 0
		if port.kind == unix.SOCK_STREAM { // only so that connections in TIME_WAIT do not block the bind
			reuse = 1
		}
		err = errors.Join(
			unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_FREEBIND, 1), // allow binding an address that this host does not have yet
			unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, reuse),
			unix.Bind(fd, &unix.SockaddrInet4{Addr: port.addr.Addr().As4(), Port: int(port.addr.Port())}),
			unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 0))

		if err != nil {
			unix.Close(fd)
			return err
		}
		r[port] = fd
	}
	return nil
}
