// Package proxy is the HTTP server of the ingress. It terminates TLS, finds a request's route in a Table, and passes the
// request to a ready copy. It reads no files and does not depend on the agent: its caller provides the sockets, the table
// and the certificates.
package proxy

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
)

// The limits against slow clients.
const (
	headerTimeout  = 10 * time.Second // for the TLS handshake, and again for the header of a request
	maxHeaderBytes = 64 << 10
	idleTimeout    = 2 * time.Minute
	bodyTimeout    = 30 * time.Second // the longest wait for the next bytes of a body
	minBodyRate    = 100              // minimum rate of a request body, in bytes per second
	writeTimeout   = time.Minute      // the longest wait for a client to read
)

// The timing of a graceful shutdown, measured from the end of Serve's context.
const (
	// keepAliveGrace is how long keep-alive connections still accept a request. Closing an idle connection at once would
	// lose a request that is on its way.
	keepAliveGrace = 2 * time.Second
	// streamGrace is how long WebSockets, event streams and gRPC streams may continue before they are cut.
	streamGrace = 20 * time.Second
	// EndsWithin is the longest time that a shutdown takes. Then all remaining requests are cut, and Serve returns.
	EndsWithin = time.Minute
)

// Server routes requests. Its methods may be called from any goroutine, Serve only once.
type Server struct {
	log      *slog.Logger
	httpLog  *log.Logger
	failures rate.Sometimes // limits the log of failed requests
	dial     func(ctx context.Context, network, address string) (net.Conn, error)

	routing      atomic.Pointer[routing]
	certificates atomic.Pointer[certificateSet]

	mu        sync.Mutex
	counters  counters
	endpoints map[netip.AddrPort]*endpoint

	buffered    atomic.Int64 // bytes of request bodies that are currently buffered
	keptOfCalls atomic.Int64 // the same for gRPC calls, which may stay open for days, and must not crowd out uploads

	shuttingDown atomic.Bool
	streams      context.Context // ends when streams are to be cut
	cutStreams   context.CancelFunc
	handlers     sync.RWMutex // each request holds a read lock, so that Serve can wait for all
}

// routing is a Table prepared for lookups. It is not modified once it is in use.
type routing struct {
	Table
	sites    map[string]*virtualHost
	pools    map[appPort]*pool
	stores   map[string]*requestStore // by app
	replaced chan struct{}            // closed when a new routing table replaces this one
}

type appPort struct{ app, port string }

// New returns a Server without routes and certificates.
func New(logger *slog.Logger) *Server {
	s := &Server{
		log:      logger,
		httpLog:  log.New(httpLog{logger}, "", 0),
		failures: rate.Sometimes{Interval: time.Second},
		dial:     new(net.Dialer).DialContext,
		counters: counters{},
	}
	s.streams, s.cutStreams = context.WithCancel(context.Background())
	s.routing.Store(&routing{replaced: make(chan struct{})})
	s.certificates.Store(&certificateSet{})
	return s
}

// SetDialer replaces TCP for the connections to copies. Call it before the first request.
func (s *Server) SetDialer(dial func(ctx context.Context, network, address string) (net.Conn, error)) {
	s.dial = dial
}

// SetTable replaces the routing table. Requests that are in progress continue, and requests that wait for a copy try the new
// table. The caller must not modify t afterwards.
func (s *Server) SetTable(t Table) {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := &routing{
		sites: map[string]*virtualHost{}, pools: map[appPort]*pool{}, replaced: make(chan struct{}),
		Table: t, stores: storesFor(t.Routes, s.routing.Load().stores),
	}
	oldEndpoints := s.endpoints
	s.endpoints = map[netip.AddrPort]*endpoint{}
	s.counters.markAllUnused()

	for _, r := range t.Routes {
		name := normalizeName(r.Name)
		if next.sites[name] == nil {
			next.sites[name] = &virtualHost{}
		}
		next.sites[name].add(r)
		if key := r.target(); next.pools[key] == nil {
			next.pools[key] = s.newPool(r, t, oldEndpoints)
			next.pools[key].updateWakeDeadline(r.Asleep, s.routing.Load().pools[key])
		}
	}

	close(s.routing.Swap(next).replaced)
	for addr, e := range oldEndpoints {
		if s.endpoints[addr] == nil {
			e.retire()
		}
	}
}

// Serve answers HTTP on the first listener and HTTPS on the second, until ctx ends or a listener fails. Either listener may
// be nil. Serve then closes both and shuts down gracefully: it returns when the last connection has closed, and after
// EndsWithin at the latest.
func (s *Server) Serve(ctx context.Context, plain, secure net.Listener) error {
	var open connectionSet
	var listeners []net.Listener
	if plain != nil {
		listeners = append(listeners, listener{plain, &open, nil, s})
	}
	if secure != nil {
		config := &tls.Config{GetCertificate: s.certificateFor, NextProtos: []string{"h2", "http/1.1"}}
		listeners = append(listeners, listener{secure, &open, config, s})
	}

	server := &http.Server{
		Handler:           s,
		ConnContext:       withConn,
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeaderBytes,
		ErrorLog:          s.httpLog,
		Protocols:         new(http.Protocols),
		HTTP2:             &http.HTTP2Config{MaxReadFrameSize: bufferSize},
		// net/http's own handler for "OPTIONS *" would read a body without a timeout.
		DisableGeneralOptionsHandler: true,
	}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetHTTP2(true)
	server.Protocols.SetUnencryptedHTTP2(true) // for gRPC on a plain route

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	errs := make([]error, len(listeners))
	var accepting sync.WaitGroup
	for i, l := range listeners {
		accepting.Go(func() {
			if err := server.Serve(l); ctx.Err() == nil {
				errs[i] = fmt.Errorf("accept connections on %s: %w", l.Addr(), err)
				stop()
			}
		})
	}

	<-ctx.Done()
	s.shuttingDown.Store(true)
	for _, l := range listeners {
		l.Close()
	}
	accepting.Wait()
	s.shutDown(server, &open)
	return errors.Join(errs...)
}

// shutDown gracefully ends the open connections of a server that no longer accepts new ones.
func (s *Server) shutDown(server *http.Server, open *connectionSet) {
	last, cancel := context.WithTimeout(context.Background(), EndsWithin)
	defer cancel()
	defer time.AfterFunc(streamGrace, s.cutStreams).Stop()

	closed := open.allClosed()
	select {
	case <-closed:
	case <-time.After(keepAliveGrace):
	}
	_ = server.Shutdown(last) // the connections that outlast it are closed below
	select {
	case <-closed: // Shutdown does not wait for WebSockets
	case <-last.Done():
	}

	s.cutStreams()
	open.closeAll()

	// Wait for all handlers to return.
	s.handlers.Lock()
	defer s.handlers.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range s.endpoints {
		e.retire()
	}
}

// httpLog forwards the log messages of net/http to slog. Any client can cause them, so only a panic is logged as an error.
type httpLog struct{ log *slog.Logger }

func (l httpLog) Write(p []byte) (int, error) {
	level, text := slog.LevelDebug, strings.TrimSpace(string(p))
	if strings.HasPrefix(text, "http: panic") || strings.HasPrefix(text, "http2: panic") {
		level = slog.LevelError
	}
	l.log.Log(context.Background(), level, text)
	return len(p), nil
}
