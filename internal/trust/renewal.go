package trust

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"math/big"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// HostLife is the lifetime of the certificate of a host.
	HostLife = 90 * 24 * time.Hour

	// A certificate becomes due for renewal after 50 % to 65 % of its lifetime; the constants are in thousandths. A 90-day
	// certificate then has more than 30 days left, so monitoring raises no alert.
	renewFrom, renewSpread = 500, 150
)

// mutableIdentity holds the parts of an Identity that change while its holder runs.
type mutableIdentity struct {
	mu      sync.Mutex // serializes writes to the field updated
	updated atomic.Pointer[Identity]
	clock   atomic.Pointer[clockOverride]
}

// clockOverride holds the time that was passed to SetExpiryCheckTime, and the monotonic time of that call.
type clockOverride struct{ wallTime, setAt time.Time }

// current returns the identity with the latest certificate and gossip keys.
func (i *Identity) current() *Identity {
	if u := i.mutable.updated.Load(); u != nil {
		return u
	}
	return i
}

func (i *Identity) serverCertificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	return &i.current().chain, nil
}

func (i *Identity) clientCertificate(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
	return &i.current().chain, nil
}

// updateCredentials applies edit to a copy of the credentials, and makes the copy current if it is valid.
func (i *Identity) updateCredentials(edit func(*Credentials)) error {
	i.mutable.mu.Lock()
	defer i.mutable.mu.Unlock()
	c := i.current().cred
	edit(&c)
	next, err := NewIdentity(c)
	if err != nil {
		return err
	}
	i.mutable.updated.Store(next)
	return nil
}

// SetCertificate replaces the certificate by another for the same key and name. Each TLS
// configuration of this identity presents it from the next handshake on. SaveIdentity stores it.
func (i *Identity) SetCertificate(certPEM []byte) error {
	return i.updateCredentials(func(c *Credentials) { c.CertPEM = certPEM })
}

// GossipKeys are the gossip keys at one step of their rotation.
type GossipKeys struct {
	Step    uint64 `json:"step"`
	Primary []byte `json:"primary"`         // the key that encrypts gossip, and also decrypts it
	Other   []byte `json:"other,omitempty"` // a second key during a rotation, used only to decrypt
}

// String keeps the keys out of formatted output.
func (k GossipKeys) String() string { return fmt.Sprintf("gossip keys of step %d", k.Step) }

// GoString keeps the keys out of %#v.
func (k GossipKeys) GoString() string { return k.String() }

// GossipKeys returns the gossip keys of this host.
func (i *Identity) GossipKeys() GossipKeys {
	c := &i.current().cred
	return GossipKeys{Step: c.GossipStep, Primary: c.GossipKey, Other: c.GossipOther}
}

// SetGossipKeys replaces the gossip keys in the credentials. SaveIdentity stores them.
func (i *Identity) SetGossipKeys(k GossipKeys) error {
	return i.updateCredentials(func(c *Credentials) { c.GossipStep, c.GossipKey, c.GossipOther = k.Step, k.Primary, k.Other })
}

// sameCertAndGossipKeys reports whether two credentials of one host have the same certificate and gossip keys.
func sameCertAndGossipKeys(a, b Credentials) bool {
	return bytes.Equal(a.CertPEM, b.CertPEM) && bytes.Equal(a.GossipKey, b.GossipKey) && a.GossipStep == b.GossipStep
}

// ExpiryCheckTime returns the time against which this identity checks the expiry of certificates. That is the wall clock, unless SetExpiryCheckTime
// has set another time.
func (i *Identity) ExpiryCheckTime() time.Time {
	if r := i.mutable.clock.Load(); r != nil {
		return r.wallTime.Add(time.Since(r.setAt))
	}
	return time.Now()
}

// SetExpiryCheckTime sets the clock that is used to check the expiry of certificates (Identity.ExpiryCheckTime) to t. From there it advances with
// the monotonic clock.
func (i *Identity) SetExpiryCheckTime(t time.Time) {
	i.mutable.clock.Store(&clockOverride{wallTime: t.Round(0), setAt: time.Now()})
}

// Certificate returns the present certificate. The caller must not change it.
func (i *Identity) Certificate() *x509.Certificate { return i.current().chain.Leaf }

// Life returns the time from the signing of a certificate to its expiry.
func Life(cert *x509.Certificate) time.Duration { return cert.NotAfter.Sub(cert.NotBefore) - backdate }

// RenewalTime returns when a certificate should be renewed. The time is derived from the random serial number, so hosts that
// joined together renew at different times, and a restart does not change it.
func RenewalTime(cert *x509.Certificate) time.Time {
	share := renewFrom + new(big.Int).Mod(cert.SerialNumber, big.NewInt(renewSpread)).Int64()
	return cert.NotBefore.Add(backdate + Life(cert)/1000*time.Duration(share))
}

// SignHost is like Sign, but issues a certificate with RoleAgent and the given lifetime, counted from now.
func (a Authority) SignHost(csr []byte, host string, now time.Time, life time.Duration) (certPEM []byte, err error) {
	return a.signHost(csr, RoleAgent, host, now, life)
}

// SignWorker is like SignHost, for a worker.
func (a Authority) SignWorker(csr []byte, host string, now time.Time, life time.Duration) (certPEM []byte, err error) {
	return a.signHost(csr, RoleWorker, host, now, life)
}

func (a Authority) signHost(csr []byte, role, host string, now time.Time, life time.Duration) ([]byte, error) {
	public, err := parseCSR(csr)
	if err != nil {
		return nil, fmt.Errorf("sign certificate for %s: %w", host, err)
	}
	return a.issueHostCertificate(public, role, host, now, life)
}

// Renew issues a certificate with the same key, role and name as a host's old one, and with the given lifetime, counted from
// now. The caller must have verified the old certificate, and that the requester holds its private key.
func (a Authority) Renew(old *x509.Certificate, now time.Time, life time.Duration) (certPEM []byte, err error) {
	peer, err := peerOfCert(old)
	if err != nil {
		return nil, fmt.Errorf("renew certificate: %w", err)
	}
	if !peer.IsHost() {
		return nil, fmt.Errorf("renew certificate of %s: only certificates of hosts are renewed", peer)
	}
	return a.issueHostCertificate(old.PublicKey, peer.Role, peer.Host, now, life)
}

func (a Authority) issueHostCertificate(public any, role, host string, now time.Time, life time.Duration) ([]byte, error) {
	ca, key, err := a.parse()
	if err != nil {
		return nil, fmt.Errorf("sign certificate for %s: %w", host, err)
	}
	meshID, err := meshIDOfCA(ca)
	if err != nil {
		return nil, fmt.Errorf("sign certificate for %s: authority: %w", host, err)
	}
	peer := Peer{MeshID: meshID, Role: role, Host: host}
	if err := peer.validate(); err != nil {
		return nil, fmt.Errorf("sign certificate: %w", err)
	}

	if made := ca.NotBefore.Add(backdate); now.Before(made) {
		// The local clock shows a time before the CA was created, so it is wrong. Use the CA's creation time, or the new
		// certificate might already be expired.
		now = made
	}
	tmpl, err := certTemplate(now, host)
	if err != nil {
		return nil, fmt.Errorf("sign certificate for %s: %w", host, err)
	}
	tmpl.NotAfter = now.Add(life)
	return signLeaf(tmpl, peer, public, ca, key)
}
