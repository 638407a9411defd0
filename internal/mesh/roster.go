package mesh

import (
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// Roster decides whether a certificate belongs to a current host of the mesh. The certificate of a removed host stays
// valid, so TLS alone cannot decide that.
type Roster struct {
	self        *Self
	pool        *gossip.Pool
	raft        *LocalRaftServer
	assignments Assignments
	log         *slog.Logger
}

// NewRoster returns a Roster that reads this host's Raft state and assignments.
func NewRoster(self *Self, pool *gossip.Pool, raft *LocalRaftServer, assignments Assignments, log *slog.Logger) *Roster {
	return &Roster{self: self, pool: pool, raft: raft, assignments: assignments, log: log}
}

// WhyNotMember returns the reason to reject a peer that has a valid certificate but is no longer a host of this mesh. It returns
// "" for current hosts and for operators. If this host lacks the information to decide, it also returns "".
func (r *Roster) WhyNotMember(cs tls.ConnectionState) string {
	peer, err := trust.PeerOf(cs)
	if err != nil {
		return err.Error()
	}
	if !peer.IsHost() {
		return ""
	}
	if r.Revoked(CertID(cs.PeerCertificates[0])) {
		return "host " + peer.Host + " is not in mesh " + r.self.MeshName() + " any more: it left or was removed"
	}
	return r.WhyNotEnrolled(peer.Host, CertID(cs.PeerCertificates[0]))
}

// Revoked reports whether the assignments list the host id as removed. It works on every host.
func (r *Roster) Revoked(id string) bool {
	_, found := slices.BinarySearch(r.assignments.Current().Revoked, id)
	return found
}

// CheckPeerNotRevoked returns an error if the peer of a connection is a removed host, which could otherwise still pose as a voter.
func (r *Roster) CheckPeerNotRevoked(cs tls.ConnectionState) error {
	if r.Revoked(CertID(cs.PeerCertificates[0])) {
		return errors.New("the host at that address was removed from the mesh")
	}
	return nil
}

// WhyNotEnrolled returns why the named host is not a member of the mesh, or "". A non-empty id must match as well. The check is
// skipped unless this host has a Raft server in contact with the leader. With a stale host list, it might reject the very
// hosts that could bring it up to date.
func (r *Roster) WhyNotEnrolled(name, id string) string {
	node := r.raft.Node()
	if node == nil || !HasRecentLeaderContact(node.Status()) {
		return ""
	}
	return whyNotEnrolled(node.State(), r.self.Name, name, id)
}

// whyNotEnrolled returns why the state does not list a host with the given name and ID, or "" if it does. The local host is
// also accepted while the list is empty, which happens only while that host is creating the mesh.
func whyNotEnrolled(state *state.State, localHost, name, id string) string {
	h, ok := state.Host(name)
	switch {
	case state.MeshID() == "" || name == localHost && (ok || len(state.Hosts()) == 0):
		return ""
	case !ok:
		return "host " + name + " is not in mesh " + state.MeshName() + " any more: it left or was removed; run ganglion leave there, then join again"
	case id != "" && id != h.ID:
		return "another host is enrolled as " + name + " in mesh " + state.MeshName() + "; run ganglion leave on this one, then join under another name"
	}
	return ""
}

// AuthorizeHost returns the host at the other end of a verified connection, and reports whether it is a current member
// and not a worker.
func (r *Roster) AuthorizeHost(cs tls.ConnectionState) (string, bool) {
	peer, err := trust.PeerOf(cs)
	return peer.Host, err == nil && peer.Role == trust.RoleAgent && r.WhyNotMember(cs) == ""
}

// PeerAt returns the Raft server that belongs to a calling host. Both the server ID that the host gossips and the call's
// source IP must match the Raft configuration. A host could gossip any ID, but it cannot call from another server's address.
func (r *Roster) PeerAt(host, remoteAddr string) (consensus.Peer, bool) {
	node := r.raft.Node()
	ip, _, err := net.SplitHostPort(remoteAddr)
	if node == nil || err != nil {
		return consensus.Peer{}, false
	}
	m, _ := gossip.Find(r.pool.Members(), host)
	id := m.Tags[TagRaftID]
	for _, p := range node.Status().Peers {
		if at, _, err := net.SplitHostPort(p.Addr); err == nil && p.ID == id && net.ParseIP(at).Equal(net.ParseIP(ip)) {
			return p, true
		}
	}
	return consensus.Peer{}, false
}

// MemberOf returns the gossip member of a host, or the zero value if there is none. It ignores a departed member with
// another id: gossip remembers those for a day, and a new host may have taken the name.
func MemberOf(members map[string]gossip.Member, h state.Host) gossip.Member {
	m := members[h.Name]
	if id := m.Tags[TagHostID]; m.Status != gossip.StatusAlive && id != "" && id != h.ID {
		return gossip.Member{}
	}
	return m
}
