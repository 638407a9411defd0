package services

import (
	"errors"
	"fmt"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/agent/names"
)

// heldPorts binds the published ports of this host. Translation would silently take a port from a
// program of the host, such as sshd. So a port is published only once it is bound, and a program that
// comes later finds it in use. The sockets get no traffic. It belongs to the Keeper's goroutine.
type heldPorts map[hostPort]int

type hostPort struct {
	at   netip.AddrPort
	kind int // SOCK_STREAM or SOCK_DGRAM
}

// hold binds the published ports of a view, and releases all others. It removes the ports that it
// cannot bind from the view, and describes the first of those.
func (h heldPorts) hold(view names.View) (note string) {
	wanted := map[hostPort]bool{}
	for _, s := range view.Services {
		for _, p := range s.Ports {
			for _, port := range hostPortsOf(p) {
				wanted[port] = true
			}
		}
	}
	for port, fd := range h {
		if !wanted[port] {
			unix.Close(fd)
			delete(h, port)
		}
	}
	for _, s := range view.Services {
		for i, p := range s.Ports {
			err := h.bind(hostPortsOf(p))
			if err == nil {
				continue
			}
			if s.Ports[i].Publish = (netip.AddrPort{}); errors.Is(err, unix.EADDRINUSE) {
				err = errors.New("another program has that port; stop it, or publish another port")
			}
			if note == "" {
				note = fmt.Sprintf("port %s of app %s is not published at %s here: %v", p.Name, s.App, p.Publish, err)
			}
		}
	}
	return note
}

func hostPortsOf(p names.Port) (ports []hostPort) {
	if p.Publish.IsValid() && p.Port().TCP() {
		ports = append(ports, hostPort{p.Publish, unix.SOCK_STREAM})
	}
	if p.Publish.IsValid() && p.Port().UDP() {
		ports = append(ports, hostPort{p.Publish, unix.SOCK_DGRAM})
	}
	return ports
}

func (h heldPorts) bind(ports []hostPort) error {
	for _, port := range ports {
		if _, held := h[port]; held {
			continue
		}
		fd, err := unix.Socket(unix.AF_INET, port.kind|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		reuse := 0
		if port.kind == unix.SOCK_STREAM { // only to pass connections in TIME_WAIT
			reuse = 1
		}
		err = errors.Join(
			unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_FREEBIND, 1), // the address may come to this host later
			unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, reuse),
			unix.Bind(fd, &unix.SockaddrInet4{Addr: port.at.Addr().As4(), Port: int(port.at.Port())}),
			unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 0))
		if err != nil {
			unix.Close(fd)
			return err
		}
		h[port] = fd
	}
	return nil
}
