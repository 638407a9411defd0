package trust

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"time"
)

// Credentials hold the certificate and the keys that make a host a member of a mesh. They are stored on its disk and
// never printed.
type Credentials struct {
	MeshID    string `json:"mesh_id"`
	MeshName  string `json:"mesh_name"`
	Host      string `json:"host"`
	HostID    string `json:"host_id"` // made by the host itself; distinguishes a re-join from a second host of the same name
	Role      string `json:"role"`
	CertPEM   []byte `json:"cert"`
	KeyPEM    []byte `json:"key"`
	CAPEM     []byte `json:"ca"`
	GossipKey []byte `json:"gossip_key,omitempty"`

	// GossipStep and GossipOther hold the state of a gossip key rotation; see GossipKeys.
	GossipStep  uint64 `json:"gossip_step,omitempty"`
	GossipOther []byte `json:"gossip_other,omitempty"`
}

// LogValue keeps the keys out of logs.
func (c Credentials) LogValue() slog.Value { return slog.StringValue(c.String()) }

// String keeps the keys out of formatted output.
func (c Credentials) String() string { return "credentials of " + c.peer().String() }

// GoString keeps the keys out of %#v.
func (c Credentials) GoString() string { return c.String() }

func (c Credentials) peer() Peer { return Peer{MeshID: c.MeshID, Role: c.Role, Host: c.Host} }

// Identity holds a host's or operator's credentials, checked and ready for TLS. Its
// certificate and gossip keys can be replaced; its key and name cannot. It is safe for concurrent use.
type Identity struct {
	cred    Credentials
	peer    Peer
	chain   tls.Certificate
	anchor  trustAnchor
	mutable *mutableIdentity // holds cred and chain as updated by renewals; read them through Identity.current
}

// NewIdentity validates credentials and returns their Identity. The key must match the certificate, and the certificate
// must be signed by the CA and name this mesh, role and host.
func NewIdentity(c Credentials) (*Identity, error) {
	ca, err := parseCert(c.CAPEM)
	if err != nil {
		return nil, fmt.Errorf("check identity: authority: %w", err)
	}
	trust, err := newTrustAnchor(ca)
	if err != nil {
		return nil, fmt.Errorf("check identity: authority: %w", err)
	}

	leaf, err := parseCert(c.CertPEM)
	if err != nil {
		return nil, fmt.Errorf("check identity: %w", err)
	}
	if err := checkLeaf(trust, leaf, c.peer()); err != nil {
		return nil, fmt.Errorf("check identity: %w", err)
	}

	key, err := parseKey(c.KeyPEM)
	if err != nil {
		return nil, fmt.Errorf("check identity: %w", err)
	}
	if !sameKey(leaf.PublicKey, key.Public()) {
		return nil, errors.New("check identity: the key is not the certificate's")
	}

	return &Identity{
		cred: c,
		peer: c.peer(),
		// The chain includes the CA, so that a joining host can compare it with the hash in its token.
		chain:   tls.Certificate{Certificate: [][]byte{leaf.Raw, ca.Raw}, PrivateKey: key, Leaf: leaf},
		anchor:  trust,
		mutable: &mutableIdentity{},
	}, nil
}

// checkLeaf verifies that this side's own certificate is signed by the CA, and names exactly the expected mesh, role and
// host. It ignores expiry: a host with an expired certificate must still start, and it is up to the other hosts to refuse
// it.
func checkLeaf(trust trustAnchor, leaf *x509.Certificate, want Peer) error {
	usage := x509.ExtKeyUsageClientAuth // every role has client usage; only hosts also have server usage
	if err := trust.verifyAt(leaf, usage, leaf.NotBefore); err != nil {
		return err
	}
	got, err := peerOfCert(leaf)
	if err != nil {
		return err
	}
	if got != want || got.MeshID != trust.meshID {
		return fmt.Errorf("the certificate is for %s, not for %s", got, want)
	}
	return nil
}

// sameKey reports whether two public keys are equal. It supports ECDSA and Ed25519, the two kinds that the CA signs.
func sameKey(a, b any) bool {
	switch a := a.(type) {
	case *ecdsa.PublicKey:
		return a.Equal(b)
	case ed25519.PublicKey:
		return a.Equal(b)
	}
	return false
}

// Peer returns this identity as other hosts see it.
func (i *Identity) Peer() Peer { return i.peer }

// Credentials returns the identity's credentials. The caller must not change the slices.
func (i *Identity) Credentials() Credentials { return i.current().cred }

// Expires returns when the current certificate expires. Other hosts refuse the identity after that.
func (i *Identity) Expires() time.Time { return i.Certificate().NotAfter }
