package proxy

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	dialTime = 2 * time.Second // allows for one lost SYN
	// avoidTime is how long a copy gets no requests after a failed dial, if others can take them.
	// It exceeds dialTime, so that only one request at a time waits for a dead host.
	avoidTime = 3 * time.Second
	// keepTime is how long an idle connection to a copy is kept. A POST fails if the copy closes
	// the connection at that moment, and common servers close theirs after 2 s or more.
	keepTime = 1500 * time.Millisecond
	// silenceTime is how long the host of a copy may leave sent bytes unacknowledged.
	silenceTime = 30 * time.Second
)

// pool holds the ready copies behind one port of an app.
type pool struct {
	backends []backend
	turn     atomic.Uint32
	unasked  *counter // for requests that reached no copy
}

type backend struct {
	*endpoint
	counter *counter
}

// newPool takes over the endpoints of the table before. The caller holds s.mu.
func (s *Server) newPool(app string, backends []Backend, before map[netip.AddrPort]*endpoint) *pool {
	p := &pool{unasked: s.counters.use(app, "")}
	p.turn.Store(rand.Uint32()) // or frequent tables would favour the first copy
	for _, b := range backends {
		if s.endpoints[b.Addr] == nil {
			s.endpoints[b.Addr] = before[b.Addr]
		}
		if s.endpoints[b.Addr] == nil {
			s.endpoints[b.Addr] = s.newEndpoint(b.Addr)
		}
		p.backends = append(p.backends, backend{s.endpoints[b.Addr], s.counters.use(app, b.Version)})
	}
	return p
}

// pick returns the next copy in turn that was not tried, or nil. A copy that is being avoided
// comes last.
func (p *pool) pick(tried []*endpoint) *backend {
	if p == nil {
		return nil
	}
	var avoided *backend
	turn, n := p.turn.Add(1), uint32(len(p.backends))
	for i := range n {
		b := &p.backends[(turn%n+i)%n]
		if slices.Contains(tried, b.endpoint) {
			continue
		}
		if b.admit() {
			p.turn.Add(i) // or the copy after an avoided one would get both shares
			return b
		}
		if avoided == nil {
			avoided = b
		}
	}
	return avoided
}

// endpoint holds the connections to one address. It lasts as long as tables list the address.
type endpoint struct {
	addr        string
	http1, grpc *http.Transport
	avoidUntil  atomic.Pointer[time.Time] // nil unless the last dial failed
	speaksGRPC  atomic.Bool
}

// dialError means that no byte of the request was sent.
type dialError struct{ error }

func (s *Server) newEndpoint(addr netip.AddrPort) *endpoint {
	e := &endpoint{addr: addr.String()}
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		limited, cancel := context.WithTimeout(ctx, dialTime)
		defer cancel()
		c, err := s.dial(limited, network, address)
		if err != nil {
			if ctx.Err() == nil {
				e.avoidUntil.Store(new(time.Now().Add(avoidTime)))
			}
			return nil, dialError{err}
		}
		e.avoidUntil.Store(nil)
		return c, nil
	}
	transport := func(keep time.Duration) *http.Transport {
		return &http.Transport{
			DialContext: dial, Proxy: beforeSending, DisableCompression: true,
			IdleConnTimeout: keep, MaxIdleConnsPerHost: 1024,
			ExpectContinueTimeout: time.Second, MaxResponseHeaderBytes: 1 << 20,
		}
	}
	e.http1, e.grpc = transport(keepTime), transport(idleTime)
	e.grpc.Protocols = new(http.Protocols)
	e.grpc.Protocols.SetUnencryptedHTTP2(true)
	return e
}

// admit reports whether the endpoint may get a request. After avoidTime it admits one request as
// a probe.
func (e *endpoint) admit() bool {
	until := e.avoidUntil.Load()
	return until == nil || time.Now().After(*until) && e.avoidUntil.CompareAndSwap(until, new(time.Now().Add(avoidTime)))
}

func (e *endpoint) closeIdle() {
	e.http1.CloseIdleConnections()
	e.grpc.CloseIdleConnections()
}

// limitSilence makes the kernel end a connection to a dead host after silenceTime. By default
// it retransmits for a quarter of an hour.
func limitSilence(_, _ string, c syscall.RawConn) error {
	var err error
	controlErr := c.Control(func(fd uintptr) {
		err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(silenceTime.Milliseconds()))
	})
	return errors.Join(controlErr, err)
}
