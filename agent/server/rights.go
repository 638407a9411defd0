package server

import (
	"cmp"
	"net/http"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/trust"
)

// routeRight is the permission that a route requires of its callers. SECURITY.md lists the right of each route.
type routeRight string

// The rights that a route can require. Unless its comment says otherwise, each admits users of the local socket, hosts, and
// operators without a token. In the first group, the comment says which operators with a token are admitted as well. A
// handler may refuse more callers. No right admits a worker; see workers.go.
const (
	readAny   routeRight = "read"       // every operator; the handler leaves out the apps that rightsOf does not cover
	readApp   routeRight = "read app"   // operators whose rights cover the {app} of the path
	readMesh  routeRight = "read mesh"  // operators whose rights cover the whole mesh
	writeAny  routeRight = "write"      // every operator who can write; the handler checks the apps with rightsOf
	writeApp  routeRight = "write app"  // operators with write access to the {app} of the path
	writeMesh routeRight = "write mesh" // operators with write access to the whole mesh
	execApp   routeRight = "exec"       // like writeApp, but refuses an agent that acts on its own behalf

	// No operator's token grants the following rights.

	asMember routeRight = "member"
	asAdmin  routeRight = "admin"    // local root and operators; refuses an agent that acts on its own behalf
	readKeys routeRight = "keys"     // local root and operators; refuses hosts and forwarded requests
	atSocket routeRight = "socket"   // only the local socket
	asAgent  routeRight = "agent"    // only hosts
	asHost   routeRight = "on hosts" // hosts and the local socket
)

// admits reports whether the caller c may use a route that requires this right. It is only for callers without an operator's
// token; grantedBy decides for the others. The result who describes the allowed callers, for an error message.
func (need routeRight) admits(c caller) (who string, ok bool) {
	switch need {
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

// tokenAccess returns the access, read or write, that a token needs for the right. It is empty if no token is enough.
func (need routeRight) tokenAccess() topology.Can {
	switch need {
	case readAny, readApp, readMesh:
		return topology.CanRead
	case writeAny, writeApp, writeMesh, execApp:
		return topology.CanWrite
	}
	return ""
}

// grantedBy reports whether a token with the given rights may use a route that requires this right. app is the app in the
// URL path.
func (need routeRight) grantedBy(has topology.Rights, app string) bool {
	switch {
	case !has.Allows(need.tokenAccess()):
		return false
	case need == readAny, need == writeAny:
		return true
	case need == readMesh, need == writeMesh:
		return !has.Scoped()
	}
	return has.Covers(app)
}

// rightsOf returns the rights of the caller of r. A caller without a token gets write access to the whole mesh, because
// the route's right has already restricted such callers.
func rightsOf(r *http.Request) topology.Rights {
	if op, ok := operatorOf(r); ok {
		return op.Rights
	}
	return topology.Rights{Can: topology.CanWrite}
}

// appInPath returns the app in the path of r. The route /v1/why calls that parameter "name".
func appInPath(r *http.Request) string { return cmp.Or(r.PathValue("app"), r.PathValue("name")) }

// deniedf returns the error for an operator who lacks the right, with advice after the formatted message.
func (need routeRight) deniedf(format string, args ...any) error {
	e := api.Errorf(api.CodeDenied, format, args...)
	e.NeedsRoot = need.tokenAccess() == ""
	if e.NeedsRoot {
		e.Message += "; " + api.NoTokenAllows + ", so run it as root on a host"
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
	workers   *workerGate
}

// HandleFunc adds a route that serves only the callers who have the given right.
func (t *routeTable) HandleFunc(pattern string, need routeRight, h http.HandlerFunc) {
	t.routes = append(t.routes, Route{pattern, string(need)})
	t.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		c, err := callerOf(r)
		if err != nil {
			api.WriteError(w, err)
			return
		}

		if _, ok := c.token(); ok {
			t.operators.serve(w, r, c, need, h)
			return
		}

		if name, ok := c.worker(); ok {
			err = t.workers.checkWorker(pattern, name, r)
		} else if who, ok := need.admits(c); !ok {
			err = api.Errorf(api.CodeDenied, "%s: only %s may; the caller is %s", describeRequest(r), who, clip.Text(c.origin()))
		} else if c.local {
			err = t.workers.checkSocketRequest(pattern)
		}
		if err != nil {
			api.WriteError(w, err)
			return
		}
		h(w, r)
	})
}

// describeRequest names a request in an error.
func describeRequest(r *http.Request) string { return r.Method + " " + clip.Text(r.URL.EscapedPath()) }

// Routes returns all routes, in the order of routes.go.
func (s *Server) Routes() []Route { return slices.Clone(s.mux.routes) }
