// Package server serves the HTTP API of a host that is in a mesh, on the local socket and on the mesh port. It identifies the
// caller of a request, and forwards the request to the leader if need be. It then decodes the request, calls an operation of package
// control, and encodes the response. Only streams and their relays, and the searches in them, are served here. routes.go lists
// every route.
package server

import (
	"context"
	"log/slog"
	"net/http"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/control"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/data/mirrors"
	"github.com/ganglion-mesh/ganglion/internal/data/volumes"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/ingress/proxy"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/output"
)

// Config configures a Server. Every field is required unless its comment says otherwise.
type Config struct {
	Mesh        mesh.Membership
	Control     *control.Control
	Assignments mesh.Assignments
	NoLeader    func() error // returns the error for a request that found no leader, with the likely cause

	Copies  Copies
	Outputs *output.Store // nil: the driver keeps no output
	Data    *volumes.Manager
	Mirrors *mirrors.Manager
	Redact  func(app, text string) string // masks secrets in the output of copies

	// Requests returns the requests to an app that the ingress of this host has stored.
	Requests func(ctx context.Context, app string) (proxy.Records, error)

	Recorder *eventlog.Recorder
	Stream   *eventlog.Stream // nil: nats_stream is off
	Emit     func(eventlog.Draft)
	Logger   *slog.Logger
}

// Copies runs commands beside the copies of this host.
type Copies interface {
	Attach(context.Context, workload.CopyID, workload.Command, copies.ExecOverrides) (workload.Exit, error)
	RunOneOff(context.Context, copies.OneOff, workload.Command) (workload.Exit, error)
}

// Server is the API of one host. As an http.Handler it serves the mesh port.
type Server struct {
	*dispatcher
	mux       *http.ServeMux
	routes    []Route
	guard     rights.Guard
	operators *operatorAuth

	data    *volumes.Manager
	mirrors *mirrors.Manager
	events  *eventsAPI
	output  *outputAPI
}

// New returns a Server. It starts no goroutine.
func New(cfg Config) *Server {
	m := cfg.Mesh
	s := &Server{
		dispatcher: &dispatcher{
			control: cfg.Control, self: m.Self, pool: m.Pool, connections: m.Links, raft: m.Raft, router: m.Router,
			assignments: cfg.Assignments, noLeader: cfg.NoLeader, log: cfg.Logger,
		},
		mux: http.NewServeMux(), guard: rights.NewGuard(m), operators: &operatorAuth{self: m.Self, raft: m.Raft, connections: m.Links},
		data: cfg.Data, mirrors: cfg.Mirrors,
		events: &eventsAPI{pool: m.Pool, connections: m.Links, recorder: cfg.Recorder, stream: cfg.Stream, log: cfg.Logger},
		output: &outputAPI{
			control: cfg.Control, self: m.Self, pool: m.Pool, connections: m.Links, copies: cfg.Copies, data: cfg.Data,
			outputs: cfg.Outputs, redact: cfg.Redact, requests: cfg.Requests, emit: cfg.Emit, log: cfg.Logger,
		},
	}

	s.addPackageRoutes()
	s.addLiveProgramRoutes()
	s.addAppRoutes()
	s.addSecretRoutes()
	s.addMeshRoutes()
	s.addBackupTargetRoutes()
	s.addNotificationRoutes()
	s.addHostRoutes()
	s.addServiceRoutes()
	s.addStreamRoutes()
	s.addDebugRoutes()
	return s
}

func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set(wire.HeaderHost, s.self.Name)
	caller, err := identifyPeer(r)
	if err == nil && !s.isLastRequestOfRemovedHost(r, caller) {
		err = s.guard.CheckMember(caller, *r.TLS)
	}
	if err != nil {
		wire.WriteError(w, err)
		return
	}
	s.mux.ServeHTTP(w, withCaller(r, caller))
}

// isLastRequestOfRemovedHost reports whether r is a removed host's request for its assignments, which tell it of the removal.
func (s *Server) isLastRequestOfRemovedHost(r *http.Request, caller rights.Caller) bool {
	if r.Method != http.MethodGet || r.URL.Path != "/v1/slice" || r.Header.Get(wire.HeaderCaller) != "" {
		return false
	}
	_, removed := s.guard.RemovedHostAssignments(caller, r.URL.Query().Get("host"))
	return removed
}

// ServeLocal serves a request of the local socket, whose users have the rights of root.
func (s *Server) ServeLocal(w http.ResponseWriter, r *http.Request) {
	w.Header().Set(wire.HeaderHost, s.self.Name)
	caller := rights.Caller{Local: true, User: SocketUser(r.Context(), s.self.Name), RequestID: r.Header.Get(wire.HeaderRequest)}
	s.mux.ServeHTTP(w, withCaller(r, caller))
}

// Route is one route of the API with the name of the right that it needs.
type Route struct{ Pattern, Right string }

// Routes returns all routes.
func (s *Server) Routes() []Route { return slices.Clone(s.routes) }

// route is a handler with the permission that it requires.
type route struct {
	permission rights.Permission
	serve      http.HandlerFunc
}

// HandleFunc adds a route. It checks the permission on each host that a request passes, before it reads or forwards anything.
func (s *Server) HandleFunc(pattern string, rt route) {
	s.routes = append(s.routes, Route{pattern, rt.permission.String()})
	s.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		caller := callerOf(r)
		token, hasToken := caller.Token()
		var err error
		if hasToken {
			caller.Operator, err = s.operators.lookUpOperator(r.Context(), token, rt.permission, nil)
		}
		if err == nil {
			err = s.guard.Check(caller, rt.permission, targetOf(inputOf(r, nil)), r.Method+" "+clip.Text(r.URL.EscapedPath()))
		}
		if err == nil && caller.Local && s.self.Worker() {
			err = s.checkSocketOfWorker(pattern)
		}

		switch {
		case err != nil:
			wire.WriteError(w, err)
		case hasToken:
			s.operators.serve(w, withCaller(r, caller.At(rt.permission.TokenAccess())), rt)
		default:
			rt.serve(w, r)
		}
	})
}

// checkSocketOfWorker rejects a command entered on a worker if serving it would involve other hosts. They would deny the
// worker's request anyway, but with a less helpful error.
func (s *Server) checkSocketOfWorker(pattern string) error {
	local := []string{
		"GET /v1/version", "GET /v1/hosts", "GET /v1/prometheus", "GET /v1/debug",
		"GET /v1/debug/{host}", "POST /v1/init", "POST /v1/join", "POST /v1/leave",
	}
	if strings.Contains(pattern, " /v1/local/") || slices.Contains(local, pattern) {
		return nil
	}
	return api.Errorf(api.CodeDenied, "host %s is a worker, and may only run its copies; run this command on a host that is no worker, or use ganglion login. "+
		"Here, status, logs, stop, start and restart work with --local", s.self.Name)
}
