package server

import (
	"cmp"
	"net/http"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// routePermission is the permission that a route requires of its callers. SECURITY.md lists the right of each route.
type routePermission string

// These are the permissions that a route can require. By default, each admits the fully trusted callers: the local socket,
// other agents, and certificates of the operator role. The read and write permissions also admit users who logged in with a
// token, as noted on each line. A handler may refuse further callers. Workers are authorized separately, in workers.go.
const (
	readAny   routePermission = "read"       // any token; the handler must hide the apps that the token does not cover
	readApp   routePermission = "read app"   // tokens that cover the {app} in the URL path
	readMesh  routePermission = "read mesh"  // tokens that cover the whole mesh
	writeAny  routePermission = "write"      // any token with write access; the handler must check which apps it covers
	writeApp  routePermission = "write app"  // tokens with write access to the {app} in the URL path
	writeMesh routePermission = "write mesh" // tokens with write access to the whole mesh
	execApp   routePermission = "exec"       // like writeApp, but an agent may only forward a user's request, not make one

	// The permissions below are never available to users who logged in with a token.

	asMember routePermission = "member"
	asAdmin  routePermission = "admin"    // local root and operator certificates; an agent may only forward their requests
	readKeys routePermission = "keys"     // local root and operators; refuses hosts and forwarded requests
	atSocket routePermission = "socket"   // only the local socket
	asAgent  routePermission = "agent"    // only hosts
	asHost   routePermission = "on hosts" // hosts and the local socket
)

// admits reports whether a caller has this permission. It also returns a description of the allowed callers, for an error
// message. For users who logged in with a token, use grantedBy instead.
func (p routePermission) admits(c caller) (allowedCallers string, ok bool) {
	switch p {
	case readAny, readApp, readMesh, writeAny, writeApp, writeMesh, asMember:
		return "members of the mesh", true
	case execApp, asAdmin:
		return "local root and operators", c.isAdmin()
	case readKeys:
		return "local root of a voter and operators", c.local || c.peer.Role == trust.RoleOperator && c.via == ""
	case atSocket:
		return "users of the host's own socket", c.local
	case asAgent:
		return "agents", c.isAgent()
	case asHost:
		return "agents and users of the host's own socket", c.local || c.isAgent()
	}
	return "callers with a known right", false
}

// requiredTokenAccess returns the access level, read or write, that a token must have for this permission. It returns "" for a
// permission that tokens can never have.
func (p routePermission) requiredTokenAccess() topology.Can {
	switch p {
	case readAny, readApp, readMesh:
		return topology.CanRead
	case writeAny, writeApp, writeMesh, execApp:
		return topology.CanWrite
	}
	return ""
}

// grantedBy reports whether a token with the given rights may use a route that requires this right. app is the app in the
// URL path.
func (p routePermission) grantedBy(rights topology.Rights, app string) bool {
	switch {
	case !rights.Allows(p.requiredTokenAccess()):
		return false
	case p == readAny, p == writeAny:
		return true
	case p == readMesh, p == writeMesh:
		return !rights.Scoped()
	}
	return rights.Covers(app)
}

// rightsOf returns which apps the caller may read or change. Only tokens carry such limits. For any other caller it returns
// full rights, because the router has already checked that the caller may use this route.
func rightsOf(r *http.Request) topology.Rights {
	if op, ok := operatorOf(r); ok {
		return op.Rights
	}
	return topology.Rights{Can: topology.CanWrite}
}

// appInPath returns the app in the path of r. The route /v1/why calls that parameter "name".
func appInPath(r *http.Request) string { return cmp.Or(r.PathValue("app"), r.PathValue("name")) }

// deniedf returns the error for an operator who lacks the right, with advice after the formatted message.
func (p routePermission) deniedf(format string, args ...any) error {
	e := api.Errorf(api.CodeDenied, format, args...)
	e.NeedsRoot = p.requiredTokenAccess() == ""
	if e.NeedsRoot {
		e.Message += "; no token allows this request, so run it as root on a host"
	} else {
		e.Message += "; ask for a token with more rights"
	}
	return e
}

// Route is one route of the API with the name of the right that it needs.
type Route struct{ Pattern, Right string }

// routeTable routes requests. Every route must be added with the right that it requires.
type routeTable struct {
	mux       *http.ServeMux
	routes    []Route
	operators *operatorAuth
	workers   *workerAuthorizer
}

// HandleFunc adds a route that serves only the callers who have the given right.
func (t *routeTable) HandleFunc(pattern string, required routePermission, h http.HandlerFunc) {
	t.routes = append(t.routes, Route{pattern, string(required)})
	t.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		c, err := callerOf(r)
		if err != nil {
			wire.WriteError(w, err)
			return
		}

		if _, ok := c.token(); ok {
			t.operators.serve(w, r, c, required, h)
			return
		}

		if name, ok := c.worker(); ok {
			err = t.workers.checkWorker(pattern, name, r)
		} else if who, ok := required.admits(c); !ok {
			err = api.Errorf(api.CodeDenied, "%s: only %s may; the caller is %s", describeRequest(r), who, clip.Text(c.origin()))
		} else if c.local {
			err = t.workers.checkSocketRequest(pattern)
		}
		if err != nil {
			wire.WriteError(w, err)
			return
		}
		h(w, r)
	})
}

// describeRequest names a request in an error.
func describeRequest(r *http.Request) string { return r.Method + " " + clip.Text(r.URL.EscapedPath()) }

// Routes returns all routes, in the order of routes.go.
func (s *Server) Routes() []Route { return slices.Clone(s.mux.routes) }
