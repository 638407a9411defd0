// Package gossiptest provides an in-memory network for tests of meshes. It is made for virtual time: no call blocks for
// ever, and all randomness comes from a seed.
package gossiptest

import (
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// Network connects the transports that are created from it. As with UDP, a packet is lost if its receiver is full, gone
// or cut off. Streams are in-memory pipes.
type Network struct {
	mu     sync.Mutex
	byAddr map[netip.AddrPort]*Transport
	cut    func(from, to string) bool
	loss   float64
	rng    *rand.Rand
}

// NewNetwork makes an empty network without faults.
func NewNetwork(seed uint64) *Network {
	return &Network{
		byAddr: make(map[netip.AddrPort]*Transport),
		rng:    rand.New(rand.NewPCG(seed, seed)),
	}
}

// Cut drops all traffic from one host to another for which f returns true. Cut(nil) restores all links. f receives the
// names given to Transport. It is called with the network locked, and must not call the network.
func (n *Network) Cut(f func(from, to string) bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cut = f
}

// Isolate cuts the named hosts off from all others. They can still reach each other.
func (n *Network) Isolate(names ...string) {
	in := make(map[string]bool)
	for _, name := range names {
		in[name] = true
	}
	n.Cut(func(from, to string) bool { return in[from] != in[to] })
}

// Loss drops this share of packets; streams lose nothing.
func (n *Network) Loss(share float64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.loss = share
}

// Transport attaches a host at IP:PORT, replacing any earlier one: after its Shutdown, the
// same address may be taken again by a restarted host. It panics on an invalid address.
func (n *Network) Transport(name, addr string) memberlist.NodeAwareTransport {
	t := &Transport{
		net: n, name: name, addr: netip.MustParseAddrPort(addr),
		packets: make(chan *memberlist.Packet, 256),
		streams: make(chan net.Conn, 16),
		down:    make(chan struct{}),
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.byAddr[t.addr] = t
	return t
}

// findReceiver returns the transport that listens at addr. lost means that the sender gets no
// answer at all.
func (n *Network) findReceiver(from *Transport, addr string, packet bool) (to *Transport, lost bool, err error) {
	a, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, false, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	to = n.byAddr[a]
	if to == nil {
		return nil, packet, fmt.Errorf("nobody listens at %s", addr)
	}
	lost = n.cut != nil && n.cut(from.name, to.name) || packet && n.loss > 0 && n.rng.Float64() < n.loss
	return to, lost, nil
}

func (n *Network) isCut(from, to *Transport) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cut != nil && n.cut(from.name, to.name)
}

// Transport is one host's end of a Network. It implements
// memberlist.NodeAwareTransport.
type Transport struct {
	net     *Network
	name    string
	addr    netip.AddrPort
	packets chan *memberlist.Packet
	streams chan net.Conn
	once    sync.Once
	down    chan struct{}
}

var _ memberlist.NodeAwareTransport = (*Transport)(nil)

// FinalAdvertiseAddr implements memberlist.Transport.
func (t *Transport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return net.IP(t.addr.Addr().AsSlice()), int(t.addr.Port()), nil
}

// WriteTo implements memberlist.Transport. It never blocks.
func (t *Transport) WriteTo(b []byte, addr string) (time.Time, error) {
	now := time.Now()
	to, lost, err := t.net.findReceiver(t, addr, true)
	if lost {
		return now, nil
	}
	if err != nil {
		return now, err
	}
	p := &memberlist.Packet{Buf: append([]byte(nil), b...), From: net.UDPAddrFromAddrPort(t.addr), Timestamp: now}
	select {
	case to.packets <- p:
	default:
	}
	return now, nil
}

// WriteToAddress implements memberlist.NodeAwareTransport.
func (t *Transport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	return t.WriteTo(b, a.Addr)
}

// PacketCh implements memberlist.Transport.
func (t *Transport) PacketCh() <-chan *memberlist.Packet { return t.packets }

// StreamCh implements memberlist.Transport.
func (t *Transport) StreamCh() <-chan net.Conn { return t.streams }

// DialTimeout implements memberlist.Transport. A dial to a host that is cut off fails after the whole timeout. It fails
// at once if no transport listens at addr, or if too many connections are waiting.
func (t *Transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	to, lost, err := t.net.findReceiver(t, addr, false)
	if lost {
		err = os.ErrDeadlineExceeded
		select {
		case <-time.After(timeout):
		case <-t.down:
		}
	}
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}

	ours, theirs := net.Pipe()
	// A pipe has no buffer, and memberlist writes its label before it sets a deadline.
	_ = ours.SetWriteDeadline(time.Now().Add(timeout))
	c := &conn{Conn: theirs, from: to, to: t}
	select {
	case to.streams <- c:
		select {
		case <-to.down: // Shutdown may already have refused the waiting streams
			to.closeWaitingStreams()
		default:
		}
		return &conn{Conn: ours, from: t, to: to}, nil
	default:
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: fmt.Errorf("too many connections wait at %s", addr)}
	}
}

// DialAddressTimeout implements memberlist.NodeAwareTransport.
func (t *Transport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return t.DialTimeout(a.Addr, timeout)
}

// Shutdown detaches the host: from here on nobody listens at its address.
func (t *Transport) Shutdown() error {
	t.once.Do(func() {
		close(t.down)
		t.net.mu.Lock()
		defer t.net.mu.Unlock()
		if t.net.byAddr[t.addr] == t {
			delete(t.net.byAddr, t.addr)
		}
		t.closeWaitingStreams()
	})
	return nil
}

// closeWaitingStreams closes the streams that are waiting to be accepted, so that no writer blocks on them.
func (t *Transport) closeWaitingStreams() {
	for {
		select {
		case c := <-t.streams:
			_ = c.Close()
		default:
			return
		}
	}
}

// conn is one end of a stream. Data written while the link is cut vanishes, and the reader
// runs into its deadline.
type conn struct {
	net.Conn
	from, to *Transport
}

func (c *conn) Write(b []byte) (int, error) {
	if c.from.net.isCut(c.from, c.to) {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func (c *conn) LocalAddr() net.Addr  { return net.TCPAddrFromAddrPort(c.from.addr) }
func (c *conn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.to.addr) }
