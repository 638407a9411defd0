package rights

import (
	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// Permission is what an operation requires of its callers: one of the first group of constants, and at most one of the
// second. docs/api.md lists the permission of each route, and SECURITY.md who has it.
type Permission uint8

// By default, each permission admits the fully trusted callers: the local socket, other agents, and certificates of the
// operator role. The read, operate and write permissions also admit users who logged in with a token, as noted on each line. An
// operation may refuse further callers.
const (
	ReadAny    Permission = iota + 1 // any token; the operation must hide the apps that the token does not cover
	ReadApp                          // tokens that cover the app that the request names
	ReadMesh                         // tokens that cover the whole mesh
	OperateAny                       // any token that may operate; the operation must check which apps it covers
	OperateApp                       // tokens that may operate the app that the request names
	WriteAny                         // any token with write access; the operation must check which apps it covers
	WriteApp                         // tokens with write access to the app that the request names
	WriteMesh                        // tokens with write access to the whole mesh
	ExecApp                          // like WriteApp, but an agent may only forward a user's request, not make one

	// The permissions below are never available to users who logged in with a token.

	AsMember
	AsAdmin  // local root and operator certificates; an agent may only forward their requests
	ReadKeys // local root and operators; refuses hosts and forwarded requests
	AtSocket // only the local socket
	AsAgent  // only hosts
	AsHost   // hosts and the local socket
)

// Workers are the less trusted hosts that may only run their copies. The permissions above do not apply to them. An operation
// admits workers only by one of these, and must then serve a worker only what concerns it. A worker must not forward another
// worker's request, which would count as its own, so it serves other workers only under WorkersAtAnyHost.
const (
	Workers            Permission = (iota + 1) << workerShift // any worker
	WorkersAtAnyHost                                          // any worker, also at another worker
	WorkersForOneApp                                          // any worker, if the request names an app
	WorkerItself                                              // the worker that the request names
	WorkersWithPackage                                        // the workers whose copies need the package that the request names
)

// workerShift is the number of bits that the first group of permissions takes.
const workerShift = 4

// withoutWorkers returns the part of the permission that applies to all callers but workers.
func (p Permission) withoutWorkers() Permission { return p & (1<<workerShift - 1) }

// String returns the name of the permission in the manual.
func (p Permission) String() string {
	return [1 << workerShift]string{
		ReadAny: "read", ReadApp: "read app", ReadMesh: "read mesh", WriteAny: "write", WriteApp: "write app", WriteMesh: "write mesh",
		OperateAny: "operate", OperateApp: "operate app",
		ExecApp: "exec", AsMember: "member", AsAdmin: "admin", ReadKeys: "keys", AtSocket: "socket", AsAgent: "agent", AsHost: "on hosts",
	}[p.withoutWorkers()]
}

// admits reports whether a caller who has no token and is no worker has this permission. It also returns a description of
// the allowed callers, for an error message.
func (p Permission) admits(c Caller) (allowedCallers string, ok bool) {
	switch p.withoutWorkers() {
	case ReadAny, ReadApp, ReadMesh, OperateAny, OperateApp, WriteAny, WriteApp, WriteMesh, AsMember:
		return "members of the mesh", c.Local || c.Peer.Role != ""
	case ExecApp, AsAdmin:
		return "local root and operators", c.IsAdmin()
	case ReadKeys:
		return "local root of a voter and operators", c.Local || c.Peer.Role == trust.RoleOperator && c.Via == ""
	case AtSocket:
		return "users of the host's own socket", c.Local
	case AsAgent:
		return "agents", c.IsAgent()
	case AsHost:
		return "agents and users of the host's own socket", c.Local || c.IsAgent()
	}
	return "callers with a known right", false
}

// TokenAccess returns the access level that a token must have for this permission. It returns "" for a
// permission that tokens can never have.
func (p Permission) TokenAccess() topology.Can {
	switch p.withoutWorkers() {
	case ReadAny, ReadApp, ReadMesh:
		return topology.CanRead
	case OperateAny, OperateApp:
		return topology.CanOperate
	case WriteAny, WriteApp, WriteMesh, ExecApp:
		return topology.CanWrite
	}
	return ""
}

// grantedBy reports whether a token with the given rights has this permission, for a request that names app.
func (p Permission) grantedBy(rights topology.Rights, app string) bool {
	switch p = p.withoutWorkers(); {
	case !rights.Highest().Includes(p.TokenAccess()):
		return false
	case p == ReadAny, p == OperateAny, p == WriteAny:
		return true
	case p == ReadMesh, p == WriteMesh:
		return !rights.Scoped()
	}
	return rights.At(p.TokenAccess()).Covers(app)
}

// deniedf returns the error for an operator who lacks the permission, with advice after the formatted message.
func (p Permission) deniedf(format string, args ...any) error {
	e := api.Errorf(api.CodeDenied, format, args...)
	e.NeedsRoot = p.TokenAccess() == ""
	if e.NeedsRoot {
		e.Message += "; no token allows this request, so run it as root on a host"
	} else {
		e.Message += "; ask for a token with more rights"
	}
	return e
}
