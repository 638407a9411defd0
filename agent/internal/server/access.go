package server

import (
	"net/http"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// callerLocal marks a forwarded request that came from an agent's local socket.
const callerLocal = "local"

// caller is the sender of a request: local root through the socket, a host of the mesh, or a
// remote operator.
type caller struct {
	local bool
	peer  trust.Peer // the other end of the connection
	via   string     // the original caller of a forwarded request; empty if it was not forwarded
}

// callerOf returns the sender of r. The mesh port has already verified that the certificate
// belongs to this mesh.
func callerOf(r *http.Request) (caller, error) {
	if r.Context().Value(localSocketKey{}) != nil {
		return caller{local: true}, nil
	}
	if r.TLS == nil {
		return caller{}, api.Errorf(api.CodeDenied, "identify caller: the connection is not encrypted")
	}
	peer, err := trust.PeerOf(*r.TLS)
	if err != nil {
		return caller{}, api.Errorf(api.CodeDenied, "identify caller: %v", err)
	}
	if peer.Role == trust.RoleToken || peer.Role == trust.RoleWorker { // these may not forward requests for others
		return caller{peer: peer}, nil
	}
	return caller{peer: peer, via: r.Header.Get(wire.HeaderCaller)}, nil
}

// token returns the id of the operator's token, if the original caller logged in with one.
func (c caller) token() (id string, ok bool) {
	return strings.CutPrefix(c.origin(), trust.RoleToken+"/")
}

// isHost reports whether the caller is the agent of the named host, and is not forwarding another caller's request.
func (c caller) isHost(name string) bool {
	return c.peer.IsHost() && c.peer.Host == name && (c.via == "" || c.via == roleAgent+"/"+name)
}

// forwardsFor reports whether an agent has forwarded the request of the named host.
func (c caller) forwardsFor(name string) bool {
	return c.peer.Role == trust.RoleAgent && (c.via == trust.RoleAgent+"/"+name || c.via == trust.RoleWorker+"/"+name)
}

// isAgent reports whether both the direct sender and the original caller are agents. A forwarded request does not gain
// the rights of the forwarder.
func (c caller) isAgent() bool {
	return !c.local && c.peer.Role == trust.RoleAgent && (c.via == "" || strings.HasPrefix(c.via, trust.RoleAgent+"/"))
}

// origin returns the original caller, as HeaderCaller names it in a forwarded request.
func (c caller) origin() string {
	switch {
	case c.local:
		return callerLocal
	case c.via != "" && c.peer.Role == trust.RoleAgent:
		return c.via
	}
	return c.peer.Role + "/" + c.peer.Host
}

// isAdmin reports whether the caller may change whom the mesh trusts. That right belongs to root on any host's local socket,
// and to users with a certificate of the operator role. Users who logged in with a token lack it, and so do agents acting on
// their own behalf.
func (c caller) isAdmin() bool {
	switch {
	case c.local:
		return true
	case c.peer.Role == trust.RoleOperator:
		return c.via == ""
	}
	return c.peer.Role == trust.RoleAgent && (c.via == callerLocal || strings.HasPrefix(c.via, trust.RoleOperator+"/"))
}

// accessControl decides which hosts may call the API, and on whose behalf.
type accessControl struct {
	raft   *mesh.LocalRaftServer
	roster *mesh.Roster
}

// authorize refuses removed hosts, whose certificates are still valid. It checks both the direct sender and the original
// caller.
func (a *accessControl) authorize(r *http.Request) error {
	c, err := callerOf(r)
	if err != nil || c.local {
		return err
	}
	if _, removed := a.removedHostAssignments(r); removed {
		return nil
	}
	if why := a.roster.WhyNotMember(*r.TLS); why != "" {
		return api.Errorf(api.CodeRemoved, "%s", why)
	}
	if role, name, _ := strings.Cut(c.via, "/"); role == trust.RoleAgent || role == trust.RoleWorker {
		if why := a.roster.WhyNotEnrolled(name, ""); why != "" {
			return api.Errorf(api.CodeRemoved, "%s", why)
		}
	}
	return nil
}

// removedHostAssignments returns the last assignments of a removed host, if r is that host's request for them. Removal is
// permanent, so even a stale Raft server may answer.
func (a *accessControl) removedHostAssignments(r *http.Request) (state.HostAssignments, bool) {
	node := a.raft.Node()
	if node == nil || r.TLS == nil || r.Method != http.MethodGet || r.URL.Path != "/v1/slice" {
		return state.HostAssignments{}, false
	}
	assigned, ok := node.State().AssignmentsOfRemovedHost(mesh.CertID(r.TLS.PeerCertificates[0]))
	assigned.Term = node.Status().Term
	return assigned, ok && assigned.Host == r.URL.Query().Get("host") && r.Header.Get(wire.HeaderCaller) == ""
}

// requireHost returns the caller of r, with an error unless the caller is the named host's agent. A voter may have forwarded
// the request. The name of the operation is used in the error message.
func (a *accessControl) requireHost(r *http.Request, host, operation string) (caller, error) {
	c, err := callerOf(r)
	if err == nil && !c.isHost(host) && !a.isForwardedByVoter(r, c, host) {
		err = api.Errorf(api.CodeDenied, "%s for host %s: only its own agent may", operation, clip.Text(host))
	}
	return c, err
}

// isForwardedByVoter reports whether a voter forwarded r for the named host.
func (a *accessControl) isForwardedByVoter(r *http.Request, c caller, host string) bool {
	if !c.forwardsFor(host) || forwardingHops(r) != 1 {
		return false
	}
	p, ok := a.roster.PeerAt(c.peer.Host, r.RemoteAddr)
	return ok && p.Voter
}
