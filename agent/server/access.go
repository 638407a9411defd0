package server

import (
	"net/http"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/clip"
	"github.com/ganglion-mesh/ganglion/trust"
)

// callerLocal marks a forwarded request that came from an agent's local socket.
const callerLocal = "local"

// caller is the sender of a request: local root through the socket, a host of the mesh, or a
// remote operator.
type caller struct {
	local bool
	peer  trust.Peer // the other end of the connection
	via   string     // the original caller of a forwarded request; empty: not forwarded
}

// callerOf returns the sender of r. The mesh port has already verified that the certificate
// belongs to this mesh.
func callerOf(r *http.Request) (caller, error) {
	if r.Context().Value(localKey{}) != nil {
		return caller{local: true}, nil
	}
	if r.TLS == nil {
		return caller{}, api.Errorf(api.CodeDenied, "identify caller: the connection is not encrypted")
	}
	peer, err := trust.PeerOf(*r.TLS)
	if err != nil {
		return caller{}, api.Errorf(api.CodeDenied, "identify caller: %v", err)
	}
	if peer.Role == trust.RoleToken || peer.Role == trust.RoleWorker { // they speak for nobody else
		return caller{peer: peer}, nil
	}
	return caller{peer: peer, via: r.Header.Get(api.HeaderCaller)}, nil
}

// token returns the id of the token whose holder is the original caller, if there is one.
func (c caller) token() (id string, ok bool) {
	return strings.CutPrefix(c.origin(), trust.RoleToken+"/")
}

// isHost reports whether the caller is the agent of the named host, the only one that may speak
// for it.
func (c caller) isHost(name string) bool {
	return c.peer.IsHost() && c.peer.Host == name && (c.via == "" || c.via == roleAgent+"/"+name)
}

// forwardsFor reports whether an agent has forwarded the request of the named host.
func (c caller) forwardsFor(name string) bool {
	return c.peer.Role == trust.RoleAgent && (c.via == trust.RoleAgent+"/"+name || c.via == trust.RoleWorker+"/"+name)
}

// isAgent reports whether both the peer and the original caller are agents. A forwarded request
// does not gain the authority of the forwarder.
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

// governs reports whether the caller may change whom the mesh trusts. Operators without a token
// and the local root of any host may; an agent by itself may not.
func (c caller) governs() bool {
	switch {
	case c.local:
		return true
	case c.peer.Role == trust.RoleOperator:
		return c.via == ""
	}
	return c.peer.Role == trust.RoleAgent && (c.via == callerLocal || strings.HasPrefix(c.via, trust.RoleOperator+"/"))
}

// access decides which hosts may call the API, and for whom.
type access struct {
	raft   *mesh.RaftSlot
	roster *mesh.Roster
}

// authorize refuses removed hosts, whose certificates are still valid. It checks the peer and
// the original caller.
func (s *access) authorize(r *http.Request) error {
	c, err := callerOf(r)
	if err != nil || c.local {
		return err
	}
	if _, removed := s.farewell(r); removed {
		return nil
	}
	if why := s.roster.Stranger(*r.TLS); why != "" {
		return api.Errorf(api.CodeRemoved, "%s", why)
	}
	if role, name, _ := strings.Cut(c.via, "/"); role == trust.RoleAgent || role == trust.RoleWorker {
		if why := s.roster.NotEnrolled(name, ""); why != "" {
			return api.Errorf(api.CodeRemoved, "%s", why)
		}
	}
	return nil
}

// farewell returns the final assignments of a removed host that asks for them. Removal is
// permanent, so even a stale Raft server may answer.
func (s *access) farewell(r *http.Request) (topology.HostAssignments, bool) {
	node := s.raft.Node()
	if node == nil || r.TLS == nil || r.Method != http.MethodGet || r.URL.Path != "/v1/slice" {
		return topology.HostAssignments{}, false
	}
	sl, ok := node.State().Farewell(mesh.CertID(r.TLS.PeerCertificates[0]))
	sl.Term = node.Status().Term
	return sl, ok && sl.Host == r.URL.Query().Get("host") && r.Header.Get(api.HeaderCaller) == ""
}

// onlyFor admits only the named host's agent, directly or through a voter, and returns the caller.
func (s *access) onlyFor(r *http.Request, host, what string) (caller, error) {
	c, err := callerOf(r)
	if err == nil && !c.isHost(host) && !s.vouched(r, c, host) {
		err = api.Errorf(api.CodeDenied, "%s for host %s: only its own agent may", what, clip.Text(host))
	}
	return c, err
}

// vouched reports whether a voter forwarded r for the named host.
func (s *access) vouched(r *http.Request, c caller, host string) bool {
	if !c.forwardsFor(host) || hopsOf(r) != 1 {
		return false
	}
	p, ok := s.roster.PeerAt(c.peer.Host, r.RemoteAddr)
	return ok && p.Voter
}
