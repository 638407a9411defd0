package proxy

import (
	"cmp"
	"context"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	dialTimeout = 2 * time.Second // allows for one lost SYN
	// avoidTime is how long a copy gets no requests after a failed dial, if others can take them. It exceeds dialTimeout, so
	// that only one request at a time waits for a dead host.
	avoidTime = 3 * time.Second
	// backendIdleTimeout is how long an idle connection to a copy is kept. Common servers close theirs after 2 s or more.
	backendIdleTimeout = 1500 * time.Millisecond
)

// pool holds the ready copies behind one port of an app.
type pool struct {
	backends      []backend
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
}

// newPool builds the pool for a route's backends. Backends that were in the previous routing table keep their connections
// and health state. The caller holds s.mu.
func (s *Server) newPool(r Route, backends []Backend, oldEndpoints map[netip.AddrPort]*endpoint) *pool {
	p := &pool{noCopyCounter: s.counters.counterFor(r.App, ""), selected: r.Selected, down: r.Down, cookie: "ganglion-" + cookieID(r.Target())}
	p.turn.Store(rand.Uint32()) // start at random, or frequent table updates would favour the first copy
	for _, b := range backends {
		if s.endpoints[b.Addr] == nil {
			s.endpoints[b.Addr] = oldEndpoints[b.Addr]
		}
		if s.endpoints[b.Addr] == nil {
			s.endpoints[b.Addr] = s.newEndpoint(b.Addr)
		}
		s.endpoints[b.Addr].sockets.givenUp.Store(r.Down)
		p.backends = append(p.backends, backend{s.endpoints[b.Addr], s.counters.counterFor(r.App, b.Version), b.Copy})
	}
	return p
}

func (p *pool) has(e *endpoint) bool {
	return p != nil && slices.ContainsFunc(p.backends, func(b backend) bool { return b.endpoint == e })
}

// pick returns the next untried copy in round-robin order, or nil. Copies that are avoided after a failed dial, or are
// ejected, are chosen last. repeatable says whether the request may be sent twice.
func (p *pool) pick(tried []*endpoint, repeatable bool) *backend {
	if p == nil {
		return nil
	}

	var avoided, outlier *backend
	turn, n := p.turn.Add(1), uint32(len(p.backends))
	for i := range n {
		b := &p.backends[(turn%n+i)%n]
		if slices.Contains(tried, b.endpoint) {
			continue
		}
		switch {
		case !b.health.allowRequest(repeatable):
			b.counter.countFailureForEjectedBackend(b)
			outlier = cmp.Or(outlier, b)
		case b.allowRequest():
			p.turn.Add(i) // advance past skipped copies, or the copy after them would get their share too
			return b
		default:
			avoided = cmp.Or(avoided, b)
		}
	}
	return cmp.Or(outlier, avoided) // prefer an ejected copy to one whose dial failed: it at least accepts connections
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
	speaksGRPC atomic.Bool
	health     copyHealth
}

// dialError means that no byte of the request was sent.
type dialError struct{ error }

func (e dialError) Unwrap() error { return e.error }

func (s *Server) newEndpoint(addr netip.AddrPort) *endpoint {
	e := &endpoint{server: s, addr: addr.String(), id: cookieID(addr.String())}
	e.listed, e.unlist = context.WithCancel(context.Background())
	e.grpc = &http.Transport{
		DialContext:        func(context.Context, string, string) (net.Conn, error) { return e.dial() },
		DisableCompression: true, IdleConnTimeout: idleTimeout, MaxResponseHeaderBytes: maxAnswerHeaderBytes,
		Protocols: new(http.Protocols),
	}
	e.grpc.Protocols.SetUnencryptedHTTP2(true)
	return e
}

// dial connects to the copy. It continues even if the client leaves; otherwise clients with short timeouts would keep a dead
// host from being detected.
func (e *endpoint) dial() (net.Conn, error) {
	ctx, cancel := context.WithTimeout(e.listed, dialTimeout)
	defer cancel()
	c, err := e.server.dial(ctx, "tcp", e.addr)
	if err != nil {
		e.avoidUntil.Store(new(time.Now().Add(avoidTime)))
		return nil, dialError{err}
	}
	e.avoidUntil.Store(nil)
	return e.sockets.watch(c), nil
}

// attemptOptions says whether and how a request can be retried if this attempt fails.
type attemptOptions struct {
	repeatable  bool // the request may be sent again
	canFailOver bool // another copy could take the request, so a silent host is given up sooner
}

// send sends r once over HTTP/1. Only a repeatable request reuses an idle connection: a copy may close one at any moment,
// and then it is unknown whether the request has run.
func (e *endpoint) send(r *http.Request, a attemptOptions) (*http.Response, error) {
	l := e.idle.take()
	for ; l != nil && !l.isReusable(); l = e.idle.take() {
		l.conn.Close()
	}
	if l != nil && !a.repeatable { // close the idle connection too, because it may occupy one of the app's workers
		l.reset()
		l = nil
	}
	if l == nil {
		conn, err := e.dial()
		if err != nil {
			return nil, err
		}
		l = newBackendConn(conn)
	}

	s, watched := l.conn.(*monitoredConn)
	if watched {
		s.canFailOver.Store(a.canFailOver)
		defer s.canFailOver.Store(false)
	}
	resp, err := l.roundTrip(r, &e.idle)
	if err != nil && watched && s.cut.Load() {
		e.avoidUntil.Store(new(time.Now().Add(avoidTime)))
		return nil, errSilent
	}
	return resp, err
}

// sendGRPC sends r once over HTTP/2. The request must have a body, if only an empty one: without
// it the Transport repeats a request after some errors.
func (e *endpoint) sendGRPC(r *http.Request) (*http.Response, error) {
	r.URL.Scheme, r.URL.Host = "http", e.addr
	resp, err := e.grpc.RoundTrip(r)
	if err == nil {
		e.speaksGRPC.Store(true)
		e.avoidUntil.Store(nil)
	}
	return resp, err
}

// allowRequest reports whether the endpoint may get a request. After a failed dial it admits none for avoidTime, and then one as a
// probe.
func (e *endpoint) allowRequest() bool {
	until := e.avoidUntil.Load()
	return until == nil || time.Now().After(*until) && e.avoidUntil.CompareAndSwap(until, new(time.Now().Add(avoidTime)))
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
