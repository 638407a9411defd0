package trust

import (
	"errors"
	"net"
	"net/netip"
	"sync"
)

// connLimiter enforces the Mux's limits on connections: in total, unauthenticated, and unauthenticated per address.
type connLimiter struct {
	maxPending, maxPerIP, maxConns int

	mu              sync.Mutex // guards the fields below, and the state of every slot
	conns           int
	unauthenticated int
	perIP           map[netip.Addr]int
}

func newConnLimiter(cfg MuxConfig) *connLimiter {
	return &connLimiter{maxPending: cfg.MaxPending, maxPerIP: cfg.MaxPendingPerIP, maxConns: cfg.MaxConns, perIP: map[netip.Addr]int{}}
}

// connSlot represents one open connection in the Mux's counts.
type connSlot struct {
	limiter         *connLimiter
	ip              netip.Addr
	unauthenticated bool
	open            bool
}

// take counts a new connection from ip and returns its slot. If a limit is reached, it returns nil and the reason.
func (l *connLimiter) take(ip netip.Addr) (*connSlot, string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.conns >= l.maxConns:
		return nil, "too many connections"
	case l.unauthenticated >= l.maxPending:
		return nil, "too many unauthenticated connections"
	case l.perIP[ip] >= l.maxPerIP:
		return nil, "too many unauthenticated connections from this address"
	}
	l.conns++
	l.unauthenticated++
	l.perIP[ip]++
	return &connSlot{limiter: l, ip: ip, unauthenticated: true, open: true}, ""
}

// markAuthenticated stops counting the connection as unauthenticated.
func (s *connSlot) markAuthenticated() {
	s.limiter.mu.Lock()
	defer s.limiter.mu.Unlock()
	s.clearUnauthenticatedLocked()
}

// release gives the slot back. It may be called more than once.
func (s *connSlot) release() {
	s.limiter.mu.Lock()
	defer s.limiter.mu.Unlock()
	s.clearUnauthenticatedLocked()
	if s.open {
		s.open = false
		s.limiter.conns--
	}
}

// clearUnauthenticatedLocked stops counting the connection as unauthenticated. The caller holds the lock.
func (s *connSlot) clearUnauthenticatedLocked() {
	if !s.unauthenticated {
		return
	}
	s.unauthenticated = false
	s.limiter.unauthenticated--
	if s.limiter.perIP[s.ip]--; s.limiter.perIP[s.ip] == 0 {
		delete(s.limiter.perIP, s.ip)
	}
}

// limitedConn releases its slot when it is closed. It sits below TLS, so that listeners yield a plain *tls.Conn, which
// net/http requires for HTTP/2.
type limitedConn struct {
	net.Conn
	slot *connSlot
}

// Close implements net.Conn.
func (c *limitedConn) Close() error {
	defer c.slot.release()
	return c.Conn.Close()
}

// CloseWrite half-closes the connection, if the underlying connection supports that.
func (c *limitedConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}

// connLimitAddrOf returns the address under which a client's connections are counted. For IPv6 that is the /64 prefix,
// because one client commonly controls a whole /64.
func connLimitAddrOf(a net.Addr) netip.Addr {
	tcp, ok := a.(*net.TCPAddr)
	if !ok {
		return netip.Addr{}
	}
	ip := tcp.AddrPort().Addr().Unmap().WithZone("")
	if ip.Is6() {
		if p, err := ip.Prefix(64); err == nil {
			return p.Addr()
		}
	}
	return ip
}
