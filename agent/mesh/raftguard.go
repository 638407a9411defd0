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

// The purposes of the messages that open a connection of trust.ALPNRaftProved.
const (
	raftCall    = "raft call"
	raftAnswer  = "raft answer"
	raftVerdict = "raft verdict" // follows an answer with a Tail
)

// raftHello names the Raft server of its sender.
type raftHello struct {
	Server     string `json:"server"`
	Recoveries uint64 `json:"recoveries,omitempty"` // of its log, see topology.Recoveries

	// A caller that is the only voter sets Alone. A non-voter then answers with its Tail, and gets the
	// verdict whether its log has diverged.
	Alone bool            `json:"alone,omitempty"`
	Tail  *consensus.Tail `json:"tail,omitempty"`
}

// raftPeer is the other end of a Raft connection.
type raftPeer struct {
	hostID string // from its certificate
	server string // the id that it claims, or that was dialled; empty for a caller of an earlier release
	sealed bool   // it has proved that it holds the authority's key
	calls  bool   // it has opened the connection

	recoveries uint64
}

// raftView is this host's knowledge of the Raft servers.
type raftView struct {
	strict bool             // every server of the mesh proves itself
	blind  bool             // this host has neither a log nor assignments, so strict is unknown
	status consensus.Status // of its server

	recoveries uint64 // of its log, or of its assignments while the log is empty
}

// check returns why a peer may not speak Raft with this host.
//
// A caller leads or campaigns, so it has the log and the authority's key in it. That proof needs no
// configuration: it works for a server whose log is empty or old. A server that is called may have
// no log yet. Its id names its host; an id of an earlier release does not, but that server has the key.
func (v raftView) check(p raftPeer) error {
	host := consensus.HostOf(p.server)
	switch {
	case host != "" && host != p.hostID:
		return fmt.Errorf("raft server %s belongs to another host", p.server)
	case p.recoveries != v.recoveries:
		return fmt.Errorf("the mesh was recovered %d times by the log of raft server %s, and %d times by this host's", p.recoveries, p.server, v.recoveries)
	case p.server == "" && !v.strict && !v.blind:
		return nil
	case p.calls && !p.sealed, !p.calls && !p.sealed && host == "" && v.strict:
		return errors.New("the host has not proved that it is a raft server")
	case v.excludes(p.server):
		return fmt.Errorf("raft server %s is not in the configuration", p.server)
	}
	return nil
}

// excludes reports whether this host knows the present configuration, and that it lacks a server.
// A follower that catches up may not have the entry that added its leader yet.
func (v raftView) excludes(server string) bool {
	return FreshVoter(v.status) && server != v.status.LeaderID &&
		!slices.ContainsFunc(v.status.Peers, func(p consensus.Peer) bool { return p.ID == server })
}

// AuthorityOf returns the mesh's authority from the log of a Raft server. It is the zero value if
// node is nil or has no log yet.
func AuthorityOf(node *consensus.Node) trust.Authority {
	if node == nil {
		return trust.Authority{}
	}
	return AuthorityIn(node.Founded())
}

// AuthorityIn returns the mesh's authority from a state.
func AuthorityIn(state *topology.State) trust.Authority {
	t := state.Trust()
	return trust.Authority{CertPEM: t.CACert, KeyPEM: t.CAKey}
}

// raftView returns this host's present knowledge of the Raft servers.
func (r *Roster) raftView() raftView {
	held := r.assignments.Current()
	v := raftView{strict: held.Level >= topology.AccessLevel, blind: held.MeshID == ""}
	if node := r.raft.Node(); node != nil {
		founded := node.Founded()
		v.strict = v.strict || founded.Level() >= topology.AccessLevel
		v.blind = v.blind && founded.MeshID() == ""
		v.status = node.Status()
	}
	v.recoveries = topology.Recoveries(cmp.Or(v.status.LogEnd, held.Index))
	return v
}

func (r *Roster) raftHello() raftHello {
	v := r.raftView()
	voters, votes := v.status.Voters()
	return raftHello{Server: r.raft.ServerID(), Recoveries: v.recoveries, Alone: votes && voters == 1}
}

// admitRaft identifies the caller of an accepted connection, and answers it if it is admitted.
func (r *Roster) admitRaft(ctx context.Context, conn *tls.Conn) (p raftPeer, err error) {
	cs := conn.ConnectionState()
	if why := r.Stranger(cs); why != "" {
		return p, errors.New(why)
	}
	p = raftPeer{hostID: CertID(cs.PeerCertificates[0]), calls: true}
	if cs.NegotiatedProtocol != trust.ALPNRaftProved {
		return p, r.raftView().check(p)
	}
	var hello raftHello
	if p.sealed, err = r.self.Identity.Receive(conn, raftCall, &hello); err != nil {
		return p, err
	}
	p.server, p.recoveries = hello.Server, hello.Recoveries
	if err := r.raftView().check(p); err != nil {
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
	return p, errors.Join(errDiverged, r.raft.drop(ctx, node, errDiverged.Error()))
}

var errDiverged = errors.New("the log of the only voter was put back from a backup, and the non-voter has other entries")

// greetRaft proves this host's server on a connection that it has opened, and checks that the peer
// is the server that is meant.
func (r *Roster) greetRaft(conn *tls.Conn, server string) (p raftPeer, err error) {
	cs := conn.ConnectionState()
	p = raftPeer{hostID: CertID(cs.PeerCertificates[0]), server: server}
	if cs.NegotiatedProtocol == trust.ALPNRaftProved {
		if err := trust.Send(conn, AuthorityOf(r.raft.Node()), raftCall, r.raftHello()); err != nil {
			return p, err
		}
		var hello raftHello
		if p.sealed, err = r.self.Identity.Receive(conn, raftAnswer, &hello); err != nil {
			return p, err
		}
		if hello.Server != server {
			return p, errors.New("another raft server has that address")
		}
		p.recoveries = hello.Recoveries
		if err := r.judgeTail(conn, hello.Tail); err != nil {
			return p, err
		}
	}
	v := r.raftView()
	v.status = consensus.Status{} // raft chose the server, and may have to notify it of its removal
	return p, v.check(p)
}

// judgeTail sends the verdict on the log of a non-voter, if that has asked for it.
func (r *Roster) judgeTail(conn *tls.Conn, tail *consensus.Tail) error {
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
