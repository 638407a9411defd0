package certificates

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

const (
	rootLife = 20 * 365 * 24 * time.Hour
	leafLife = 90 * 24 * time.Hour
	// backdate is how far before its creation a certificate becomes valid, so that a client whose clock is behind accepts
	// it.
	backdate = time.Hour
)

// newKey returns a key, and that key as PEM.
func newKey() (*ecdsa.PrivateKey, []byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, fmt.Errorf("generate a key: %w", err)
	}
	der, err := x509.MarshalECPrivateKey(key)
	return key, pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der}), err
}

// firstPEMBlock returns the content of the first PEM block; nil if there is none.
func firstPEMBlock(text []byte) []byte {
	if block, _ := pem.Decode(text); block != nil {
		return block.Bytes
	}
	return nil
}

func sign(template, parent *x509.Certificate, key *ecdsa.PublicKey, signer *ecdsa.PrivateKey) ([]byte, error) {
	der, err := x509.CreateCertificate(rand.Reader, template, parent, key, signer)
	if err != nil {
		return nil, fmt.Errorf("sign a certificate: %w", err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), nil
}

// makeRootCertificate returns a root certificate that can sign only for server names in zones. Its subject depends only on the key, so
// all roots of one key verify each other's certificates.
func makeRootCertificate(key *ecdsa.PrivateKey, zones []string, now time.Time) ([]byte, error) {
	public, err := key.PublicKey.Bytes()
	if err != nil || len(zones) == 0 { // without zones the root would vouch for all names
		return nil, errors.New("make the root of the mesh's CA: it has no valid key, or no zones")
	}
	root := &x509.Certificate{
		Subject:   pkix.Name{CommonName: fmt.Sprintf("ganglion mesh authority %.4x", sha256.Sum256(public))},
		NotBefore: now.Add(-backdate), NotAfter: now.Add(rootLife),
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true,
		KeyUsage: x509.KeyUsageCertSign, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		PermittedDNSDomainsCritical: true, PermittedDNSDomains: zones,
		// Name constraints do not cover IP addresses, so exclude all of them.
		ExcludedIPRanges: []*net.IPNet{{IP: make(net.IP, 4), Mask: net.CIDRMask(0, 32)}, {IP: net.IPv6zero, Mask: net.CIDRMask(0, 128)}},
	}
	return sign(root, root, &key.PublicKey, key)
}

// isRootCurrent reports whether a PEM root certificate permits exactly these zones, and is not due for renewal.
func isRootCurrent(text string, zones []string, now time.Time) bool {
	root, err := x509.ParseCertificate(firstPEMBlock([]byte(text)))
	return err == nil && now.Before(defaultRenewalTime(root.NotBefore, root.NotAfter)) &&
		slices.Equal(slices.Sorted(slices.Values(root.PermittedDNSDomains)), slices.Sorted(slices.Values(zones)))
}

// issueFromMeshCA returns a certificate for name and its private key as PEM, signed by the mesh's own CA.
func issueFromMeshCA(name, rootPEM string, signer *ecdsa.PrivateKey, now time.Time) ([]byte, error) {
	root, err := x509.ParseCertificate(firstPEMBlock([]byte(rootPEM)))
	if err != nil {
		return nil, fmt.Errorf("read the root of the mesh's CA: %w", err)
	}
	if !(intent.Route{Name: name}).Within(root.PermittedDNSDomains) {
		return nil, fmt.Errorf("%s is outside of the zones of the mesh's CA; add its zone to ingress.zones", name)
	}
	key, keyPEM, err := newKey()
	if err != nil {
		return nil, err
	}
	leaf, err := sign(&x509.Certificate{
		DNSNames: []string{name}, NotBefore: now.Add(-backdate), NotAfter: now.Add(leafLife),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}, root, &key.PublicKey, signer)
	return append(leaf, keyPEM...), err
}

// leafOf parses a PEM certificate chain with its key, and returns the leaf certificate if it is valid for name. Errors never
// quote the input, which may be the value of any secret.
func leafOf(pair []byte, name string) (*x509.Certificate, error) {
	parsed, err := tls.X509KeyPair(pair, pair)
	if err != nil {
		return nil, errors.New("it is not a certificate chain with its key, as PEM")
	}
	leaf := parsed.Leaf
	if !slices.Contains(leaf.DNSNames, name) && leaf.VerifyHostname(name) != nil {
		return nil, fmt.Errorf("its certificate is not for %s", name)
	}
	return leaf, nil
}

// checkIssuedCertificate returns the outcome for a certificate and key that a CA has issued, or a failure if they are unusable.
func checkIssuedCertificate(n neededCertificate, pair []byte, now time.Time) certificateJobResult {
	leaf, err := leafOf(pair, n.name)
	if len(pair) > state.MaxPairBytes {
		err = fmt.Errorf("it has %d bytes, the limit is %d", len(pair), state.MaxPairBytes)
	}
	if err != nil {
		return certificateJobResult{
			neededCertificate: n, failure: attemptFailure{
				reason: "the CA's answer is unusable: " + err.Error() + "; check ingress.authority", notBefore: now.Add(time.Hour),
			},
		}
	}
	return certificateJobResult{
		neededCertificate: n, pair: pair, from: leaf.NotBefore,
		until: leaf.NotAfter, renew: defaultRenewalTime(leaf.NotBefore, leaf.NotAfter),
	}
}

// checkUserCertificate validates a certificate and key that a user has supplied in a secret. A certificate close to expiry
// is accepted. Its result then also has the failure field set, which is how the user gets warned.
func checkUserCertificate(n neededCertificate, pair []byte, now time.Time) certificateJobResult {
	result := certificateJobResult{neededCertificate: n}
	fail := func(until time.Time, format string, args ...any) certificateJobResult {
		result.failure = attemptFailure{reason: fmt.Sprintf(format, args...) + "; run ganglion secret set " + n.secret.Name, notBefore: until}
		return result
	}

	leaf, err := leafOf(pair, n.name)
	switch {
	case err != nil:
		return fail(now.Add(maxRetryAfter), "secret %v cannot serve: %v", n.secret, err)
	case now.After(leaf.NotAfter):
		return fail(now.Add(maxRetryAfter), "the certificate in secret %v has ended at %s", n.secret, timeText(leaf.NotAfter))
	case now.Before(leaf.NotBefore):
		result.failure = attemptFailure{
			reason:    fmt.Sprintf("the certificate in secret %v begins only at %s", n.secret, timeText(leaf.NotBefore)),
			notBefore: leaf.NotBefore,
		}
		return result
	}

	result.from, result.until = leaf.NotBefore, leaf.NotAfter
	if result.renew = result.until.Add(-min(expiryWarningPeriod, result.until.Sub(result.from)/4)); !now.Before(result.renew) {
		return fail(result.until, "the certificate in secret %v ends at %s", n.secret, timeText(result.until))
	}
	return result
}

func timeText(t time.Time) string { return t.UTC().Format("2006-01-02 15:04") + " UTC" }
