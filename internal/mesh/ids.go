package mesh

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"fmt"
)

// NewID returns a random id that is unique across meshes and hosts.
func NewID() string {
	b := make([]byte, 10)
	rand.Read(b) //nolint:errcheck // never fails
	return hex.EncodeToString(b)
}

// CSRID returns the id of the host that made a signing request. The id is derived from the key,
// so only the key's holder can claim it, and a certificate identifies its host.
func CSRID(der []byte) (string, error) {
	if block, _ := pem.Decode(der); block != nil {
		der = block.Bytes
	}
	req, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return "", fmt.Errorf("read signing request: %w", err)
	}
	return KeyID(req.RawSubjectPublicKeyInfo), nil
}

// CertID returns the id of the host that holds the key of cert.
func CertID(cert *x509.Certificate) string { return KeyID(cert.RawSubjectPublicKeyInfo) }

// KeyID returns the id of the host that has a public key.
func KeyID(public []byte) string {
	sum := sha256.Sum256(public)
	return hex.EncodeToString(sum[:10])
}
