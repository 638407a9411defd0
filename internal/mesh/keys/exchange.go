package keys

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/trust"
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

	Recoveries uint64 `json:"recoveries,omitempty"` // number of quorum recoveries in the sender's Raft log; see state.RecoveryCountInLogIndex

	GossipAddr string `json:"gossip_addr,omitempty"` // the sender's gossip address; set only if Fresh is true

	Cert    []byte                 `json:"cert,omitempty"` // the renewed certificate, PEM-encoded
	Gossip  *trust.GossipKeys      `json:"gossip,omitempty"`
	Gone    *state.HostAssignments `json:"gone,omitempty"` // the final assignments of a removed host
	Refused string                 `json:"refused,omitempty"`
}

// requestKeysFrom requests keys from the host at addr, and may set this host's mesh time from the answer.
func (mgr *Manager) requestKeysFrom(ctx context.Context, addr string) (keysAnswer, error) {
	ctx, cancel := context.WithTimeout(ctx, mgr.cfg.Mesh.Pace.ScaleByLoad(exchangeTimeout))
	defer cancel()
	raw, err := mgr.cfg.Mesh.Links.Dial(ctx, addr, trust.ALPNKeys)
	if err != nil {
		return keysAnswer{}, err
	}
	conn := raw.(*tls.Conn)
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()

	if err := trust.Send(conn, trust.Authority{}, purposeRequest, keysRequest{Renew: mgr.isRenewalDue()}); err != nil {
		return keysAnswer{}, err
	}

	var a keysAnswer
	sealed, err := mgr.id.ReceiveAndVerify(conn, purposeAnswer, &a)
	if err != nil || !sealed {
		return keysAnswer{Voters: a.Voters}, err
	}
	if now := time.UnixMilli(a.Now); shouldAdoptTime(mgr.id.ExpiryCheckTime(), now, conn.ConnectionState().PeerCertificates[0].NotAfter, a.Fresh) {
		mgr.id.SetExpiryCheckTime(now)
	}
	return a, nil
}

// Serve answers the requests that arrive at a listener of trust.ALPNKeys, until ctx ends.
func (mgr *Manager) Serve(ctx context.Context, l net.Listener) error {
	return mesh.Serve(ctx, l, func(conn *tls.Conn) {
		defer conn.Close()
		var req keysRequest
		err := conn.SetDeadline(time.Now().Add(mgr.cfg.Mesh.Pace.ScaleByLoad(exchangeTimeout)))
		if err == nil {
			_, err = mgr.id.ReceiveAndVerify(conn, purposeRequest, &req)
		}
		if err == nil {
			a := mgr.issuer.answer(conn.ConnectionState().PeerCertificates[0], req.Renew)
			err = trust.Send(conn, mesh.AuthorityOf(mgr.cfg.Mesh.Raft.Node()), purposeAnswer, a)
		}
		if err != nil {
			mgr.cfg.Logger.Debug("answer a request for certificate and gossip keys", "from", conn.RemoteAddr(), "error", err)
		}
	})
}

// issuer answers the requests of hosts for certificates and gossip keys.
type issuer struct {
	mesh         mesh.Membership
	assignments  mesh.Assignments
	certLifetime time.Duration
	leading      func() bool
	log          *slog.Logger
}

// answer builds the reply to a host that asks for gossip keys or a new certificate. The host's current certificate must have
// been verified, but may have expired. A new certificate is issued only if this host is a voter in contact with the leader.
// Without that contact, it might not know that the requester has been removed from the mesh.
func (i *issuer) answer(cert *x509.Certificate, renew bool) keysAnswer {
	id, node := i.mesh.Self.Identity, i.mesh.Raft.Node()
	a := keysAnswer{Voters: voterAddrs(i.mesh)}
	if node == nil || node.BootstrapState().MeshID() == "" {
		return a
	}

	// Check leadership before reading the state. A true result means that all earlier log entries have been applied, so the
	// state read below is current.
	leads := i.leading()
	st, current, now, hostID := node.Status(), node.State(), id.ExpiryCheckTime(), mesh.CertID(cert)
	a.Now, a.Recoveries = now.UnixMilli(), state.RecoveryCountInLogIndex(st.LogEnd)
	if gone, ok := current.AssignmentsOfRemovedHost(hostID); ok {
		gone.Term = st.Term
		return keysAnswer{Now: a.Now, Recoveries: a.Recoveries, Gone: &gone, Refused: refusedRemoved}
	}
	if i.mesh.Roster.Revoked(hostID) {
		return keysAnswer{Now: a.Now, Recoveries: a.Recoveries, Refused: refusedRemoved}
	}

	h, named := current.Host(cert.Subject.CommonName)
	enrolled := named && h.ID == hostID
	a.Gossip = gossipKeysFor(enrolled, leads, current, id.GossipKeys(), i.assignments.Current())
	switch {
	case !mesh.HasRecentLeaderContact(st):
		return a
	case !enrolled:
		return keysAnswer{
			Now: a.Now, Recoveries: a.Recoveries, Voters: a.Voters,
			Refused: "the mesh does not list this host: run ganglion leave here, then join again",
		}
	}

	ip, port := i.mesh.Pool.LocalAddr()
	a.Fresh, a.Leads, a.GossipAddr = true, leads, net.JoinHostPort(ip, strconv.Itoa(port))
	if renew || !now.Before(trust.RenewalTime(cert)) {
		a.Cert, a.Refused = i.sign(cert)
	}
	return a
}

const refusedRemoved = "this host was removed from the mesh"

// gossipKeysFor returns the gossip keys to give to a requesting host, or nil. Normally an enrolled host gets the keys from
// the Raft state. After a restart without a leader, that state can be older than this server's local keys. The local keys
// are then handed out, provided that the stored assignments are as recent and list every removed host. The caller checks
// that list, so a host removed before a key rotation never gets the new key.
func gossipKeysFor(enrolled, isLeader bool, st *state.State, localKeys trust.GossipKeys, assigned state.HostAssignments) *trust.GossipKeys {
	t := st.Trust()
	switch {
	case !isLeader && localKeys.Step > t.Rotation.Step && localKeys.Step <= assigned.GossipStep && len(assigned.Revoked) < state.MaxRevoked:
		return &localKeys
	case enrolled:
		return &trust.GossipKeys{Step: t.Rotation.Step, Primary: t.GossipKey, Other: t.Rotation.Other}
	}
	return nil
}

// renewOwnCertificate lets a Raft server sign its own new certificate when it reaches no leader. This breaks a deadlock: if
// all voters were down until their certificates expired, they need valid ones before they can elect a leader.
func (i *issuer) renewOwnCertificate() (a keysAnswer) {
	if node := i.mesh.Raft.Node(); node != nil && mesh.InQuorum(node.Status()) {
		a.Cert, a.Refused = i.sign(i.mesh.Self.Identity.Certificate())
	}
	return a
}

// sign returns a new certificate, or why there is none.
func (i *issuer) sign(old *x509.Certificate) (cert []byte, refused string) {
	node := i.mesh.Raft.Node()
	if node == nil {
		return nil, "the Raft server of host " + i.mesh.Self.Name + " has ended"
	}
	cert, err := mesh.AuthorityOf(node).Renew(old, i.mesh.Self.Identity.ExpiryCheckTime(), i.certLifetime)
	if err != nil {
		i.log.Warn("renew certificate", "host", old.Subject.CommonName, "error", err)
		return nil, "host " + i.mesh.Self.Name + " cannot sign; see its log"
	}
	return cert, ""
}
