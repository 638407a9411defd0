package server

import (
	"cmp"
	"net/http"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/clip"
	"github.com/ganglion-mesh/ganglion/trust"
)

// right names the callers of a route. SECURITY.md publishes the right of each route.
type right string

// The rights. Each admits the local socket, hosts and operators without a token, unless its
// comment says otherwise. A handler may refuse more. None admits a worker; see workers.go.
const (
	readAny   right = "read"       // every operator; the handler leaves out the apps that rightsOf does not cover
	readApp   right = "read app"   // operators whose rights cover the {app} of the path
	readMesh  right = "read mesh"  // operators whose rights cover the whole mesh
	writeAny  right = "write"      // every operator who can write; the handler checks the apps with rightsOf
	writeApp  right = "write app"  // as readApp, if they can write
	writeMesh right = "write mesh" // as readMesh, if they can write
	execApp   right = "exec"       // as writeApp; no host by itself

	// No holder of an operator's token has the following rights.

	asMember right = "member"
	asAdmin  right = "admin"    // no host by itself
	readKeys right = "keys"     // no host, and no forwarded request
	atSocket right = "socket"   // only the local socket
	asAgent  right = "agent"    // only hosts
	asHost   right = "on hosts" // hosts and the local socket
)

// admits returns the callers without a token that have the right, and whether c is one of them.
func (need right) admits(c caller) (who string, ok bool) {
	switch need {
	case readAny, readApp, readMesh, writeAny, writeApp, writeMesh, asMember:
		return "members of the mesh", true
	case execApp, asAdmin:
		return "local root and operators", c.governs()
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

// can returns what the holder of a token needs for the right; empty if no token is enough.
func (need right) can() topology.Can {
	switch need {
	case readAny, readApp, readMesh:
		return topology.CanRead
	case writeAny, writeApp, writeMesh, execApp:
		return topology.CanWrite
	}
	return ""
}

// grantedBy reports whether the rights of a token include the right. app is the one in the path.
func (need right) grantedBy(has topology.Rights, app string) bool {
	switch {
	case !has.Allows(need.can()):
		return false
	case need == readAny, need == writeAny:
		return true
	case need == readMesh, need == writeMesh:
		return !has.Scoped()
	}
	return has.Covers(app)
}

// rightsOf returns the rights of the caller of r. A caller without an operator's token can
// write the whole mesh; the right of the route has decided the rest.
func rightsOf(r *http.Request) topology.Rights {
	if op, ok := operatorOf(r); ok {
		return op.Rights
	}
	return topology.Rights{Can: topology.CanWrite}
}

// appIn returns the app in the path of r. The route of why calls it name.
func appIn(r *http.Request) string { return cmp.Or(r.PathValue("app"), r.PathValue("name")) }

// remedy says how an operator who lacks the right gets the request done.
func (need right) remedy() string {
	if need.can() == "" {
		return api.NoTokenAllows + ", so run it as root on a host"
	}
	return "ask for a token with more rights"
}

// Route is one route of the API with the name of the right that it needs.
type Route struct{ Pattern, Right string }

// routeTable routes requests. It has no way to add a route without a right.
type routeTable struct {
	mux       *http.ServeMux
	routes    []Route
	operators *operators
	workers   *workerGate
}

// HandleFunc adds a route that serves only the callers with a right.
func (t *routeTable) HandleFunc(pattern string, need right, h http.HandlerFunc) {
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
			err = t.workers.refusal(pattern, name, r)
		} else if who, ok := need.admits(c); !ok {
			err = api.Errorf(api.CodeDenied, "%s: only %s may; the caller is %s", operation(r), who, clip.Text(c.origin()))
		} else if c.local {
			err = t.workers.socketRefusal(pattern)
		}
		if err != nil {
			api.WriteError(w, err)
			return
		}
		h(w, r)
	})
}

// operation names a request in an error.
func operation(r *http.Request) string { return r.Method + " " + clip.Text(r.URL.EscapedPath()) }

// Routes returns all routes, in the order of routes.go.
func (s *Server) Routes() []Route { return slices.Clone(s.mux.routes) }
