package state

import (
	"errors"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// The names of the secrets that the mesh keeps for itself. They contain a slash, which the name of a user's secret
// cannot.
const (
	AccountSecret   = "ingress/account"   // the key of the ACME account
	AuthoritySecret = "ingress/authority" // the key of the mesh's CA for routes
	// CertificateSecretPrefix is the name prefix of the secrets that hold a TLS certificate and its key. In the list of secrets that a
	// removed host could read, the bare prefix means "all certificates".
	CertificateSecretPrefix = "certificate/"
)

// MaxPairBytes limits the size of an issued certificate chain with its key.
const MaxPairBytes = 16 << 10

// maxCertificates is a soft limit on stored certificates. Normally a certificate is retained for a while after its route is
// removed. Above this limit it is deleted at once.
const maxCertificates = MaxRoutes + 1024

// CertificateSecretName returns the name of the secret that holds the certificate chain and private key issued for a DNS name.
func CertificateSecretName(dnsName string) string { return CertificateSecretPrefix + dnsName }

// IsInternalSecret reports whether a secret is one that the mesh keeps for itself.
func IsInternalSecret(name string) bool { return strings.Contains(name, "/") }

// Certificate records the TLS certificate of one DNS name that routes serve. Times are Unix seconds by a leader's
// clock.
type Certificate struct {
	Name     string `json:"name"`
	Modified uint64 `json:"modified"` // log index of the last PutCertificates command that changed the record

	// Pair refers to the secret with the served certificate chain and key: the CertificateSecretName, or a validated version of a
	// user's secret. It is zero until there is a certificate.
	Pair   SecretRef `json:"pair,omitzero"`
	Issuer string    `json:"issuer,omitempty"` // who issued or supplied the certificate
	From   int64     `json:"from,omitempty"`
	Until  int64     `json:"until,omitempty"`
	Renew  int64     `json:"renew,omitempty"` // when the certificate is due for renewal; 0 means at once

	Failure CertificateFailure `json:"failure,omitzero"`
	// Forget is the expiry time of an unused record. It is 0 while a TLS route serves this DNS name. Expired records are
	// deleted the next time any app changes.
	Forget int64 `json:"forget,omitempty"`
}

func (c Certificate) isServed() bool { return c.Forget == 0 && c.Pair.ID != "" }

// CertificateFailure records the failed attempts to obtain a certificate since the last success.
type CertificateFailure struct {
	Why         string `json:"why"`
	Since       int64  `json:"since"`                 // time of the first failure
	Count       int    `json:"count"`                 // number of failed attempts since Settings last changed
	Validations int    `json:"validations,omitempty"` // validations that failed at the CA in these attempts
	Retry       int64  `json:"retry"`                 // earliest time of the next attempt, unless Settings change
	Settings    string `json:"settings"`              // a digest of all settings that an attempt depends on
}

// CertificateKey is the key of the mesh's ACME account or of its CA. It is zero until a route needs it.
type CertificateKey struct {
	Secret SecretRef `json:"secret"`
	// Public is the thumbprint of the ACME account, or the root certificate of the CA as PEM.
	Public string `json:"public"`
}

// Certificates is the snapshot form of the certificate records, the ACME account key and the CA key.
type Certificates struct {
	List      []Certificate  `json:"list,omitempty"`
	Account   CertificateKey `json:"account,omitzero"`
	Authority CertificateKey `json:"authority,omitzero"`
}

// certificateSet is the in-memory form of Certificates, indexed by DNS name.
type certificateSet struct {
	tree        radix.Tree[*Certificate] // by name
	account, ca CertificateKey
}

// CertificateOf returns the certificate record for the DNS name of a route.
func CertificateOf(s *State, name string) (Certificate, bool) {
	return lookupValue(s.certificates.tree, name)
}

// CertificateKeys returns the key of the ACME account and the key of the mesh's CA.
func CertificateKeys(s *State) (account, authority CertificateKey) {
	return s.certificates.account, s.certificates.ca
}

// snapshotForm returns the set in its snapshot form, or nil if it has no records and no keys.
func (set certificateSet) snapshotForm() *Certificates {
	if set.tree.Len() == 0 && set.account == (CertificateKey{}) && set.ca == (CertificateKey{}) {
		return nil
	}
	return &Certificates{List: listValues(set.tree), Account: set.account, Authority: set.ca}
}

func loadCertificates(saved *Certificates) certificateSet {
	x := certificateSet{}
	if saved != nil {
		x.account, x.ca = saved.Account, saved.Authority
		for _, c := range saved.List {
			x.tree = insert(x.tree, c.Name, &c)
		}
	}
	return x
}

// servedSecretsByDNSName returns the secrets of the served certificates by DNS name, or nil if there are none.
func (set certificateSet) servedSecretsByDNSName() (pairs map[string]SecretRef) {
	for c := range radix.Values(set.tree) {
		if c.isServed() {
			if pairs == nil {
				pairs = map[string]SecretRef{}
			}
			pairs[c.Name] = c.Pair
		}
	}
	return pairs
}

// checkCertificates verifies the invariants of certificates.
func (ss stateSnapshot) checkCertificates(s *State) error {
	if ss.Certificates != nil && s.certificates.tree.Len() != len(ss.Certificates.List) {
		return errors.New("two certificates have the same name")
	}
	return nil
}

// addRouteSecretUses marks the user-supplied TLS certificates of routes as in use, by adding them to the given map. It adds
// each secret's current version, and also the version being served, which may be older.
func addRouteSecretUses(s *State, uses map[string][]SecretUse) {
	for _, r := range s.routes {
		if x, ok := s.secrets.Get(r.Secret()); ok {
			uses[x.Name] = append(uses[x.Name], SecretUse{r.App, x.Current})
		}
		if c, _ := CertificateOf(s, r.Name); c.Pair.ID != "" && !IsInternalSecret(c.Pair.Name) {
			uses[c.Pair.Name] = append(uses[c.Pair.Name], SecretUse{r.App, c.Pair.Version})
		}
	}
}

// DNSHookUsesSecret reports whether the DNS hook of the ingress uses a secret.
func DNSHookUsesSecret(s *State, secret string) bool {
	return s.ingress != nil && slices.Contains(spec.SecretsOfIngress(s.ingress.Spec), secret)
}

// servedSecrets returns the secrets of all certificates that the ingress serves, without duplicates. User-supplied
// certificates come in the first list, and automatically issued ones in the second.
func (set certificateSet) servedSecrets() (userSupplied, autoIssued []SecretRef) {
	for c := range radix.Values(set.tree) {
		switch {
		case !c.isServed():
		case IsInternalSecret(c.Pair.Name):
			autoIssued = append(autoIssued, c.Pair)
		case !slices.Contains(userSupplied, c.Pair):
			userSupplied = append(userSupplied, c.Pair)
		}
	}
	return userSupplied, autoIssued
}

// routeWithCertificate returns the route status with the expiry and the last failure of its certificate filled in.
func routeWithCertificate(st topology.RouteStatus, s *State) topology.RouteStatus {
	if st.TLS == intent.TLSOff {
		return st
	}
	c, _ := CertificateOf(s, st.Name)
	st.Until, st.Why, st.Failing = c.Until, c.Failure.Why, c.Failure.Since
	return st
}
