// Package rights decides who may do what. A Caller is the sender of a request. Guard.Check compares it with the Permission
// of an operation. The methods of Caller check what depends on the content of a request, and hide what a token does not cover.
package rights

import (
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// OriginLocal is the origin of a request that came through an agent's local socket.
const OriginLocal = "local"

// Caller is the sender of a request: local root through the socket, a host of the mesh, or a remote operator. The zero value
// has no permission.
type Caller struct {
	Local bool   // the request came through the local socket
	User  string // local/USER@HOST, if the request began at a local socket

	Peer   trust.Peer // the other end of the connection
	HostID string     // the id of Peer's key
	Addr   string     // the network address of Peer

	Via  string // the original caller of a forwarded request; empty if it was not forwarded
	Hops int    // how often agents have forwarded the request

	Operator  api.Operator // the holder of the token, if the original caller logged in with one
	RequestID string       // the idempotency key of the request, or ""

	level topology.Can // the argument of At
}

// At returns the caller of an operation that needs an access level. Its rights and checks count only the grants that have
// this level, so an operation that writes cannot take an app that the token only reads for its own.
func (c Caller) At(level topology.Can) Caller {
	c.level, c.Operator.Rights = level, c.Operator.At(level)
	return c
}

// Origin returns the original caller: OriginLocal, or ROLE/NAME.
func (c Caller) Origin() string {
	switch {
	case c.Local:
		return OriginLocal
	case c.Via != "" && c.Peer.Role == trust.RoleAgent:
		return c.Via
	}
	return c.Peer.Role + "/" + c.Peer.Host
}

// originWithRole returns the name of the original caller, if it has the given role.
func (c Caller) originWithRole(role string) (name string, ok bool) {
	if c.Via != "" && c.Peer.Role == trust.RoleAgent {
		return strings.CutPrefix(c.Via, role+"/")
	}
	return c.Peer.Host, c.Peer.Role == role
}

// Token returns the id of the operator's token, if the original caller logged in with one.
func (c Caller) Token() (id string, ok bool) { return c.originWithRole(trust.RoleToken) }

// Worker returns the name of the original caller, if that is a worker.
func (c Caller) Worker() (name string, ok bool) { return c.originWithRole(trust.RoleWorker) }

// Name names the caller for history and events: local/USER@HOST, operator/NAME or agent/HOST.
func (c Caller) Name() string {
	switch {
	case c.Operator.Name != "":
		return trust.RoleOperator + "/" + c.Operator.Name
	case c.User != "":
		return c.User
	}
	return clip.Valid(clip.Text(c.Origin()))
}

// Rights returns the apps that the caller covers at the level of its operation. Only tokens carry such limits. For any other caller it returns
// full rights, because Guard.Check has already decided that the caller may use the operation.
func (c Caller) Rights() topology.Rights {
	if _, ok := c.Token(); ok {
		return c.Operator.Rights
	}
	return topology.Rights{Can: topology.CanWrite}
}

// IsHost reports whether the caller is the agent of the named host, and is not forwarding another caller's request.
func (c Caller) IsHost(name string) bool {
	return c.Peer.IsHost() && c.Peer.Host == name && (c.Via == "" || c.Via == trust.RoleAgent+"/"+name)
}

// ForwardsFor reports whether an agent has forwarded the request of the named host.
func (c Caller) ForwardsFor(name string) bool {
	return c.Peer.Role == trust.RoleAgent && (c.Via == trust.RoleAgent+"/"+name || c.Via == trust.RoleWorker+"/"+name)
}

// IsAgent reports whether both the direct sender and the original caller are agents. A forwarded request does not gain
// the rights of the forwarder.
func (c Caller) IsAgent() bool {
	return !c.Local && c.Peer.Role == trust.RoleAgent && (c.Via == "" || strings.HasPrefix(c.Via, trust.RoleAgent+"/"))
}

// IsAdmin reports whether the caller may change whom the mesh trusts. That right belongs to root on any host's local socket,
// and to users with a certificate of the operator role. Users who logged in with a token lack it, and so do agents acting on
// their own behalf.
func (c Caller) IsAdmin() bool {
	switch {
	case c.Local:
		return true
	case c.Peer.Role == trust.RoleOperator:
		return c.Via == ""
	}
	return c.Peer.Role == trust.RoleAgent && (c.Via == OriginLocal || strings.HasPrefix(c.Via, trust.RoleOperator+"/"))
}
