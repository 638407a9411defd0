package mesh

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// These labels name the three messages of the Raft connection handshake. A message's signature covers its label, so that one
// kind of message cannot be passed off as another.
const (
	raftCall    = "raft call"
	raftAnswer  = "raft answer"
	raftVerdict = "raft verdict" // optional last message: whether the dialled server's log has diverged
)

// raftHello is the handshake message in which each end of a Raft connection names its server.
type raftHello struct {
	Server     string `json:"server"`
	Recoveries uint64 `json:"recoveries,omitempty"` // number of quorum recoveries in the sender's Raft log; see state.RecoveryCountInLogIndex

	// Alone is set by the dialling server if it is the only voter. Its log might then have been restored from a backup. A
	// non-voter responds by describing the end of its own log in Tail, so that the voter can check whether the two logs have
	// diverged.
	Alone bool                      `json:"alone,omitempty"`
	Tail  *consensus.LogFingerprint `json:"tail,omitempty"`
}

// raftPeer is the other end of a Raft connection.
type raftPeer struct {
	hostID    string // host ID from the peer's certificate
	server    string // Raft server ID that the peer claims or that was dialled
	provedKey bool   // the peer has proved that it holds the key of the mesh's CA
	isCaller  bool   // the peer opened the connection

	recoveries uint64
}

// raftAdmissionView holds what this host needs to know to admit or refuse a Raft connection.
type raftAdmissionView struct {
	status consensus.Status // status of this host's Raft server

	recoveries uint64 // how many quorum recoveries ("ganglion recover") this host knows of
}

// checkPeer returns an error if a peer may not exchange Raft traffic with this host.
//
// The check depends on who opened the connection. A peer that dials in is a leader or a candidate, so it has the Raft state
// and must prove that it holds the CA key stored there. This works even if the local log is empty or old. A peer that this
// host dials may be new and lack that key. It is enough that its certificate matches the host ID in its server ID. Only if
// its server ID is of the old kind, without a host ID, must it prove the key too.
func (v raftAdmissionView) checkPeer(p raftPeer) error {
	host := consensus.HostOf(p.server)
	switch {
	case host != "" && host != p.hostID:
		return fmt.Errorf("raft server %s belongs to another host", p.server)
	case p.recoveries != v.recoveries:
		return fmt.Errorf("the mesh was recovered %d times by the log of raft server %s, and %d times by this host's", p.recoveries, p.server, v.recoveries)
	case !p.provedKey && (p.isCaller || host == ""):
		return errors.New("the host has not proved that it is a raft server")
	case v.excludesServer(p.server):
		return fmt.Errorf("raft server %s is not in the configuration", p.server)
	}
	return nil
}

// excludesServer reports whether this host has the current Raft configuration, and server is not in it. It never excludes the
// leader, because a follower that catches up may lack the entry that added that server.
func (v raftAdmissionView) excludesServer(server string) bool {
	return HasRecentLeaderContact(v.status) && server != v.status.LeaderID &&
		!slices.ContainsFunc(v.status.Peers, func(p consensus.Peer) bool { return p.ID == server })
}

// AuthorityOf returns the mesh's CA from the log of a Raft server. It is the zero value if node is nil or has no log yet.
func AuthorityOf(node *consensus.Node) trust.Authority {
	if node == nil {
		return trust.Authority{}
	}
	return AuthorityIn(node.BootstrapState())
}

// AuthorityIn returns the mesh's CA from a state.
func AuthorityIn(state *state.State) trust.Authority {
	t := state.Trust()
	return trust.Authority{CertPEM: t.CACert, KeyPEM: t.CAKey}
}

// raftAdmissionView returns the facts by which this host currently admits Raft connections.
func (r *Roster) raftAdmissionView() raftAdmissionView {
	var v raftAdmissionView
	if node := r.raft.Node(); node != nil {
		v.status = node.Status()
	}
	v.recoveries = state.RecoveryCountInLogIndex(cmp.Or(v.status.LogEnd, r.assignments.Current().Index))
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
	if why := r.WhyNotMember(cs); why != "" {
		return p, errors.New(why)
	}

	p = raftPeer{hostID: CertID(cs.PeerCertificates[0]), isCaller: true}
	var hello raftHello
	if p.provedKey, err = r.self.Identity.ReceiveAndVerify(conn, raftCall, &hello); err != nil {
		return p, err
	}
	p.server, p.recoveries = hello.Server, hello.Recoveries
	if err := r.raftAdmissionView().checkPeer(p); err != nil {
		return p, err
	}

	node, answer := r.raft.Node(), r.raftHello()
	if node != nil && hello.Alone {
		if _, votes := node.Status().Voters(); !votes {
			answer.Tail = new(node.LogFingerprint())
		}
	}
	if err := trust.Send(conn, AuthorityOf(node), raftAnswer, answer); err != nil || answer.Tail == nil {
		return p, err
	}

	var diverged bool
	if _, err := r.self.Identity.ReceiveAndVerify(conn, raftVerdict, &diverged); err != nil || !diverged {
		return p, err
	}
	return p, errors.Join(errDiverged, r.raft.discardServer(ctx, node, errDiverged.Error()))
}

var errDiverged = errors.New("the log of the only voter was put back from a backup, and the non-voter has other entries")

// handshakeOutboundRaft runs the handshake of a Raft connection that this host has opened. It authenticates this host as a
// Raft server by signing with the CA key, and checks that the peer is the intended server.
func (r *Roster) handshakeOutboundRaft(conn *tls.Conn, server string) (p raftPeer, err error) {
	cs := conn.ConnectionState()
	p = raftPeer{hostID: CertID(cs.PeerCertificates[0]), server: server}
	if err := trust.Send(conn, AuthorityOf(r.raft.Node()), raftCall, r.raftHello()); err != nil {
		return p, err
	}
	var hello raftHello
	if p.provedKey, err = r.self.Identity.ReceiveAndVerify(conn, raftAnswer, &hello); err != nil {
		return p, err
	}
	if hello.Server != server {
		return p, errors.New("another raft server has that address")
	}
	p.recoveries = hello.Recoveries
	if err := r.sendLogDivergenceVerdict(conn, hello.Tail); err != nil {
		return p, err
	}

	v := r.raftAdmissionView()
	v.status = consensus.Status{} // skip the membership check: Raft may dial a removed server to notify it of its removal
	return p, v.checkPeer(p)
}

// sendLogDivergenceVerdict tells a non-voter whether its log has diverged, if the non-voter has sent its tail. It returns
// errDiverged if so.
func (r *Roster) sendLogDivergenceVerdict(conn *tls.Conn, tail *consensus.LogFingerprint) error {
	node := r.raft.Node()
	if tail == nil || node == nil {
		return nil
	}
	diverged := node.LogDivergesFrom(*tail)
	if err := trust.Send(conn, trust.Authority{}, raftVerdict, diverged); err != nil || !diverged {
		return err
	}
	return errDiverged
}
