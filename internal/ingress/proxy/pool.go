package proxy

import (
	"context"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// backendIdleTimeout is how long an idle connection to a copy is kept. Common servers close theirs after 2 s or more.
const backendIdleTimeout = 1500 * time.Millisecond

// pool holds the ready copies behind one port of an app.
type pool struct {
	// Each of these lists begins with the one before it.
	backends   []backend // the copies in service
	withSpares []backend // also the standby copies that help while one in service is busy
	all        []backend // also the standby copies that serve only their sticky clients

	turn          atomic.Uint32
	noCopyCounter *requestCounter // counts the requests that reached no copy
	cookie        string          // name of the cookie for sticky routes
	selected      bool
	down          bool
	asleep        bool
	wakeDeadline  time.Time // until when requests wait for an app that is scaling up from zero
}

// updateWakeDeadline handles scale from zero. If the app starts scaling up while requests are waiting, they may wait up to
// wakeTimeout for its first copy. The change is detected by comparing with the app's pool in the previous routing table,
// which may be nil.
func (p *pool) updateWakeDeadline(scaledToZero bool, previous *pool) {
	switch p.asleep = scaledToZero; {
	case scaledToZero || previous == nil || len(p.backends) > 0:
	case previous.asleep && p.noCopyCounter.open.Load() > 0:
		p.wakeDeadline = time.Now().Add(wakeTimeout)
	default:
		p.wakeDeadline = previous.wakeDeadline
	}
}

type backend struct {
	*endpoint
	counter *requestCounter
	copy    int
	host    string // empty in the table of an earlier release
	standby bool   // the mesh diverts new traffic from the copy
	reads   bool   // see Backend.Reads
}

// newPool builds the pool of a route. Copies that were in the previous routing table keep their connections and health
// state. The caller holds s.mu.
func (s *Server) newPool(r Route, t Table, oldEndpoints map[netip.AddrPort]*endpoint) *pool {
	p := &pool{noCopyCounter: s.counters.counterFor(r.App, ""), selected: r.Selected, down: r.Down, cookie: "ganglion-" + cookieID(r.Target())}
	p.turn.Store(rand.Uint32()) // start at random, or frequent table updates would favour the first copy

	add := func(list []Backend, standby bool) []backend {
		for _, b := range list {
			if s.endpoints[b.Addr] == nil {
				s.endpoints[b.Addr] = oldEndpoints[b.Addr]
			}
			if s.endpoints[b.Addr] == nil {
				s.endpoints[b.Addr] = s.newEndpoint(b.Addr)
			}
			s.endpoints[b.Addr].sockets.givenUp.Store(r.Down)
			p.all = append(p.all, backend{s.endpoints[b.Addr], s.counters.counterFor(r.App, b.Version), b.Copy, b.Host, standby, b.Reads})
		}
		return p.all
	}
	p.backends = add(t.Backends[r.Target()], false)
	p.withSpares = add(t.Spares[r.Target()], true)
	p.all = add(t.Doubted[r.Target()], true)
	p.all = add(t.Lost[r.Target()], true)
	for _, b := range t.Lost[r.Target()] {
		s.endpoints[b.Addr].sockets.givenUp.Store(true)
	}
	return p
}

func (p *pool) has(e *endpoint) bool {
	return p != nil && slices.ContainsFunc(p.backends, func(b backend) bool { return b.endpoint == e })
}

// endpoint holds the connections to one copy's address, and that copy's health. It lives as long as the routing table lists
// the address.
type endpoint struct {
	server     *Server
	addr       string
	id         string // identifies the copy in a sticky cookie
	idle       idleConns
	sockets    deadHostMonitor
	listed     context.Context // cancelled when the endpoint leaves the routing table or the server shuts down
	unlist     context.CancelFunc
	grpc       *http.Transport
	avoidUntil atomic.Pointer[time.Time] // nil unless the last dial failed
	waiting    atomic.Int32              // requests that await the beginning of their answer
	speaksGRPC atomic.Bool
	health     copyHealth

	protocolErrors atomic.Int64 // the gRPC calls that the copy has reset with PROTOCOL_ERROR
}

func (s *Server) newEndpoint(addr netip.AddrPort) *endpoint {
	e := &endpoint{server: s, addr: addr.String(), id: cookieID(addr.String())}
	e.listed, e.unlist = context.WithCancel(context.Background())
	e.grpc = e.newGRPCTransport()
	return e
}

// takeIdleConn returns a kept connection, or nil. Only a repeatable request gets one: a copy may close it at any moment, and
// then it is unknown whether the request has run.
func (e *endpoint) takeIdleConn(repeatable bool) *backendConn {
	c := e.idle.take()
	for ; c != nil && !c.isReusable(); c = e.idle.take() {
		c.conn.Close()
	}
	if c != nil && !repeatable { // close the idle connection too, because it may occupy one of the app's workers
		c.reset()
		return nil
	}
	return c
}

// sendHTTP1 sends r once over HTTP/1.
func (e *endpoint) sendHTTP1(r *http.Request, c *backendConn, a *attempt) (*http.Response, error) {
	e.waiting.Add(1)
	defer e.waiting.Add(-1)

	s, watched := c.conn.(*monitoredConn)
	if watched {
		s.pending.Store(a)
		defer s.pending.CompareAndSwap(a, nil)
	}
	resp, err := c.roundTrip(r, a, &e.idle)
	if err != nil && watched && s.cut.Load() {
		e.avoid()
		return nil, errSilent
	}
	return resp, err
}

// retire cancels the endpoint's dials and closes its idle connections. Connections in use are closed after their request.
func (e *endpoint) retire() {
	e.unlist()
	e.sockets.givenUp.Store(true)
	e.idle.closeAll(true)
	e.grpc.CloseIdleConnections()
}

// idleConns is the pool of idle connections to one copy.
type idleConns struct {
	mu       sync.Mutex
	idle     []*backendConn // idle connections, oldest first
	expiring bool           // a timer will call expire
	retired  bool
}

// take removes and returns the most recently used connection, or nil.
func (c *idleConns) take() *backendConn {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := len(c.idle)
	if n == 0 {
		return nil
	}
	l := c.idle[n-1]
	c.idle = slices.Delete(c.idle, n-1, n)
	return l
}

func (c *idleConns) put(l *backendConn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.retired {
		l.conn.Close()
		return
	}
	l.idleSince = time.Now()
	c.idle = append(c.idle, l)
	if !c.expiring {
		c.expiring = true
		time.AfterFunc(backendIdleTimeout, c.expire)
	}
}

func (c *idleConns) expire() {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := 0
	for ; n < len(c.idle) && time.Since(c.idle[n].idleSince) >= backendIdleTimeout; n++ {
		c.idle[n].conn.Close()
	}
	c.idle = slices.Delete(c.idle, 0, n)
	if c.expiring = len(c.idle) > 0; c.expiring {
		time.AfterFunc(backendIdleTimeout-time.Since(c.idle[0].idleSince), c.expire)
	}
}

func (c *idleConns) closeAll(retire bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, l := range c.idle {
		l.conn.Close()
	}
	c.idle, c.retired = nil, c.retired || retire
}
