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
	dialTime = 2 * time.Second // allows for one lost SYN
	// avoidTime is how long a copy gets no requests after a failed dial, if others can take them.
	// It exceeds dialTime, so that only one request at a time waits for a dead host.
	avoidTime = 3 * time.Second
	// keepTime is how long an idle connection to a copy is kept. Common servers close theirs after 2 s or more.
	keepTime = 1500 * time.Millisecond
)

// pool holds the ready copies behind one port of an app.
type pool struct {
	backends []backend
	turn     atomic.Uint32
	unasked  *counter // for requests that reached no copy
	cookie   string   // for sticky routes
	selected bool
	down     bool
	asleep   bool
	waking   time.Time // requests wait for the first copy until then
}

// followSleep begins the wait for a first copy if the count of the app rises from 0 while a request
// is open. before may be nil.
func (p *pool) followSleep(asleep bool, before *pool) {
	switch p.asleep = asleep; {
	case asleep || before == nil || len(p.backends) > 0:
	case before.asleep && p.unasked.open.Load() > 0:
		p.waking = time.Now().Add(wakeTime)
	default:
		p.waking = before.waking
	}
}

type backend struct {
	*endpoint
	counter *counter
	copy    int
}

// newPool takes over the endpoints of the table before. The caller holds s.mu.
func (s *Server) newPool(r Route, backends []Backend, before map[netip.AddrPort]*endpoint) *pool {
	p := &pool{unasked: s.counters.use(r.App, ""), selected: r.Selected, down: r.Down, cookie: "ganglion-" + digest(r.Target())}
	p.turn.Store(rand.Uint32()) // or frequent tables would favour the first copy
	for _, b := range backends {
		if s.endpoints[b.Addr] == nil {
			s.endpoints[b.Addr] = before[b.Addr]
		}
		if s.endpoints[b.Addr] == nil {
			s.endpoints[b.Addr] = s.newEndpoint(b.Addr)
		}
		s.endpoints[b.Addr].sockets.givenUp.Store(r.Down)
		p.backends = append(p.backends, backend{s.endpoints[b.Addr], s.counters.use(r.App, b.Version), b.Copy})
	}
	return p
}

func (p *pool) has(e *endpoint) bool {
	return p != nil && slices.ContainsFunc(p.backends, func(b backend) bool { return b.endpoint == e })
}

// pick returns the next copy in turn that was not tried, or nil. A copy that is being avoided,
// or is an outlier, comes last. repeatable is that of the request.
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
		case !b.record.admit(repeatable):
			b.counter.divert(b)
			outlier = cmp.Or(outlier, b)
		case b.admit():
			p.turn.Add(i) // or the copy after an avoided one would get both shares
			return b
		default:
			avoided = cmp.Or(avoided, b)
		}
	}
	return cmp.Or(outlier, avoided) // an outlier at least takes connections
}

// endpoint holds the connections to one address. It lasts as long as tables list the address.
type endpoint struct {
	server     *Server
	addr       string
	id         string // in a cookie
	idle       links
	sockets    sockets
	listed     context.Context // ends with retire
	unlist     context.CancelFunc
	grpc       *http.Transport
	avoidUntil atomic.Pointer[time.Time] // nil unless the last dial failed
	speaksGRPC atomic.Bool
	record     record
}

// dialError means that no byte of the request was sent.
type dialError struct{ error }

func (e dialError) Unwrap() error { return e.error }

func (s *Server) newEndpoint(addr netip.AddrPort) *endpoint {
	e := &endpoint{server: s, addr: addr.String(), id: digest(addr.String())}
	e.listed, e.unlist = context.WithCancel(context.Background())
	e.grpc = &http.Transport{
		DialContext:        func(context.Context, string, string) (net.Conn, error) { return e.dial() },
		DisableCompression: true, IdleConnTimeout: idleTime, MaxResponseHeaderBytes: maxAnswerHeaderBytes,
		Protocols: new(http.Protocols),
	}
	e.grpc.Protocols.SetUnencryptedHTTP2(true)
	return e
}

// dial goes on when the client leaves, or impatient clients would never find a host dead.
func (e *endpoint) dial() (net.Conn, error) {
	ctx, cancel := context.WithTimeout(e.listed, dialTime)
	defer cancel()
	c, err := e.server.dial(ctx, "tcp", e.addr)
	if err != nil {
		e.avoidUntil.Store(new(time.Now().Add(avoidTime)))
		return nil, dialError{err}
	}
	e.avoidUntil.Store(nil)
	return e.sockets.watch(c), nil
}

// attempt says what may follow if one try of a request fails.
type attempt struct {
	repeatable bool // the request may be sent again
	impatient  bool // see socket
}

// send sends r once over HTTP/1. Only a repeatable request takes a kept link: a copy may close one
// at any moment, and then nobody knows whether the request has run.
func (e *endpoint) send(r *http.Request, a attempt) (*http.Response, error) {
	l := e.idle.take()
	for ; l != nil && !l.silent(); l = e.idle.take() {
		l.conn.Close()
	}
	if l != nil && !a.repeatable { // the new link replaces it, because it may occupy a worker
		l.reset()
		l = nil
	}
	if l == nil {
		conn, err := e.dial()
		if err != nil {
			return nil, err
		}
		l = newLink(conn)
	}
	s, watched := l.conn.(*socket)
	if watched {
		s.impatient.Store(a.impatient)
		defer s.impatient.Store(false)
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

// admit reports whether the endpoint may get a request. After avoidTime it admits one request as
// a probe.
func (e *endpoint) admit() bool {
	until := e.avoidUntil.Load()
	return until == nil || time.Now().After(*until) && e.avoidUntil.CompareAndSwap(until, new(time.Now().Add(avoidTime)))
}

// retire ends the dials and the idle connections. Links that are in use are closed after their request.
func (e *endpoint) retire() {
	e.unlist()
	e.sockets.givenUp.Store(true)
	e.idle.closeAll(true)
	e.grpc.CloseIdleConnections()
}

// links are the idle links to one address.
type links struct {
	mu       sync.Mutex
	idle     []*link // the oldest first
	expiring bool    // a timer will call expire
	retired  bool
}

// take returns the newest link, or nil.
func (ls *links) take() *link {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	n := len(ls.idle)
	if n == 0 {
		return nil
	}
	l := ls.idle[n-1]
	ls.idle = slices.Delete(ls.idle, n-1, n)
	return l
}

func (ls *links) put(l *link) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.retired {
		l.conn.Close()
		return
	}
	l.idleSince = time.Now()
	ls.idle = append(ls.idle, l)
	if !ls.expiring {
		ls.expiring = true
		time.AfterFunc(keepTime, ls.expire)
	}
}

func (ls *links) expire() {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	n := 0
	for ; n < len(ls.idle) && time.Since(ls.idle[n].idleSince) >= keepTime; n++ {
		ls.idle[n].conn.Close()
	}
	ls.idle = slices.Delete(ls.idle, 0, n)
	if ls.expiring = len(ls.idle) > 0; ls.expiring {
		time.AfterFunc(keepTime-time.Since(ls.idle[0].idleSince), ls.expire)
	}
}

func (ls *links) closeAll(retire bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, l := range ls.idle {
		l.conn.Close()
	}
	ls.idle, ls.retired = nil, ls.retired || retire
}
