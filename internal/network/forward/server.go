package forward

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"github.com/ganglion-mesh/ganglion/internal/lib/helperproc"
)

// Run runs the forwarder of the data directory dir. It closes ready once its control socket listens, or writes an error to
// ready. It returns when the agent sends an empty list of routes.
func Run(dir string, ready io.WriteCloser) error {
	control, err := listenOnControlSocket(dir)
	if err != nil {
		fmt.Fprintln(ready, err)
		return err
	}
	ready.Close()

	s := server{relays: map[netip.AddrPort]*relay{}}
	defer s.setRoutes(nil) //nolint:errcheck // no route can fail
	for {
		conn, err := control.Accept()
		if err != nil {
			backOff() // for example, no descriptor is free
			continue
		}
		if !s.serveAgent(conn) {
			conn.Close()
			continue
		}

		// Remove the socket before sending the final answer: once the agent has the answer, it may kill this process or
		// start another forwarder.
		err = errors.Join(os.Remove(filepath.Join(dir, socketName)), control.Close())
		_ = json.NewEncoder(conn).Encode(answer{})
		return errors.Join(err, conn.Close())
	}
}

// listenOnControlSocket creates the control socket in dir, replacing an old one. Only its owner may connect, because a client can
// redirect traffic.
func listenOnControlSocket(dir string) (net.Listener, error) {
	defer syscall.Umask(syscall.Umask(0o077))
	l, err := helperproc.Listen(filepath.Join(dir, socketName))
	if err != nil {
		return nil, fmt.Errorf("open %s in %s: %w", socketName, dir, errors.Unwrap(err))
	}
	return l, nil
}

// server holds the relays of a forwarder.
type server struct {
	relays map[netip.AddrPort]*relay
	active sync.WaitGroup // goroutines of all relays
}

// serveAgent applies the routes that an agent sends on conn, until the agent disconnects or sends an empty list. It returns
// true after an empty list: the forwarder must then exit, and the agent is still waiting for its answer.
func (s *server) serveAgent(conn net.Conn) bool {
	lines := json.NewDecoder(conn)
	for {
		var routes []Route
		if lines.Decode(&routes) != nil {
			return false
		}
		var a answer
		if err := s.setRoutes(routes); err != nil {
			a.Error = err.Error()
		}
		if len(routes) == 0 {
			return true
		}
		_ = json.NewEncoder(conn).Encode(a) // if this write fails, the next read fails too and ends the loop
	}
}

// setRoutes opens, updates and closes relays to match routes. It continues after an error, and returns the first one.
func (s *server) setRoutes(routes []Route) (first error) {
	wanted := map[netip.AddrPort]Route{}
	for _, route := range routes {
		wanted[route.Listen] = route
	}
	for addr, r := range s.relays {
		if route, ok := wanted[addr]; !ok || route.TCP != (r.tcp != nil) || route.UDP != (r.udp != nil) {
			r.close()
			delete(s.relays, addr)
		}
	}

	for _, route := range routes {
		if r, ok := s.relays[route.Listen]; ok {
			r.setBackends(route)
		} else if r, err := openRelay(route, &s.active); err == nil {
			s.relays[route.Listen] = r
		} else if first == nil {
			first = err
		}
	}

	if len(routes) == 0 {
		s.active.Wait()
	}
	return first
}
