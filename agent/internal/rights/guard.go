package rights

import (
	"crypto/tls"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// Guard makes the checks that depend on this host, and on its view of the mesh.
type Guard struct {
	self   *mesh.Self
	raft   *mesh.LocalRaftServer
	roster *mesh.Roster
}

// NewGuard returns the Guard of a member.
func NewGuard(m mesh.Membership) Guard { return Guard{self: m.Self, raft: m.Raft, roster: m.Roster} }

// Check returns an error unless the caller has the permission. target is the app, host or package that the request names, if
// any. The error begins with the description of the request.
func (g Guard) Check(c Caller, p Permission, target, request string) error {
	if _, ok := c.Token(); ok {
		switch {
		case p.TokenAccess() == "":
			return p.deniedf("%s: operator %s is logged in with a token", request, c.Operator.Name)
		case !p.grantedBy(c.Operator.Rights, target):
			return deniedError(c.Operator, request)
		}
	} else if name, ok := c.Worker(); ok {
		if !g.admitsWorker(name, p, target) {
			return api.Errorf(api.CodeDenied, "%s: host %s is a worker, and may only run its copies", request, name)
		}
	} else if who, ok := p.admits(c); !ok {
		return api.Errorf(api.CodeDenied, "%s: only %s may; the caller is %s", request, who, clip.Text(c.Origin()))
	}
	return nil
}

func (g Guard) admitsWorker(name string, p Permission, target string) bool {
	p -= p.withoutWorkers()
	if p != WorkersAtAnyHost && g.self.Worker() && name != g.self.Name {
		return false
	}
	switch p {
	case Workers, WorkersAtAnyHost:
		return true
	case WorkersForOneApp:
		return target != ""
	case WorkerItself:
		return target == name
	case WorkersWithPackage:
		node := g.raft.Node()
		return node != nil && node.State().AssignmentsOf(name).NeedsPackage(target)
	}
	return false
}

// CheckMember refuses removed hosts, whose certificates are still valid. It checks both the direct sender and the original
// caller.
func (g Guard) CheckMember(c Caller, conn tls.ConnectionState) error {
	why := g.roster.WhyNotMember(conn)
	if role, name, _ := strings.Cut(c.Via, "/"); why == "" && (role == trust.RoleAgent || role == trust.RoleWorker) {
		why = g.roster.WhyNotEnrolled(name, "")
	}
	if why != "" {
		return api.Errorf(api.CodeRemoved, "%s", why)
	}
	return nil
}

// RemovedHostAssignments returns the last assignments of the named host, if that is the caller and was removed. They are all
// that such a host may read. Removal is permanent, so even a stale Raft server may answer.
func (g Guard) RemovedHostAssignments(c Caller, host string) (state.HostAssignments, bool) {
	node := g.raft.Node()
	if node == nil {
		return state.HostAssignments{}, false
	}
	assigned, ok := node.State().AssignmentsOfRemovedHost(c.HostID)
	assigned.Term = node.Status().Term
	return assigned, ok && assigned.Host == host && c.Via == ""
}

// RequireHost returns an error unless the caller is the named host's agent. A voter may have forwarded the request. The name
// of the operation is used in the error message.
func (g Guard) RequireHost(c Caller, host, operation string) error {
	if c.IsHost(host) {
		return nil
	}
	if c.ForwardsFor(host) && c.Hops == 1 {
		if p, ok := g.roster.PeerAt(c.Peer.Host, c.Addr); ok && p.Voter {
			return nil
		}
	}
	return api.Errorf(api.CodeDenied, "%s for host %s: only its own agent may", operation, clip.Text(host))
}
