// Package webui serves the web dashboard of a mesh on loopback. It is a client of one agent and runs in the user's own
// process, so no agent opens a port for it. The browser reaches only the routes of this package, never the agent's whole API.
package webui

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/client"
)

// Config configures a Server.
type Config struct {
	Client *client.Client
	Port   uint16 // 0: any free one
	Write  bool   // the dashboard may restart, stop, start, roll back and thaw
	// Used is an optional callback that runs after each login. A login URL works only once, so the callback receives the
	// next one.
	Used func(next string)
}

// Server serves the dashboard.
type Server struct {
	listener net.Listener
	auth     *browserAuthenticator
	feed     *feed
	routes   *http.ServeMux
	streams  sync.WaitGroup // http.Server does not wait for the handlers of WebSockets
}

// New opens the port. It starts no goroutine, and does not ask the agent.
func New(cfg Config) (*Server, error) {
	addr := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), cfg.Port)
	l, err := net.Listen("tcp", addr.String())
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", addr, errors.Unwrap(err))
	}

	s := &Server{listener: l, auth: newBrowserAuthenticator(l.Addr().(*net.TCPAddr), cfg.Used), feed: newFeed(cfg.Client, cfg.Write), routes: http.NewServeMux()}
	s.routes.HandleFunc("GET /{file...}", serveAsset)
	s.routes.HandleFunc("POST /session", s.auth.openSession)

	proxy := &agentProxyHandlers{client: cfg.Client, write: cfg.Write}
	own := map[string]http.HandlerFunc{
		"GET /live": s.awaitedByRun(serveStream(s.feed.streamOverview)), "GET /output": s.awaitedByRun(serveStream(proxy.streamOutput)),
		"GET /ping": proxy.servePing, "GET /rollback": proxy.serveRollback,
	}
	for _, routes := range []map[string]http.HandlerFunc{own, proxy.routes()} {
		for pattern, handler := range routes {
			s.routes.HandleFunc(pattern, s.auth.requireSession(handler))
		}
	}
	return s, nil
}

// awaitedByRun wraps the handler of a stream, so that Run waits for its end.
func (s *Server) awaitedByRun(stream http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		s.streams.Add(1)
		defer s.streams.Done()
		stream(w, r)
	}
}

// URL returns the dashboard's address, with the one-time code that logs a browser in.
func (s *Server) URL() string { return s.auth.url() }

// Run serves until ctx ends, and closes the port.
func (s *Server) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	srv := &http.Server{
		Handler: s.auth.requireOwnOrigin(s.routes), ReadHeaderTimeout: 10 * time.Second,
		BaseContext: func(net.Listener) context.Context { return ctx }, // so that streams and requests end when ctx does
	}

	var parts sync.WaitGroup
	defer s.streams.Wait()
	defer parts.Wait()
	defer cancel()
	parts.Go(func() { s.feed.run(ctx) })
	parts.Go(func() {
		<-ctx.Done()
		grace, cancel := context.WithTimeout(context.Background(), time.Second) // give the requests time to end cleanly
		defer cancel()
		if srv.Shutdown(grace) != nil {
			srv.Close()
		}
	})

	if err := srv.Serve(s.listener); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve the dashboard: %w", err)
	}
	return nil
}
