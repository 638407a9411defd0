package trust

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"time"
)

// The protocols of the mesh port, as ALPN names them.
const (
	ALPNRaft = "ganglion-raft/2" // both ends first prove that they are Raft servers
	ALPNH2   = "h2"
	ALPNNATS = "ganglion-nats/1" // NATS client protocol, with which another host subscribes to events
	ALPNJoin = "ganglion-join/1"

	// ALPNKeys renews certificates and distributes gossip keys. Both ends prove that they hold the key of a host's
	// certificate, which may have expired.
	ALPNKeys = "ganglion-keys/1"
)

// dialTimeout limits a connect together with its handshake, unless the caller's context ends sooner.
const dialTimeout = 5 * time.Second

// trustAnchor is the single CA that an identity trusts.
type trustAnchor struct {
	ca     *x509.Certificate
	pool   *x509.CertPool
	meshID string
}

func newTrustAnchor(ca *x509.Certificate) (trustAnchor, error) {
	meshID, err := meshIDOfCA(ca)
	if err != nil {
		return trustAnchor{}, err
	}
	pool := x509.NewCertPool()
	pool.AddCert(ca)
	return trustAnchor{ca: ca, pool: pool, meshID: meshID}, nil
}

// verifyAt verifies that the CA directly signed leaf for the usage, and that neither has expired at now.
func (a trustAnchor) verifyAt(leaf *x509.Certificate, usage x509.ExtKeyUsage, now time.Time) error {
	// Only expiry is enforced. A certificate that is "not yet valid" means that this host's clock is behind, never that
	// the CA was wrong to sign it.
	for _, c := range []*x509.Certificate{leaf, a.ca} {
		if now.Before(c.NotBefore) {
			now = c.NotBefore
		}
	}
	_, err := leaf.Verify(x509.VerifyOptions{Roots: a.pool, CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{usage}})
	return err
}

// verifyPeer verifies the other end of a connection. Its certificate must be signed by the mesh's CA for the given usage,
// belong to this mesh, and carry one of the allowed roles. An expired certificate is refused, except on ALPNKeys, the
// protocol that renews certificates.
func (a trustAnchor) verifyPeer(cs tls.ConnectionState, usage x509.ExtKeyUsage, allowedRoles []string, now time.Time) error {
	if cs.Version != tls.VersionTLS13 {
		return errors.New("verify peer: not TLS 1.3")
	}
	if len(cs.PeerCertificates) == 0 {
		return ErrNoPeer
	}
	leaf := cs.PeerCertificates[0]
	if leaf.IsCA {
		return errors.New("verify peer: it showed an authority's certificate as its own")
	}
	if err := a.verifyAt(leaf, usage, leaf.NotBefore); err != nil {
		return fmt.Errorf("verify peer: not of this mesh: %w", err)
	}

	peer, err := peerOfCert(leaf)
	if err != nil {
		return err
	}
	if cs.NegotiatedProtocol == ALPNKeys {
		now = leaf.NotBefore
	}
	if err := checkNotExpired(leaf, peer, now); err != nil {
		return fmt.Errorf("verify peer: %w", err)
	}
	if err := a.verifyAt(leaf, usage, now); err != nil {
		return fmt.Errorf("verify peer: %w", err)
	}

	if peer.MeshID != a.meshID {
		return fmt.Errorf("verify peer: %s is of another mesh than %s", peer, a.meshID)
	}
	switch {
	case slices.Contains(allowedRoles, peer.Role):
		return nil
	case peer.Role == RoleWorker && usage == x509.ExtKeyUsageServerAuth:
		return fmt.Errorf("verify peer: host %s %w", peer.Host, ErrWorker)
	}
	return fmt.Errorf("verify peer: %s may not speak this protocol in its role", peer)
}

// ErrWorker means that a connection was refused because its server is a worker.
var ErrWorker = errors.New("is a worker, which serves no operators and admits no hosts; use a host that is no worker")

// allowedCallerRoles returns the roles that may call a protocol at this host. The default is agents only.
func (i *Identity) allowedCallerRoles(proto string) []string {
	switch worker := i.peer.Role == RoleWorker; {
	case worker && proto == ALPNH2, !worker && proto == ALPNKeys:
		return []string{RoleAgent, RoleWorker}
	case worker:
		return nil
	case proto == ALPNH2:
		return []string{RoleAgent, RoleWorker, RoleOperator, RoleToken}
	}
	return []string{RoleAgent}
}

// ServerTLS returns the TLS 1.3 configuration of a listener for the ALPN protocols protos. The handshake checks the
// client's mesh, and its role for the protocol that it chose. Only ALPNJoin accepts clients without a certificate. If
// protos is empty, ALPN is not used and clients must be agents.
func (i *Identity) ServerTLS(protos ...string) *tls.Config {
	protos = slices.Clone(protos)
	return &tls.Config{
		MinVersion:     tls.VersionTLS13,
		GetCertificate: i.serverCertificate,
		NextProtos:     protos,
		// The chain is verified in VerifyConnection, which runs always and knows
		// the protocol; ClientCAs is a hint to the client.
		ClientAuth:             tls.RequestClientCert,
		ClientCAs:              i.anchor.pool,
		SessionTicketsDisabled: true, // so that no client can connect without a full handshake
		VerifyConnection: func(cs tls.ConnectionState) error {
			proto := cs.NegotiatedProtocol
			if len(protos) > 0 && !slices.Contains(protos, proto) {
				return errors.New("verify peer: the peer requested no protocol of this port")
			}
			if proto == ALPNJoin && len(protos) > 0 {
				return rejectClientCertOnJoin(cs)
			}
			return i.anchor.verifyPeer(cs, x509.ExtKeyUsageClientAuth, i.allowedCallerRoles(proto), i.ExpiryCheckTime())
		},
	}
}

// rejectClientCertOnJoin refuses a client certificate on ALPNJoin. That protocol verifies no certificates, and PeerOf must never
// read an unverified one.
func rejectClientCertOnJoin(cs tls.ConnectionState) error {
	if len(cs.PeerCertificates) > 0 {
		return errors.New("verify peer: a join must not present a certificate")
	}
	return nil
}

// ClientTLS returns the TLS 1.3 configuration for calling an agent of the mesh with one of the ALPN protocols protos. If
// protos is empty, ALPN is not used. The handshake checks that the server is an agent of the mesh. It ignores the dialled
// address, because addresses change; a caller that wants one particular host checks PeerOf. A worker is refused as a server,
// because it could falsely claim in gossip to be the leader. A worker may still connect to itself.
func (i *Identity) ClientTLS(protos ...string) *tls.Config {
	return i.clientTLS(protos, func(leaf *x509.Certificate) string {
		if i.peer.Role == RoleWorker && sameKey(leaf.PublicKey, i.Certificate().PublicKey) {
			return RoleWorker
		}
		return RoleAgent
	})
}

// WorkerTLS is like ClientTLS, for calling the API of a worker. The caller checks with PeerOf that
// the server is the worker that it means.
func (i *Identity) WorkerTLS() *tls.Config {
	return i.clientTLS([]string{ALPNH2}, func(*x509.Certificate) string { return RoleWorker })
}

// clientTLS returns a client configuration that requires the server to have a certain role. The callback chooses that role,
// given the server's certificate.
func (i *Identity) clientTLS(protos []string, role func(*x509.Certificate) string) *tls.Config {
	protos = slices.Clone(protos)
	return &tls.Config{
		MinVersion:           tls.VersionTLS13,
		GetClientCertificate: i.clientCertificate,
		NextProtos:           protos,
		RootCAs:              i.anchor.pool,
		// Host names do not identify a peer: VerifyConnection verifies the chain itself, and the
		// mesh and role.
		InsecureSkipVerify: true,
		VerifyConnection: func(cs tls.ConnectionState) error {
			if len(protos) > 0 && !slices.Contains(protos, cs.NegotiatedProtocol) {
				return fmt.Errorf("verify peer: it does not speak %v", protos)
			}
			if len(cs.PeerCertificates) == 0 {
				return ErrNoPeer
			}
			return i.anchor.verifyPeer(cs, x509.ExtKeyUsageServerAuth, []string{role(cs.PeerCertificates[0])}, i.ExpiryCheckTime())
		},
	}
}

// PeerTLS returns one configuration for both ends of a connection between
// agents, for servers that take a single one for listening and dialling (NATS
// routes). It uses no ALPN, and either end must be an agent of the mesh.
func (i *Identity) PeerTLS() *tls.Config {
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		GetCertificate:         i.serverCertificate,
		GetClientCertificate:   i.clientCertificate,
		RootCAs:                i.anchor.pool,
		ClientCAs:              i.anchor.pool,
		ClientAuth:             tls.RequireAnyClientCert,
		SessionTicketsDisabled: true,
		InsecureSkipVerify:     true, // VerifyConnection checks the chain, mesh and role instead of a host name
		VerifyConnection: func(cs tls.ConnectionState) error {
			// The callback does not know whether it runs on the client or on the server. Agents' certificates are valid
			// for both usages, so it can require both.
			roles := []string{RoleAgent}
			return errors.Join(
				i.anchor.verifyPeer(cs, x509.ExtKeyUsageServerAuth, roles, i.ExpiryCheckTime()),
				i.anchor.verifyPeer(cs, x509.ExtKeyUsageClientAuth, roles, i.ExpiryCheckTime()))
		},
	}
}

// Dial connects to an agent's mesh port at addr (host:port), and returns once the handshake has verified the agent. It gives
// up after 5 s, or when ctx ends. Identify the agent with PeerOf(conn.ConnectionState()).
func (i *Identity) Dial(ctx context.Context, addr, proto string) (*tls.Conn, error) {
	return dialTLS(ctx, addr, i.ClientTLS(proto))
}

func dialTLS(ctx context.Context, addr string, cfg *tls.Config) (*tls.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	conn, err := (&tls.Dialer{Config: cfg}).DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("dial %s: %w", addr, err)
	}
	return conn.(*tls.Conn), nil
}

// HTTPTransport returns a transport that calls agents by HTTP/2 over mutual TLS. URLs use https, with the address of
// the mesh port as their host. Pings detect a silent server within 10 s, also in the middle of a stream.
func (i *Identity) HTTPTransport() *http.Transport {
	return &http.Transport{
		DialTLSContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return i.Dial(ctx, addr, ALPNH2)
		},
		// Refuse plain http URLs, so that no unencrypted request leaves the host.
		DialContext: func(_ context.Context, _, addr string) (net.Conn, error) {
			return nil, fmt.Errorf("dial %s: the mesh port speaks https only", addr)
		},
		ForceAttemptHTTP2: true,
		IdleConnTimeout:   90 * time.Second,
		HTTP2:             &http.HTTP2Config{SendPingTimeout: 5 * time.Second, PingTimeout: 5 * time.Second},
	}
}
