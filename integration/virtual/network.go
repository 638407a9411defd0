package virtual

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/gossiptest"
)

// dialPatience is the dial timeout, the same as in agents.
const dialPatience = 5 * time.Second

// power determines how a host responds to traffic.
type power int

const (
	powerOn  power = iota
	agentOff       // the host refuses connections
	powerOff       // the host drops packets
)

// Network carries everything between the hosts of a mesh: gossip, and the
// connections of the mesh ports and of local clients. It can be cut between any
// two hosts and for any host as a whole. Its methods may be called from any
// goroutine.
type Network struct {
	gossip  *gossiptest.Network
	latency time.Duration

	mu        sync.Mutex
	rng       *rand.Rand
	cut       func(from, to string) bool
	power     map[string]power
	closed    map[string]bool      // hosts that take no new connections from others
	smallMTU  map[string]bool      // hosts whose links lose large packets
	listeners map[string]*listener // by address
	links     map[*link]bool
	stopped   int // messages, and attempts to connect, that a fault held up
}

// newNetwork makes a network without faults. Each message takes between half
// and one and a half of latency.
func newNetwork(seed uint64, latency time.Duration) *Network {
	n := &Network{
		gossip: gossiptest.NewNetwork(seed), latency: latency,
		rng:   rand.New(rand.NewPCG(seed, 7)),
		power: map[string]power{}, closed: map[string]bool{}, smallMTU: map[string]bool{},
		listeners: map[string]*listener{}, links: map[*link]bool{},
	}
	n.gossip.Cut(n.holdUp)
	return n
}

// Cut blocks traffic from one host to another while f returns true; nil restores all links.
// Data in flight waits, and is lost only if its connection is closed. f must not call the
// network.
func (n *Network) Cut(f func(from, to string) bool) {
	n.mu.Lock()
	n.cut = f
	n.mu.Unlock()
	n.lookAgain()
}

// setClosed sets whether a host drops the new connections of others.
func (n *Network) setClosed(host string, closed bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if delete(n.closed, host); closed {
		n.closed[host] = true
	}
}

// setSmallMTU sets whether the links of a host lose large packets.
func (n *Network) setSmallMTU(host string, small bool) {
	n.mu.Lock()
	n.smallMTU[host] = small
	n.mu.Unlock()
	n.lookAgain()
}

// largestWrite returns the size of the largest write that gets from one host to another now.
func (n *Network) largestWrite(from, to string) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	if from != to && (n.smallMTU[from] || n.smallMTU[to]) {
		return 1300
	}
	return math.MaxInt
}

// Stopped returns how many messages and connection attempts faults have blocked. It shows
// whether a fault had an effect.
func (n *Network) Stopped() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.stopped
}

// blocked reports whether nothing gets from one host to another now.
func (n *Network) blocked(from, to string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.power[from] != powerOn || n.power[to] != powerOn || from != to && n.cut != nil && n.cut(from, to)
}

// holdUp is like blocked, and also counts the blocked message.
func (n *Network) holdUp(from, to string) bool {
	b := n.blocked(from, to)
	if b {
		n.mu.Lock()
		n.stopped++
		n.mu.Unlock()
	}
	return b
}

// arrival is when a message that is sent now arrives.
func (n *Network) arrival(from, to string) time.Time {
	now := time.Now()
	if from == to || n.latency == 0 {
		return now
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return now.Add(n.latency/2 + time.Duration(n.rng.Int64N(int64(n.latency))))
}

// setPower changes how a host responds. When the agent or the host goes down, its ends of all
// connections are reset. The other ends are reset at once if the host is on, and otherwise
// when it is back.
func (n *Network) setPower(host string, p power) {
	n.mu.Lock()
	n.power[host] = p
	var lost []*link
	for l := range n.links {
		if l.ends[0].host == host || l.ends[1].host == host {
			lost = append(lost, l)
		}
	}
	n.mu.Unlock()
	for _, l := range lost {
		for _, c := range l.ends {
			if c.host == host || p != powerOff {
				c.breakOff()
			}
		}
		if p != powerOff {
			n.forget(l)
		}
	}
	n.lookAgain()
}

func (n *Network) isOff(host string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.power[host] == powerOff
}

func (n *Network) forget(l *link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.links, l)
}

// lookAgain wakes all readers after a change.
func (n *Network) lookAgain() {
	n.mu.Lock()
	all := make([]*link, 0, len(n.links))
	for l := range n.links {
		all = append(all, l)
	}
	n.mu.Unlock()
	for _, l := range all {
		l.ends[0].look()
		l.ends[1].look()
	}
}

// port is the network interface of one host. It implements agent.Network.
type port struct {
	net  *Network
	host string
	ip   string
}

// Listen implements agent.Network.
func (p *port) Listen(addr string) (net.Listener, error) {
	tcp, err := net.ResolveTCPAddr("tcp", addr)
	if err != nil {
		return nil, err
	}
	return p.net.listen(p.host, addr, tcp)
}

// listen opens an address; every host has its own, so a name will do too.
func (n *Network) listen(host, key string, addr net.Addr) (*listener, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.listeners[key] != nil {
		return nil, &net.OpError{Op: "listen", Net: addr.Network(), Addr: addr, Err: syscall.EADDRINUSE}
	}
	l := &listener{net: n, host: host, key: key, addr: addr, conns: make(chan *conn, 128), closed: make(chan struct{})}
	n.listeners[key] = l
	return l, nil
}

// Dial implements agent.Network.
func (p *port) Dial(ctx context.Context, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialPatience)
	defer cancel()
	to, err := netip.ParseAddrPort(addr) // a name must reach no real resolver
	tcp := net.TCPAddrFromAddrPort(to)
	if err != nil {
		err = &net.DNSError{Err: "no such host", Name: addr, IsNotFound: true}
	} else {
		var c *conn
		from := &net.TCPAddr{IP: net.ParseIP(p.ip), Port: 40000}
		if c, err = p.net.connect(ctx, p.host, addr, from); err == nil {
			return c, nil
		}
	}
	return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: tcp, Err: err}
}

// connect connects to the listener at key. While there is no response, it retries every second
// until ctx ends.
func (n *Network) connect(ctx context.Context, from, key string, fromAddr net.Addr) (*conn, error) {
	for {
		l, refused := n.find(from, key)
		if refused != nil {
			return nil, refused
		}
		if l != nil {
			return l.offer(from, fromAddr)
		}
		select {
		case <-ctx.Done():
			return nil, os.ErrDeadlineExceeded
		case <-time.After(time.Second):
		}
	}
}

// find returns the listener at key. It returns nil, nil if the host does not respond.
func (n *Network) find(from, key string) (*listener, error) {
	n.mu.Lock()
	l := n.listeners[key]
	gone := l == nil || n.power[l.host] == agentOff || n.power[from] == agentOff
	ip, _, _ := net.SplitHostPort(key)
	to := hostOf(ip)
	closed := ip != "" && to != from && (n.closed[to] || l == nil && n.cut != nil && n.cut(from, to))
	n.mu.Unlock()
	switch {
	case closed, l == nil && n.silent(key):
		return nil, nil
	case gone:
		return nil, syscall.ECONNREFUSED
	case n.holdUp(from, l.host):
		return nil, nil
	}
	return l, nil
}

// silent reports whether the host of an address is switched off.
func (n *Network) silent(key string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	ip, _, err := net.SplitHostPort(key)
	return err == nil && n.power[hostOf(ip)] == powerOff
}

const hostsPerNet = 250

// hostOf is the name of the host with an address, and addrOf the other way.
func hostOf(ip string) string {
	var high, low int
	fmt.Sscanf(ip, "10.%d.%d.%d", &high, new(int), &low) //nolint:errcheck // then it is nobody's
	return hostName(high*hostsPerNet + low)
}

func addrOf(i int) string {
	return fmt.Sprintf("10.%d.0.%d", i/hostsPerNet, i%hostsPerNet)
}

func hostName(i int) string { return fmt.Sprintf("h%d", i) }

// listener is an open address of a host.
type listener struct {
	net    *Network
	host   string
	key    string
	addr   net.Addr
	conns  chan *conn
	once   sync.Once
	closed chan struct{}
}

func (l *listener) offer(from string, fromAddr net.Addr) (*conn, error) {
	k := newLink(l.net, from, l.host, fromAddr, l.addr)
	select {
	case <-l.closed:
		return nil, syscall.ECONNREFUSED
	default:
	}
	l.net.mu.Lock()
	defer l.net.mu.Unlock()
	select {
	case l.conns <- k.ends[1]:
		l.net.links[k] = true
		return k.ends[0], nil
	default:
		return nil, syscall.ECONNREFUSED // its backlog is full
	}
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, &net.OpError{Op: "accept", Net: l.addr.Network(), Addr: l.addr, Err: net.ErrClosed}
	}
}

// Close implements net.Listener.
func (l *listener) Close() error {
	l.once.Do(func() {
		close(l.closed)
		l.net.mu.Lock()
		if l.net.listeners[l.key] == l {
			delete(l.net.listeners, l.key)
		}
		l.net.mu.Unlock()
		for {
			select {
			case c := <-l.conns: // nobody will accept it
				c.Close()
			default:
				return
			}
		}
	})
	return nil
}

// Addr implements net.Listener.
func (l *listener) Addr() net.Addr { return l.addr }
