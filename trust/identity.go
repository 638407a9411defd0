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

// Credentials make a host a member. They are kept on its disk and never printed.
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

	// GossipStep and GossipOther complete GossipKey, see GossipKeys.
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
	cred  Credentials
	peer  Peer
	chain tls.Certificate
	trust anchor
	live  *live // supersedes cred and chain, see current
}

// NewIdentity checks that the parts belong together: the key is the
// certificate's, the authority signed it, and it names this mesh, role and host.
func NewIdentity(c Credentials) (*Identity, error) {
	ca, err := parseCert(c.CAPEM)
	if err != nil {
		return nil, fmt.Errorf("check identity: authority: %w", err)
	}
	trust, err := newAnchor(ca)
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
		// The authority is part of the chain, so that a joiner can pin it.
		chain: tls.Certificate{Certificate: [][]byte{leaf.Raw, ca.Raw}, PrivateKey: key, Leaf: leaf},
		trust: trust,
		live:  &live{},
	}, nil
}

// checkLeaf verifies a certificate of our own: signed by the authority, and for exactly
// want. Its expiry is not checked: an expired host must still start, and its peers are the
// ones to refuse it.
func checkLeaf(trust anchor, leaf *x509.Certificate, want Peer) error {
	usage := x509.ExtKeyUsageClientAuth // agents have both, operators this one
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

// sameKey compares public keys of the two kinds that authorities sign.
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

// Expires returns when peers will refuse this identity.
func (i *Identity) Expires() time.Time { return i.Certificate().NotAfter }
