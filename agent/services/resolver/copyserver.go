package resolver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/intent"
)

const (
	// ttlBare is long, so that nginx keeps a bare name while no agent runs.
	ttlBare = 600

	// Bounds of the queries that wait, and likewise of the TCP connections.
	maxPerCopy = 128
	maxInAll   = 1024
)

// CopyConfig configures a CopyServer. Every field is required.
type CopyConfig struct {
	Addr  netip.AddrPort // the host need not have it yet
	Block netip.Prefix   // holds the addresses of this host's copies
	// AppAt returns the app of the copy that has an address, and whether that is a one-off command. It
	// may wait until ctx ends.
	AppAt func(ctx context.Context, addr netip.Addr) (app string, client, ok bool)
	// DialFrom connects to an address from within the network of the copy that has the address from.
	DialFrom func(ctx context.Context, from netip.Addr, network, to string) (net.Conn, error)
	Upstream *Upstream
}

// CopyServer is the DNS server of this host's copies with a network of their own. It answers bare
// names and the mesh's zone, and passes other queries to the host's resolver. It is safe for
// concurrent use.
type CopyServer struct {
	cfg     CopyConfig
	names   atomic.Pointer[copyNames]
	udp     net.PacketConn
	queries quota
	stop    context.CancelFunc
	sockets sockets
}

type copyNames struct {
	Zone
	sets Sets
}

// ListenForCopies starts a server. The caller must call Close.
func ListenForCopies(ctx context.Context, cfg CopyConfig, zone Zone, sets Sets) (*CopyServer, error) {
	free := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) (err error) {
		failed := c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_FREEBIND, 1) })
		return errors.Join(failed, err)
	}}
	tcp, err := free.Listen(ctx, "tcp4", cfg.Addr.String())
	if err != nil {
		return nil, fmt.Errorf("serve DNS: %w", err)
	}
	udp, err := free.ListenPacket(ctx, "udp4", cfg.Addr.String())
	if err != nil {
		return nil, errors.Join(fmt.Errorf("serve DNS: %w", err), tcp.Close())
	}
	s := &CopyServer{cfg: cfg, udp: udp}
	s.Set(zone, sets)
	ctx, s.stop = context.WithCancel(context.WithoutCancel(ctx))
	s.sockets.serve(udp, &copyListener{Listener: tcp, block: cfg.Block}, dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		s.serve(ctx, w, query)
	}))
	return s, nil
}

// Set replaces the names.
func (s *CopyServer) Set(zone Zone, sets Sets) { s.names.Store(&copyNames{zone, sets}) }

// Signal sends a datagram from the server's UDP socket to itself, for a rule of the kernel to see.
func (s *CopyServer) Signal(payload []byte) {
	_, _ = s.udp.WriteTo(payload, s.udp.LocalAddr()) // fails when the rule drops it
}

// Close stops the server and waits for it.
func (s *CopyServer) Close() {
	s.stop()
	s.sockets.Close()
}

func (s *CopyServer) serve(ctx context.Context, w dns.ResponseWriter, query *dns.Msg) {
	from := sourceOf(w.RemoteAddr())
	if !s.cfg.Block.Contains(from) || !s.queries.take(from) {
		reply(w, query, new(dns.Msg).SetRcode(query, dns.RcodeRefused))
		return
	}
	defer s.queries.release(from)
	app, client, ok := s.cfg.AppAt(ctx, from)
	if !ok {
		reply(w, query, new(dns.Msg).SetRcode(query, dns.RcodeRefused))
		return
	}
	known := s.names.Load()
	m := known.answerCopy(app, client, from, query)
	if m.Rcode == dns.RcodeRefused { // a name of another zone
		if m = s.passOn(ctx, known.sets.apps[app], from, w.RemoteAddr().Network(), query); m == nil {
			m = new(dns.Msg).SetRcode(query, dns.RcodeServerFailure)
		}
	}
	m.RecursionAvailable = true
	reply(w, query, m)
}

// passOn asks the name servers of a copy. The result is nil if none has answered.
func (s *CopyServer) passOn(ctx context.Context, asker member, from netip.Addr, network string, query *dns.Msg) *dns.Msg {
	if servers := asker.servers(); len(servers) > 0 {
		return ask(ctx, servers, query, func(ctx context.Context, to string) (net.Conn, error) { return s.cfg.DialFrom(ctx, from, network, to) })
	}
	if intent.Internal(asker.Networks) { // after a failure, musl would not try the name without its search domain
		return new(dns.Msg).SetRcode(query, dns.RcodeNameError)
	}
	servers, _ := s.cfg.Upstream.current()
	return ask(ctx, servers, query, func(ctx context.Context, to string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, to)
	})
}

// answerCopy is Zone.Answer with the bare names of an app's networks, and the reverse names of copies.
func (n *copyNames) answerCopy(app string, client bool, from netip.Addr, query *dns.Msg) *dns.Msg {
	return n.answer(query, func(name string) (apex string, records []dns.RR, exists bool) {
		if b, ok := n.sets.find(app, strings.TrimSuffix(name, ".")); ok {
			return name, []dns.RR{address(cmp.Or(n.sets.addrOf(app, client, b), from), ttlBare)}, true
		}
		if addr, ok := n.sets.findPeer(app, strings.TrimSuffix(name, ".")); ok {
			return name, []dns.RR{address(addr, ttlBare)}, true
		}
		if addr := reversed(name); n.ofCopy(addr) { // databases look up their clients, and no other server knows these
			records = n.reverseOfCopy(addr)
			return name[strings.Index(name, ".")+1:], records, records != nil
		}
		return n.lookup(name)
	})
}

// reversed returns the IPv4 address of a reverse name. It is not valid for another name.
func reversed(name string) netip.Addr {
	text, ok := strings.CutSuffix(name, ".in-addr.arpa.")
	addr, err := netip.ParseAddr(text)
	if !ok || err != nil || !addr.Is4() {
		return netip.Addr{}
	}
	b := addr.As4()
	slices.Reverse(b[:])
	return netip.AddrFrom4(b)
}

func (z Zone) reverseOfCopy(addr netip.Addr) []dns.RR {
	for _, s := range z.View.Services {
		for _, p := range s.Ports {
			for _, b := range p.Backends {
				if b.Addr.Addr() == addr {
					return []dns.RR{&dns.PTR{Hdr: header(dns.TypePTR, ttlMoving), Ptr: z.target(s.App, b)}}
				}
			}
		}
	}
	return nil
}

func sourceOf(addr net.Addr) netip.Addr {
	if a, ok := addr.(interface{ AddrPort() netip.AddrPort }); ok {
		return a.AddrPort().Addr().Unmap()
	}
	return netip.Addr{}
}

// quota counts what each copy holds, so that one cannot keep the others from the server.
type quota struct {
	mu   sync.Mutex
	held map[netip.Addr]int
	all  int
}

func (q *quota) take(by netip.Addr) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.held[by] >= maxPerCopy || q.all >= maxInAll && q.held[by] > 0 {
		return false
	}
	if q.held == nil {
		q.held = map[netip.Addr]int{}
	}
	q.held[by]++
	q.all++
	return true
}

func (q *quota) release(by netip.Addr) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.held[by]--
	q.all--
}

// copyListener accepts only connections from the block, within the quota.
type copyListener struct {
	net.Listener
	block netip.Prefix
	conns quota
}

func (l *copyListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if from := sourceOf(conn.RemoteAddr()); l.block.Contains(from) && l.conns.take(from) {
			return &countedConn{conn, sync.OnceFunc(func() { l.conns.release(from) })}, nil
		}
		conn.Close()
	}
}

type countedConn struct {
	net.Conn
	release func()
}

func (c *countedConn) Close() error {
	c.release()
	return c.Conn.Close()
}
