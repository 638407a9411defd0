package trust

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

// The roles that a certificate can carry.
const (
	// RoleAgent is a host of the mesh: it serves and calls every protocol.
	RoleAgent = "agent"
	// RoleOperator is a person or a script: it calls the API and serves nothing.
	RoleOperator = "operator"
	// RoleToken is the role of an operator who has logged in with a token, and has only that token's rights. The token's id
	// takes the place of the host name. Earlier releases, which give every operator all rights, refuse this role in the
	// handshake.
	RoleToken = "token"
	// RoleWorker is a host with limited trust, which only runs its own copies. Every protocol refuses it unless it is
	// explicitly allowed, and earlier releases always refuse it.
	RoleWorker = "worker"
)

// ErrNoPeer is returned by PeerOf for a connection whose other side showed no
// certificate: a join, or no TLS at all.
var ErrNoPeer = errors.New("identify peer: it showed no certificate")

// namePattern matches valid host names, roles, token ids and mesh ids.
var namePattern = lazyregexp.New(`^[a-z0-9][a-z0-9-]{0,62}$`)

// Peer identifies the holder of a certificate.
type Peer struct {
	MeshID string
	Role   string
	Host   string // host name; the operator's name for RoleOperator, the token's id for RoleToken
}

// URI returns spiffe://<mesh id>/<role>/<host>.
func (p Peer) URI() *url.URL {
	return &url.URL{Scheme: "spiffe", Host: p.MeshID, Path: "/" + p.Role + "/" + p.Host}
}

// IsHost reports whether the peer is a host of the mesh, a worker or not.
func (p Peer) IsHost() bool { return p.Role == RoleAgent || p.Role == RoleWorker }

func (p Peer) String() string { return p.URI().String() }

// validate reports the first part of p that is not a valid name.
func (p Peer) validate() error {
	for _, part := range []struct{ what, value string }{{"mesh id", p.MeshID}, {"role", p.Role}, {"host", p.Host}} {
		if !namePattern().MatchString(part.value) {
			return fmt.Errorf("%s %q: want lower-case letters, digits and dashes, at most 63", part.what, part.value)
		}
	}
	return nil
}

// PeerOf returns the identity of the other end of a connection. The result is verified only if the connection uses a
// TLS configuration of an Identity.
func PeerOf(cs tls.ConnectionState) (Peer, error) {
	if len(cs.PeerCertificates) == 0 {
		return Peer{}, ErrNoPeer
	}
	return peerOfCert(cs.PeerCertificates[0])
}

// peerOfCert returns the identity in the single URI of a host's or operator's certificate. It accepts only the
// canonical form, so that one identity never has two spellings.
func peerOfCert(cert *x509.Certificate) (Peer, error) {
	if len(cert.URIs) != 1 {
		return Peer{}, fmt.Errorf("identify peer: its certificate has %d URIs, want one spiffe URI", len(cert.URIs))
	}
	uri := cert.URIs[0]
	role, host, _ := strings.Cut(strings.TrimPrefix(uri.Path, "/"), "/")
	p := Peer{MeshID: uri.Host, Role: role, Host: host}
	if err := p.validate(); err != nil {
		return Peer{}, fmt.Errorf("identify peer: %w", err)
	}
	if uri.String() != p.String() {
		return Peer{}, fmt.Errorf("identify peer: URI %q is not of the form spiffe://MESH/ROLE/HOST", uri)
	}
	return p, nil
}

// meshIDOfCA returns the mesh id from the URI in a CA certificate, spiffe://<mesh id>.
func meshIDOfCA(ca *x509.Certificate) (string, error) {
	if !ca.IsCA || !ca.BasicConstraintsValid {
		return "", errors.New("not a certificate authority")
	}
	if len(ca.URIs) != 1 || !namePattern().MatchString(ca.URIs[0].Host) || ca.URIs[0].String() != "spiffe://"+ca.URIs[0].Host {
		return "", errors.New("the certificate has no mesh id: want one URI of the form spiffe://MESH")
	}
	return ca.URIs[0].Host, nil
}
