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
	// ttlShortName is the TTL, in seconds, of short names such as "db". It is long, so that clients with a DNS cache can
	// still resolve them while the agent is down.
	ttlShortName = 600

	// Limits on pending queries, per copy and in total. The same limits apply to TCP connections.
	maxPerCopy = 128
	maxTotal   = 1024
)

// WorkloadDNSConfig configures a WorkloadDNSServer. Every field is required.
type WorkloadDNSConfig struct {
	Addr  netip.AddrPort // address to listen on; the host need not have it yet
	Block netip.Prefix   // holds the addresses of this host's copies
	// AppAt identifies the sender of a query by its IP address. It returns the sender's app, and whether the sender is a
	// one-off command instead of a regular copy. It may block until ctx ends.
	AppAt func(ctx context.Context, addr netip.Addr) (app string, client, ok bool)
	// DialFrom opens a connection from inside a copy's network namespace. The copy is identified by its IP address.
	DialFrom func(ctx context.Context, from netip.Addr, network, to string) (net.Conn, error)
	Upstream *Upstream
}

// WorkloadDNSServer is the DNS server for this host's copies with a network of their own. It answers short names such as "db" and
// names in the mesh's zone, and forwards other queries to the host's resolver. It is safe for concurrent use.
type WorkloadDNSServer struct {
	cfg     WorkloadDNSConfig
	names   atomic.Pointer[copyNames]
	udp     net.PacketConn
	queries copyQuota
	stop    context.CancelFunc
	sockets dnsServers
}

type copyNames struct {
	Zone
	nameIndex AppNameIndex
}

// ListenForCopies starts a server. The caller must call Close.
func ListenForCopies(ctx context.Context, cfg WorkloadDNSConfig, zone Zone, index AppNameIndex) (*WorkloadDNSServer, error) {
	freeBind := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) (err error) {
		failed := c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_FREEBIND, 1) })
		return errors.Join(failed, err)
	}}
	tcp, err := freeBind.Listen(ctx, "tcp4", cfg.Addr.String())
	if err != nil {
		return nil, fmt.Errorf("serve DNS: %w", err)
	}
	udp, err := freeBind.ListenPacket(ctx, "udp4", cfg.Addr.String())
	if err != nil {
		return nil, errors.Join(fmt.Errorf("serve DNS: %w", err), tcp.Close())
	}

	s := &WorkloadDNSServer{cfg: cfg, udp: udp}
	s.SetRecords(zone, index)
	ctx, s.stop = context.WithCancel(context.WithoutCancel(ctx))
	s.sockets.serve(udp, &copyListener{Listener: tcp, block: cfg.Block}, dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		s.serve(ctx, w, query)
	}))
	return s, nil
}

// SetRecords replaces the DNS names that the server resolves.
func (s *WorkloadDNSServer) SetRecords(zone Zone, index AppNameIndex) {
	s.names.Store(&copyNames{zone, index})
}

// SendHeartbeat sends a datagram from the server's UDP socket to itself. An nftables rule takes it as a heartbeat; see
// kernel.DNSAlive.
func (s *WorkloadDNSServer) SendHeartbeat(payload []byte) {
	_, _ = s.udp.WriteTo(payload, s.udp.LocalAddr()) // an error is expected, because the nftables rule drops the datagram
}

// Close stops the server and waits for it.
func (s *WorkloadDNSServer) Close() {
	s.stop()
	s.sockets.Close()
}

func (s *WorkloadDNSServer) serve(ctx context.Context, w dns.ResponseWriter, query *dns.Msg) {
	from := sourceOf(w.RemoteAddr())
	if !s.cfg.Block.Contains(from) || !s.queries.tryAcquire(from) {
		reply(w, query, new(dns.Msg).SetRcode(query, dns.RcodeRefused))
		return
	}
	defer s.queries.release(from)
	app, oneOff, ok := s.cfg.AppAt(ctx, from)
	if !ok {
		reply(w, query, new(dns.Msg).SetRcode(query, dns.RcodeRefused))
		return
	}

	known := s.names.Load()
	m := known.answerQueryFromCopy(app, oneOff, from, query)
	if m.Rcode == dns.RcodeRefused { // the name is outside the mesh's zones, so forward the query
		if m = s.forwardQuery(ctx, known.nameIndex.apps[app], from, w.RemoteAddr().Network(), query); m == nil {
			m = new(dns.Msg).SetRcode(query, dns.RcodeServerFailure)
		}
	}
	m.RecursionAvailable = true
	reply(w, query, m)
}

// forwardQuery sends a query to the name servers that the asking app has declared, or else to the host's. It returns nil if
// none has answered.
func (s *WorkloadDNSServer) forwardQuery(ctx context.Context, asker appEntry, from netip.Addr, network string, query *dns.Msg) *dns.Msg {
	if servers := asker.declaredServers(); len(servers) > 0 {
		return queryServers(ctx, servers, query, func(ctx context.Context, to string) (net.Conn, error) { return s.cfg.DialFrom(ctx, from, network, to) })
	}
	if intent.Internal(asker.Networks) { // answer NXDOMAIN: after SERVFAIL, musl would not retry without its search domain
		return new(dns.Msg).SetRcode(query, dns.RcodeNameError)
	}
	servers, _ := s.cfg.Upstream.serversAndFallback()
	return queryServers(ctx, servers, query, func(ctx context.Context, to string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, to)
	})
}

// answerQueryFromCopy is like Zone.Answer, but also resolves the short names in an app's networks, and the reverse names of copies.
func (n *copyNames) answerQueryFromCopy(app string, oneOff bool, from netip.Addr, query *dns.Msg) *dns.Msg {
	return n.answer(query, func(name string) (apex string, records []dns.RR, exists bool) {
		if b, ok := n.nameIndex.resolveShortName(app, strings.TrimSuffix(name, ".")); ok {
			return name, []dns.RR{addressRecord(cmp.Or(n.nameIndex.shortNameAddr(app, oneOff, b), from), ttlShortName)}, true
		}
		if addr, ok := n.nameIndex.findPeer(app, strings.TrimSuffix(name, ".")); ok {
			return name, []dns.RR{addressRecord(addr, ttlShortName)}, true
		}
		if addr := parseReverseName(name); n.isCopyAddr(addr) { // databases do reverse lookups of clients, and only this server knows copy addresses
			records = n.ptrRecordsForCopy(addr)
			return name[strings.Index(name, ".")+1:], records, records != nil
		}
		return n.lookup(name)
	})
}

// parseReverseName returns the IPv4 address of an in-addr.arpa name, or the zero Addr for any other name.
func parseReverseName(name string) netip.Addr {
	text, ok := strings.CutSuffix(name, ".in-addr.arpa.")
	addr, err := netip.ParseAddr(text)
	if !ok || err != nil || !addr.Is4() {
		return netip.Addr{}
	}
	b := addr.As4()
	slices.Reverse(b[:])
	return netip.AddrFrom4(b)
}

func (z Zone) ptrRecordsForCopy(addr netip.Addr) []dns.RR {
	for _, s := range z.View.Services {
		for _, p := range s.Ports {
			for _, b := range p.Backends {
				if b.Addr.Addr() == addr {
					return []dns.RR{&dns.PTR{Hdr: recordHeader(dns.TypePTR, ttlVolatile), Ptr: z.targetName(s.App, b)}}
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

// copyQuota limits the queries or connections that each copy has open, so that one copy cannot lock the others out of the
// DNS server.
type copyQuota struct {
	mu    sync.Mutex
	held  map[netip.Addr]int
	total int
}

func (q *copyQuota) tryAcquire(copyAddr netip.Addr) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.held[copyAddr] >= maxPerCopy || q.total >= maxTotal && q.held[copyAddr] > 0 {
		return false
	}
	if q.held == nil {
		q.held = map[netip.Addr]int{}
	}
	q.held[copyAddr]++
	q.total++
	return true
}

func (q *copyQuota) release(copyAddr netip.Addr) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.held[copyAddr]--
	q.total--
}

// copyListener accepts only TCP connections from this host's copies, within their quota.
type copyListener struct {
	net.Listener
	block netip.Prefix
	conns copyQuota
}

func (l *copyListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if from := sourceOf(conn.RemoteAddr()); l.block.Contains(from) && l.conns.tryAcquire(from) {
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
