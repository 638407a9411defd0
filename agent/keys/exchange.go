package keys

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/trust"
)

const (
	purposeRequest = "keys request"
	purposeAnswer  = "keys answer"
	// exchangeTime bounds one request and its answer.
	exchangeTime = 3 * time.Second
)

// request is the one message that a host sends on a connection of trust.ALPNKeys.
type request struct {
	Renew bool `json:"renew,omitempty"`
}

// answer is the one message in return. Without the authority's seal only Voters counts.
type answer struct {
	Voters []string `json:"voters,omitempty"` // mesh addresses to ask next

	Now   int64 `json:"now,omitempty"`   // in Unix milliseconds, see meshClock
	Fresh bool  `json:"fresh,omitempty"` // the sender is in contact with the leader
	Leads bool  `json:"leads,omitempty"` // the sender is the leader

	Recoveries uint64 `json:"recoveries,omitempty"` // of the sender's log, see topology.Recoveries

	GossipAddr string `json:"gossip_addr,omitempty"` // of a sender that is Fresh

	Cert    []byte                    `json:"cert,omitempty"` // PEM
	Gossip  *trust.GossipKeys         `json:"gossip,omitempty"`
	Gone    *topology.HostAssignments `json:"gone,omitempty"` // the final assignments of a removed host
	Refused string                    `json:"refused,omitempty"`
}

// ask makes one exchange with the host at addr, and sets the clock by the answer.
func (k *Keeper) ask(ctx context.Context, addr string) (answer, error) {
	ctx, cancel := context.WithTimeout(ctx, k.cfg.Mesh.Pace.Stretch(exchangeTime))
	defer cancel()
	raw, err := k.cfg.Mesh.Links.Dial(ctx, addr, trust.ALPNKeys)
	if err != nil {
		return answer{}, err
	}
	conn := raw.(*tls.Conn)
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if err := trust.Send(conn, trust.Authority{}, purposeRequest, request{Renew: k.due()}); err != nil {
		return answer{}, err
	}
	var a answer
	sealed, err := k.id.Receive(conn, purposeAnswer, &a)
	if err != nil || !sealed {
		return answer{Voters: a.Voters}, err
	}
	if now := time.UnixMilli(a.Now); believes(k.id.Now(), now, conn.ConnectionState().PeerCertificates[0].NotAfter, a.Fresh) {
		k.id.SetTime(now)
	}
	return a, nil
}

// Serve answers the requests that arrive at a listener of trust.ALPNKeys, until ctx ends.
func (k *Keeper) Serve(ctx context.Context, l net.Listener) error {
	return mesh.Serve(ctx, l, func(conn *tls.Conn) {
		defer conn.Close()
		var req request
		err := conn.SetDeadline(time.Now().Add(k.cfg.Mesh.Pace.Stretch(exchangeTime)))
		if err == nil {
			_, err = k.id.Receive(conn, purposeRequest, &req)
		}
		if err == nil {
			a := k.issuer.answer(conn.ConnectionState().PeerCertificates[0], req.Renew)
			err = trust.Send(conn, mesh.AuthorityOf(k.cfg.Mesh.Raft.Node()), purposeAnswer, a)
		}
		if err != nil {
			k.cfg.Logger.Debug("answer a request for certificate and gossip keys", "from", conn.RemoteAddr(), "error", err)
		}
	})
}

// issuer decides what a host gets from this one.
type issuer struct {
	mesh        mesh.Membership
	assignments mesh.Assignments
	life        time.Duration
	leading     func() bool
	log         *slog.Logger
}

// answer returns the answer for the holder of a verified certificate, which may have ended. Only a
// voter that is in contact with the leader signs, because another may have missed a removal.
func (s *issuer) answer(cert *x509.Certificate, renew bool) answer {
	id, node := s.mesh.Self.Identity, s.mesh.Raft.Node()
	a := answer{Voters: voterAddrs(s.mesh)}
	if node == nil || node.Founded().MeshID() == "" {
		return a
	}
	leads := s.leading() // before the state is read: that of a leader is then current
	st, state, now, hostID := node.Status(), node.State(), id.Now(), mesh.CertID(cert)
	a.Now, a.Recoveries = now.UnixMilli(), topology.Recoveries(st.LogEnd)
	if gone, ok := state.Farewell(hostID); ok {
		gone.Term = st.Term
		return answer{Now: a.Now, Recoveries: a.Recoveries, Gone: &gone, Refused: refusedRemoved}
	}
	if s.mesh.Roster.Revoked(hostID) {
		return answer{Now: a.Now, Recoveries: a.Recoveries, Refused: refusedRemoved}
	}
	h, named := state.Host(cert.Subject.CommonName)
	enrolled := named && h.ID == hostID
	a.Gossip = gossipKeysFor(enrolled, leads, state, id.GossipKeys(), s.assignments.Current())
	switch {
	case !mesh.FreshVoter(st):
		return a
	case !enrolled:
		return answer{Now: a.Now, Recoveries: a.Recoveries, Voters: a.Voters, Refused: "the mesh does not list this host: run ganglion leave here, then join again"}
	}
	ip, port := s.mesh.Pool.LocalAddr()
	a.Fresh, a.Leads, a.GossipAddr = true, leads, net.JoinHostPort(ip, strconv.Itoa(port))
	if renew || !now.Before(trust.Due(cert)) {
		a.Cert, a.Refused = s.sign(cert)
	}
	return a
}

const refusedRemoved = "this host was removed from the mesh"

// gossipKeysFor returns the keys that a server may give a host which it does not know as removed, or
// nil. Its evidence must be as new as the keys: it then shows every removal from before their
// rotation. A server that has restarted without a leader has only its own keys and assignments.
func gossipKeysFor(enrolled, leads bool, state *topology.State, own trust.GossipKeys, held topology.HostAssignments) *trust.GossipKeys {
	t := state.Trust()
	switch {
	case !leads && own.Step > t.Rotation.Step && own.Step <= held.GossipStep && len(held.Revoked) < topology.MaxRevoked:
		return &own
	case enrolled:
		return &trust.GossipKeys{Step: t.Rotation.Step, Primary: t.GossipKey, Other: t.Rotation.Other}
	}
	return nil
}

// signOwn renews the certificate of a Raft server that reaches no leader. After all voters were off
// for long, none is elected until they have done so.
func (s *issuer) signOwn() (a answer) {
	if node := s.mesh.Raft.Node(); node != nil && mesh.InQuorum(node.Status()) {
		a.Cert, a.Refused = s.sign(s.mesh.Self.Identity.Certificate())
	}
	return a
}

// sign returns a new certificate, or why there is none.
func (s *issuer) sign(old *x509.Certificate) (cert []byte, refused string) {
	node := s.mesh.Raft.Node()
	if node == nil {
		return nil, "the Raft server of host " + s.mesh.Self.Name + " has ended"
	}
	cert, err := mesh.AuthorityOf(node).Renew(old, s.mesh.Self.Identity.Now(), LifeIn(node.Founded(), s.life))
	if err != nil {
		s.log.Warn("renew certificate", "host", old.Subject.CommonName, "error", err)
		return nil, "host " + s.mesh.Self.Name + " cannot sign; see its log"
	}
	return cert, ""
}

// LifeIn returns the life of a certificate that its host renews. Below topology.AccessLevel the
// voters may go back to a release that renews none, so the life is long.
func LifeIn(state *topology.State, life time.Duration) time.Duration {
	if state.Level() < topology.AccessLevel {
		return trust.LongLife
	}
	return life
}
