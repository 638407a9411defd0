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
	// exchangeTimeout bounds one request and its answer.
	exchangeTimeout = 3 * time.Second
)

// keysRequest is the only message that a host sends on a trust.ALPNKeys connection.
type keysRequest struct {
	Renew bool `json:"renew,omitempty"`
}

// keysAnswer is the reply to a keysRequest. If it is not signed by the mesh's CA, the receiver must ignore every field
// except Voters.
type keysAnswer struct {
	Voters []string `json:"voters,omitempty"` // mesh addresses to ask next

	Now   int64 `json:"now,omitempty"`   // the sender's mesh time (see meshClock), in Unix milliseconds
	Fresh bool  `json:"fresh,omitempty"` // the sender is in contact with the leader
	Leads bool  `json:"leads,omitempty"` // the sender is the leader

	Recoveries uint64 `json:"recoveries,omitempty"` // number of quorum recoveries in the sender's Raft log; see topology.Recoveries

	GossipAddr string `json:"gossip_addr,omitempty"` // the sender's gossip address; set only if Fresh is true

	Cert    []byte                    `json:"cert,omitempty"` // the renewed certificate, PEM-encoded
	Gossip  *trust.GossipKeys         `json:"gossip,omitempty"`
	Gone    *topology.HostAssignments `json:"gone,omitempty"` // the final assignments of a removed host
	Refused string                    `json:"refused,omitempty"`
}

// requestKeysFrom requests keys from the host at addr, and may set this host's mesh time from the answer.
func (k *Keeper) requestKeysFrom(ctx context.Context, addr string) (keysAnswer, error) {
	ctx, cancel := context.WithTimeout(ctx, k.cfg.Mesh.Pace.Stretch(exchangeTimeout))
	defer cancel()
	raw, err := k.cfg.Mesh.Links.Dial(ctx, addr, trust.ALPNKeys)
	if err != nil {
		return keysAnswer{}, err
	}
	conn := raw.(*tls.Conn)
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()

	if err := trust.Send(conn, trust.Authority{}, purposeRequest, keysRequest{Renew: k.isRenewalDue()}); err != nil {
		return keysAnswer{}, err
	}

	var a keysAnswer
	sealed, err := k.id.Receive(conn, purposeAnswer, &a)
	if err != nil || !sealed {
		return keysAnswer{Voters: a.Voters}, err
	}
	if now := time.UnixMilli(a.Now); shouldAdoptTime(k.id.Now(), now, conn.ConnectionState().PeerCertificates[0].NotAfter, a.Fresh) {
		k.id.SetTime(now)
	}
	return a, nil
}

// Serve answers the requests that arrive at a listener of trust.ALPNKeys, until ctx ends.
func (k *Keeper) Serve(ctx context.Context, l net.Listener) error {
	return mesh.Serve(ctx, l, func(conn *tls.Conn) {
		defer conn.Close()
		var req keysRequest
		err := conn.SetDeadline(time.Now().Add(k.cfg.Mesh.Pace.Stretch(exchangeTimeout)))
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

// issuer answers the requests of hosts for certificates and gossip keys.
type issuer struct {
	mesh        mesh.Membership
	assignments mesh.Assignments
	life        time.Duration
	leading     func() bool
	log         *slog.Logger
}

// answer builds the reply to a host that asks for gossip keys or a new certificate. The host's current certificate must have
// been verified, but may have expired. A new certificate is issued only if this host is a voter in contact with the leader.
// Without that contact, it might not know that the requester has been removed from the mesh.
func (s *issuer) answer(cert *x509.Certificate, renew bool) keysAnswer {
	id, node := s.mesh.Self.Identity, s.mesh.Raft.Node()
	a := keysAnswer{Voters: voterAddrs(s.mesh)}
	if node == nil || node.Founded().MeshID() == "" {
		return a
	}

	// Check leadership before reading the state. A true result means that all earlier log entries have been applied, so the
	// state read below is current.
	leads := s.leading()
	st, state, now, hostID := node.Status(), node.State(), id.Now(), mesh.CertID(cert)
	a.Now, a.Recoveries = now.UnixMilli(), topology.Recoveries(st.LogEnd)
	if gone, ok := state.Farewell(hostID); ok {
		gone.Term = st.Term
		return keysAnswer{Now: a.Now, Recoveries: a.Recoveries, Gone: &gone, Refused: refusedRemoved}
	}
	if s.mesh.Roster.Revoked(hostID) {
		return keysAnswer{Now: a.Now, Recoveries: a.Recoveries, Refused: refusedRemoved}
	}

	h, named := state.Host(cert.Subject.CommonName)
	enrolled := named && h.ID == hostID
	a.Gossip = gossipKeysFor(enrolled, leads, state, id.GossipKeys(), s.assignments.Current())
	switch {
	case !mesh.FreshVoter(st):
		return a
	case !enrolled:
		return keysAnswer{Now: a.Now, Recoveries: a.Recoveries, Voters: a.Voters, Refused: "the mesh does not list this host: run ganglion leave here, then join again"}
	}

	ip, port := s.mesh.Pool.LocalAddr()
	a.Fresh, a.Leads, a.GossipAddr = true, leads, net.JoinHostPort(ip, strconv.Itoa(port))
	if renew || !now.Before(trust.Due(cert)) {
		a.Cert, a.Refused = s.sign(cert)
	}
	return a
}

const refusedRemoved = "this host was removed from the mesh"

// gossipKeysFor returns the gossip keys to give to a requesting host, or nil. Normally an enrolled host gets the keys from
// the Raft state. After a restart without a leader, that state can be older than this server's local keys. The local keys
// are then handed out, provided that the stored assignments are as recent and list every removed host. The caller checks
// that list, so a host removed before a key rotation never gets the new key.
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

// renewOwnCertificate lets a Raft server sign its own new certificate when it reaches no leader. This breaks a deadlock: if
// all voters were down until their certificates expired, they need valid ones before they can elect a leader.
func (s *issuer) renewOwnCertificate() (a keysAnswer) {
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

// LifeIn returns the lifetime to give a host certificate, normally the configured one. While the mesh's feature level is
// below topology.AccessLevel, it returns trust.LongLife instead. The voters could then still be downgraded to a release that
// cannot renew certificates.
func LifeIn(state *topology.State, life time.Duration) time.Duration {
	if state.Level() < topology.AccessLevel {
		return trust.LongLife
	}
	return life
}
