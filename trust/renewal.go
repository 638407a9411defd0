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
	// HostLife is the life of the certificate of a host that renews it.
	HostLife = 90 * 24 * time.Hour
	// LongLife is the life of an authority, and of the certificate of a host that cannot renew it.
	LongLife = validity

	// A certificate is due between renewFrom and renewFrom+renewSpread thousandths of its life.
	// Of HostLife, more than 30 days are then left, so that monitoring does not alert.
	renewFrom, renewSpread = 500, 150
)

// live holds the parts of an Identity that change while its holder runs.
type live struct {
	mu      sync.Mutex // orders the writers of updated
	updated atomic.Pointer[Identity]
	clock   atomic.Pointer[clockReading]
}

// clockReading is the time that SetTime was given, and the monotonic time of that call.
type clockReading struct{ shown, at time.Time }

// current returns the identity with the latest certificate and gossip keys.
func (i *Identity) current() *Identity {
	if u := i.live.updated.Load(); u != nil {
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

// update replaces the credentials, if they are valid after edit.
func (i *Identity) update(edit func(*Credentials)) error {
	i.live.mu.Lock()
	defer i.live.mu.Unlock()
	c := i.current().cred
	edit(&c)
	next, err := NewIdentity(c)
	if err != nil {
		return err
	}
	i.live.updated.Store(next)
	return nil
}

// SetCertificate replaces the certificate by another for the same key and name. Each TLS
// configuration of this identity presents it from the next handshake on. SaveIdentity stores it.
func (i *Identity) SetCertificate(certPEM []byte) error {
	return i.update(func(c *Credentials) { c.CertPEM = certPEM })
}

// GossipKeys are the gossip keys at one step of their rotation.
type GossipKeys struct {
	Step    uint64 `json:"step"`
	Primary []byte `json:"primary"`         // encrypts and decrypts
	Other   []byte `json:"other,omitempty"` // only decrypts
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
	return i.update(func(c *Credentials) { c.GossipStep, c.GossipKey, c.GossipOther = k.Step, k.Primary, k.Other })
}

// sameVersion reports whether two credentials of one host have the same certificate and gossip keys.
func sameVersion(a, b Credentials) bool {
	return bytes.Equal(a.CertPEM, b.CertPEM) && bytes.Equal(a.GossipKey, b.GossipKey) && a.GossipStep == b.GossipStep
}

// Now returns the time by which this identity checks the end of certificates. It is the wall
// clock until SetTime is called.
func (i *Identity) Now() time.Time {
	if r := i.live.clock.Load(); r != nil {
		return r.shown.Add(time.Since(r.at))
	}
	return time.Now()
}

// SetTime makes Now run on from t, by the monotonic clock.
func (i *Identity) SetTime(t time.Time) {
	i.live.clock.Store(&clockReading{shown: t.Round(0), at: time.Now()})
}

// Certificate returns the present certificate. The caller must not change it.
func (i *Identity) Certificate() *x509.Certificate { return i.current().chain.Leaf }

// Life returns the time from the signing of a certificate to its end.
func Life(cert *x509.Certificate) time.Duration { return cert.NotAfter.Sub(cert.NotBefore) - backdate }

// Due returns when a certificate is to be renewed. The point follows from the random serial
// number, so hosts that joined together renew apart, and a restart does not move it.
func Due(cert *x509.Certificate) time.Time {
	share := renewFrom + new(big.Int).Mod(cert.SerialNumber, big.NewInt(renewSpread)).Int64()
	return cert.NotBefore.Add(backdate + Life(cert)/1000*time.Duration(share))
}

// SignHost is like Sign, for a host's certificate that lasts for life from now.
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
	return a.issueHost(public, role, host, now, life)
}

// Renew makes a certificate with the key, role and name of a host's certificate, which lasts for
// life from now. The caller has verified old, and that the requester holds its key.
func (a Authority) Renew(old *x509.Certificate, now time.Time, life time.Duration) (certPEM []byte, err error) {
	peer, err := peerOfCert(old)
	if err != nil {
		return nil, fmt.Errorf("renew certificate: %w", err)
	}
	if !peer.IsHost() {
		return nil, fmt.Errorf("renew certificate of %s: only certificates of hosts are renewed", peer)
	}
	return a.issueHost(old.PublicKey, peer.Role, peer.Host, now, life)
}

func (a Authority) issueHost(public any, role, host string, now time.Time, life time.Duration) ([]byte, error) {
	ca, key, err := a.parse()
	if err != nil {
		return nil, fmt.Errorf("sign certificate for %s: %w", host, err)
	}
	meshID, err := meshOfCA(ca)
	if err != nil {
		return nil, fmt.Errorf("sign certificate for %s: authority: %w", host, err)
	}
	peer := Peer{MeshID: meshID, Role: role, Host: host}
	if err := peer.validate(); err != nil {
		return nil, fmt.Errorf("sign certificate: %w", err)
	}
	if made := ca.NotBefore.Add(backdate); now.Before(made) {
		now = made // the clock is behind: the certificate would end before the authority begins
	}
	tmpl, err := template(now, host)
	if err != nil {
		return nil, fmt.Errorf("sign certificate for %s: %w", host, err)
	}
	tmpl.NotAfter = now.Add(life)
	return certify(tmpl, peer, public, ca, key)
}
