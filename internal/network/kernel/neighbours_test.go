package kernel

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

// Each node refuses connections to one port, and ignores those to another.
const (
	refusingPort = 1
	silentPort   = 2
)

// clientGroup is the device group of the veths to all neighbours.
const clientGroup = 7

// node is a network namespace with clients or copies: that of the host, or one behind a veth.
type node struct {
	*host
	namespace string
	addr      netip.Addr
	working   netip.AddrPort // a copy that answers "a"
}

// inside runs f in the node's namespace. f must not end the test.
func (n *node) inside(f func()) {
	if err := netns.RunInNamespace(workload.Net{Namespace: n.namespace}, func() error { f(); return nil }); err != nil {
		n.Error(err)
	}
}

// ownNode returns the host itself as a node.
func (h *host) ownNode() *node {
	return &node{host: h, namespace: "/proc/thread-self/ns/net", addr: h.self}
}

// newNamespace returns the path of a new network namespace.
func (h *host) newNamespace() string {
	var file *os.File
	var err error
	h.ownNode().inside(func() {
		if err = unix.Unshare(unix.CLONE_NEWNET); err == nil {
			file, err = os.Open("/proc/thread-self/ns/net")
		}
	})
	if err != nil {
		h.Fatal(err)
	}
	h.Cleanup(func() { file.Close() })
	return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), file.Fd())
}

// run runs a script in the node's namespace.
func (n *node) run(script string) {
	n.Helper()
	n.sh(fmt.Sprintf("nsenter --net=%s sh -e <<'END'\n%s\nEND", n.namespace, script))
}

// startCopy starts a copy that answers "a".
func (n *node) startCopy() (addr netip.AddrPort) {
	n.inside(func() { addr = (&host{TB: n.TB, self: n.addr}).copyOf("a") })
	return addr
}

// startCopies starts the working copy, and makes silentPort silent.
func (n *node) startCopies() *node {
	n.run(fmt.Sprintf("nft 'table inet fault { chain drops { type filter hook input priority 0; tcp dport %d drop; }; }'", silentPort))
	n.working = n.startCopy()
	return n
}

// addNeighbour adds a node with the given address, whose default route leads to the host's end of a veth.
func (h *host) addNeighbour(link, gateway, addr string) *node {
	n := &node{host: h, namespace: h.newNamespace(), addr: netip.MustParseAddr(addr)}
	ip, flags := "ip -4", ""
	if n.addr.Is6() {
		ip, flags = "ip -6", "nodad"
	}
	h.sh(fmt.Sprintf("ip link add %s up group %d type veth peer name eth0 netns %s", link, clientGroup, n.namespace))
	h.Cleanup(func() { h.sh("ip link del " + link) })
	h.sh(fmt.Sprintf("%s addr add %s dev %s %s", ip, gateway, link, flags))
	n.run(fmt.Sprintf("ip link set lo up; ip link set eth0 up; %[1]s addr add %s dev eth0 %s; %[1]s route add default via %[4]s dev eth0 onlink", ip, addr, flags, gateway))
	h.sh(fmt.Sprintf("%s route add %s dev %s", ip, addr, link))
	return n.startCopies()
}

// outcome is the result of one connection.
type outcome struct {
	answer string // the name of a copy, or the error
	syns   int
	took   time.Duration
}

// connect asks a copy at an address. It has a socket of its own, because a Dialer keeps no count of SYNs and would need a thread.
func (n *node) connect(to netip.AddrPort) (o outcome) {
	var addr unix.Sockaddr = &unix.SockaddrInet6{Addr: to.Addr().As16(), Port: int(to.Port())}
	if to.Addr().Is4() {
		addr = &unix.SockaddrInet4{Addr: to.Addr().As4(), Port: int(to.Port())}
	}
	var fd int
	var err error
	n.inside(func() {
		fd, err = unix.Socket(int(addressFamily(to.Addr())), unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	})
	if err != nil {
		return outcome{answer: err.Error()}
	}
	socket, begun := os.NewFile(uintptr(fd), "socket"), time.Now()
	defer socket.Close()
	socket.SetDeadline(begun.Add(45 * time.Second)) // before Linux 6.5, the sixth SYN leaves after 31 s

	if err = unix.Connect(fd, addr); errors.Is(err, unix.EINPROGRESS) {
		_, err = fmt.Fprintln(socket) // waits for the handshake
	}
	o.took = time.Since(begun)
	if info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
		o.syns = 1 + int(info.Total_retrans)
	}

	name := make([]byte, 1)
	if err == nil {
		_, err = socket.Read(name)
	}
	if o.answer = string(name); err != nil {
		o.answer = errors.Unwrap(err).Error()
	}
	return o
}

// site is a host with the nodes around it.
type site struct {
	*host
	view          names.View
	clients       map[string]*node
	local, remote *node // they run the copies
	outside       *node // a client of published ports; nil without own networks
}

// allSites runs f for both IP families on the host's network, and for copies with a network of their own.
func allSites(t *testing.T, f func(t *testing.T, s *site)) {
	forward := func(h *host, setting string) {
		h.sh("echo 1 >/proc/sys/net/" + setting)
		h.Cleanup(func() { h.sh("echo 0 >/proc/sys/net/" + setting) })
	}
	bothFamilies(t, func(t *testing.T, h *host) {
		s := &site{host: h, view: names.View{Range: h.prefix}, local: h.ownNode().startCopies()}
		var container *node
		if h.self.Is4() {
			forward(h, "ipv4/ip_forward")
			s.remote, container = h.addNeighbour("lan", "10.78.0.1", "10.78.0.2"), h.addNeighbour("docker0", "10.79.0.1", "10.79.0.2")
		} else {
			forward(h, "ipv6/conf/all/forwarding")
			s.remote, container = h.addNeighbour("lan", "fd78::1", "fd78::2"), h.addNeighbour("docker0", "fd79::1", "fd79::2")
			waittest.Until(t, "neighbour discovery can start", func() bool { return h.sh("ip -6 addr show tentative") == "" })
		}
		s.clients = map[string]*node{"the host": s.local, "a container": container}
		f(t, s)
	})
	t.Run("own networks", func(t *testing.T) {
		h := newHost(t, "10.77.0.1", "198.19.0.0/17")
		forward(h, "ipv4/ip_forward")
		const gateway = "10.198.1.1"
		f(t, &site{
			host: h, view: names.View{Range: h.prefix, Network: twoHosts, Self: twoHosts.Hosts["h1"]},
			clients: map[string]*node{"the host": h.ownNode(), "a copy": h.addNeighbour(netns.LinkPrefix+"2", gateway, "10.198.1.2")},
			local:   h.addNeighbour(netns.LinkPrefix+"3", gateway, "10.198.1.3"),
			remote:  h.addNeighbour(netns.MeshLink, gateway, "10.198.2.2"),
			outside: h.addNeighbour("lan", "10.78.0.1", "10.78.0.2"),
		})
	})
}

// addService adds a service to the view. Each letter of copies is a copy that works (w), refuses (r) or is silent (s).
// A capital letter is a copy on the remote node. Each of those counts as a host of its own.
func (s *site) addService(copies string) *names.Service {
	service := s.service(len(s.view.Services) + 1)
	for i, letter := range copies {
		at, host := s.local, "h1"
		if letter < 'a' {
			at, host = s.remote, fmt.Sprint("remote", i)
		}
		port := map[rune]uint16{'w': at.working.Port(), 'r': refusingPort, 's': silentPort}[letter|0x20]
		service.Ports[0].Backends = append(service.Ports[0].Backends, names.Backend{N: i, Host: host, Addr: netip.AddrPortFrom(at.addr, port)})
	}
	s.view.Services = append(s.view.Services, service)
	return &s.view.Services[len(s.view.Services)-1]
}

// write applies the view, with one more app whose copies are the clients.
func (s *site) write() {
	client := s.service(len(s.view.Services) + 1)
	client.Sender = clientGroup
	for _, service := range s.view.Services {
		client.Refers = append(client.Refers, service.Addr)
	}
	view := s.view
	view.Services = append(view.Services[:len(view.Services):len(view.Services)], client)
	if _, err := s.Apply(view, s.self); err != nil {
		s.Fatal(err)
	}
}

func httpPortOf(s *names.Service) netip.AddrPort { return netip.AddrPortFrom(s.Addr, 80) }
