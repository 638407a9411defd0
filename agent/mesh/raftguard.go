package mesh

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/trust"
)

// The signing purposes of the handshake messages on a trust.ALPNRaftProved connection.
const (
	raftCall    = "raft call"
	raftAnswer  = "raft answer"
	raftVerdict = "raft verdict" // says whether the peer's log has diverged; sent only if its answer had a Tail
)

// raftHello is the handshake message in which each end of a Raft connection names its server.
type raftHello struct {
	Server     string `json:"server"`
	Recoveries uint64 `json:"recoveries,omitempty"` // number of quorum recoveries in the sender's Raft log; see topology.Recoveries

	// A caller that is the only voter sets Alone. A non-voter then answers with the Tail of its log, and the caller
	// tells it whether that log has diverged.
	Alone bool            `json:"alone,omitempty"`
	Tail  *consensus.Tail `json:"tail,omitempty"`
}

// raftPeer is the other end of a Raft connection.
type raftPeer struct {
	hostID    string // host ID from the peer's certificate
	server    string // Raft server ID that the peer claims or that was dialled; empty if an old release calls
	provedKey bool   // the peer has proved that it holds the key of the mesh's CA
	isCaller  bool   // the peer opened the connection

	recoveries uint64
}

// raftAdmissionView holds what this host needs to know to admit or refuse a Raft connection.
type raftAdmissionView struct {
	requiresProof bool             // every Raft server of the mesh must prove that it holds the CA's key
	levelUnknown  bool             // this host has neither a log nor assignments, so requiresProof is unknown
	status        consensus.Status // status of this host's Raft server

	recoveries uint64 // quorum recoveries in this host's Raft log, or in its assignments if the log is empty
}

// checkPeer returns an error if a peer may not exchange Raft traffic with this host.
//
// A peer that opens a connection is a leader or a candidate, so it has the log and must prove that it holds the CA key
// stored there. That proof needs no Raft configuration, so it works even if this server's log is empty or old. A peer that
// this host dials may have no log yet; it is identified by the host ID within its server ID. A server ID from an earlier
// release contains no host ID, but such a server has the CA key.
func (v raftAdmissionView) checkPeer(p raftPeer) error {
	host := consensus.HostOf(p.server)
	switch {
	case host != "" && host != p.hostID:
		return fmt.Errorf("raft server %s belongs to another host", p.server)
	case p.recoveries != v.recoveries:
		return fmt.Errorf("the mesh was recovered %d times by the log of raft server %s, and %d times by this host's", p.recoveries, p.server, v.recoveries)
	case p.server == "" && !v.requiresProof && !v.levelUnknown:
		return nil
	case p.isCaller && !p.provedKey, !p.isCaller && !p.provedKey && host == "" && v.requiresProof:
		return errors.New("the host has not proved that it is a raft server")
	case v.excludesServer(p.server):
		return fmt.Errorf("raft server %s is not in the configuration", p.server)
	}
	return nil
}

// excludesServer reports whether this host has the current Raft configuration, and server is not in it. It never excludes the
// leader, because a follower that catches up may lack the entry that added that server.
func (v raftAdmissionView) excludesServer(server string) bool {
	return FreshVoter(v.status) && server != v.status.LeaderID &&
		!slices.ContainsFunc(v.status.Peers, func(p consensus.Peer) bool { return p.ID == server })
}

// AuthorityOf returns the mesh's CA from the log of a Raft server. It is the zero value if node is nil or has no log yet.
func AuthorityOf(node *consensus.Node) trust.Authority {
	if node == nil {
		return trust.Authority{}
	}
	return AuthorityIn(node.Founded())
}

// AuthorityIn returns the mesh's CA from a state.
func AuthorityIn(state *topology.State) trust.Authority {
	t := state.Trust()
	return trust.Authority{CertPEM: t.CACert, KeyPEM: t.CAKey}
}

// raftAdmissionView returns the facts by which this host currently admits Raft connections.
func (r *Roster) raftAdmissionView() raftAdmissionView {
	held := r.assignments.Current()
	v := raftAdmissionView{requiresProof: held.Level >= topology.AccessLevel, levelUnknown: held.MeshID == ""}
	if node := r.raft.Node(); node != nil {
		founded := node.Founded()
		v.requiresProof = v.requiresProof || founded.Level() >= topology.AccessLevel
		v.levelUnknown = v.levelUnknown && founded.MeshID() == ""
		v.status = node.Status()
	}
	v.recoveries = topology.Recoveries(cmp.Or(v.status.LogEnd, held.Index))
	return v
}

func (r *Roster) raftHello() raftHello {
	v := r.raftAdmissionView()
	voters, votes := v.status.Voters()
	return raftHello{Server: r.raft.ServerID(), Recoveries: v.recoveries, Alone: votes && voters == 1}
}

// handshakeInboundRaft runs the handshake of an accepted Raft connection. It identifies the caller, and answers it if it is
// admitted.
func (r *Roster) handshakeInboundRaft(ctx context.Context, conn *tls.Conn) (p raftPeer, err error) {
	cs := conn.ConnectionState()
	if why := r.Stranger(cs); why != "" {
		return p, errors.New(why)
	}

	p = raftPeer{hostID: CertID(cs.PeerCertificates[0]), isCaller: true}
	if cs.NegotiatedProtocol != trust.ALPNRaftProved {
		return p, r.raftAdmissionView().checkPeer(p)
	}

	var hello raftHello
	if p.provedKey, err = r.self.Identity.Receive(conn, raftCall, &hello); err != nil {
		return p, err
	}
	p.server, p.recoveries = hello.Server, hello.Recoveries
	if err := r.raftAdmissionView().checkPeer(p); err != nil {
		return p, err
	}

	node, answer := r.raft.Node(), r.raftHello()
	if node != nil && hello.Alone {
		if _, votes := node.Status().Voters(); !votes {
			answer.Tail = new(node.Tail())
		}
	}
	if err := trust.Send(conn, AuthorityOf(node), raftAnswer, answer); err != nil || answer.Tail == nil {
		return p, err
	}

	var diverged bool
	if _, err := r.self.Identity.Receive(conn, raftVerdict, &diverged); err != nil || !diverged {
		return p, err
	}
	return p, errors.Join(errDiverged, r.raft.discardServer(ctx, node, errDiverged.Error()))
}

var errDiverged = errors.New("the log of the only voter was put back from a backup, and the non-voter has other entries")

// handshakeOutboundRaft runs the handshake of a Raft connection that this host has opened. It proves this host's server,
// and checks that the peer is the intended server.
func (r *Roster) handshakeOutboundRaft(conn *tls.Conn, server string) (p raftPeer, err error) {
	cs := conn.ConnectionState()
	p = raftPeer{hostID: CertID(cs.PeerCertificates[0]), server: server}
	if cs.NegotiatedProtocol == trust.ALPNRaftProved {
		if err := trust.Send(conn, AuthorityOf(r.raft.Node()), raftCall, r.raftHello()); err != nil {
			return p, err
		}
		var hello raftHello
		if p.provedKey, err = r.self.Identity.Receive(conn, raftAnswer, &hello); err != nil {
			return p, err
		}
		if hello.Server != server {
			return p, errors.New("another raft server has that address")
		}
		p.recoveries = hello.Recoveries
		if err := r.sendLogDivergenceVerdict(conn, hello.Tail); err != nil {
			return p, err
		}
	}

	v := r.raftAdmissionView()
	v.status = consensus.Status{} // skip the membership check: Raft may dial a removed server to notify it of its removal
	return p, v.checkPeer(p)
}

// sendLogDivergenceVerdict tells a non-voter whether its log has diverged, if the non-voter has sent its tail. It returns
// errDiverged if so.
func (r *Roster) sendLogDivergenceVerdict(conn *tls.Conn, tail *consensus.Tail) error {
	node := r.raft.Node()
	if tail == nil || node == nil {
		return nil
	}
	diverged := node.Lacks(*tail)
	if err := trust.Send(conn, trust.Authority{}, raftVerdict, diverged); err != nil || !diverged {
		return err
	}
	return errDiverged
}
