package topology

import (
	"errors"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/radix"
)

// The names of the secrets that the mesh keeps for itself. No name that a user can give has a slash.
const (
	AccountSecret   = "ingress/account"   // the key of the ACME account
	AuthoritySecret = "ingress/authority" // the key of the mesh's authority
	// PairSecrets begins the name of each PairSecret. In Revocation.Secrets it stands for all of them.
	PairSecrets = "certificate/"
)

// MaxPairBytes limits the chain and the key that an authority issues.
const MaxPairBytes = 16 << 10

// maxCertificates is the number of records above which a removed route loses its certificate at once.
const maxCertificates = MaxRoutes + 1024

// PairSecret returns the name of the secret with the chain and the key that the mesh got for a name.
func PairSecret(name string) string { return PairSecrets + name }

// OwnSecret reports whether a secret is one that the mesh keeps for itself.
func OwnSecret(name string) bool { return strings.Contains(name, "/") }

// Certificate is the record of a name that routes serve with TLS. Times are Unix seconds by a
// leader's clock.
type Certificate struct {
	Name     string `json:"name"`
	Modified uint64 `json:"modified"` // index of the last change by a PutCertificates

	// Pair holds the chain and the key that are served: the PairSecret, or a checked value of a user's
	// secret. It is zero until there is one.
	Pair   SecretRef `json:"pair,omitzero"`
	Issuer string    `json:"issuer,omitempty"` // the source of Pair
	From   int64     `json:"from,omitempty"`
	Until  int64     `json:"until,omitempty"`
	Renew  int64     `json:"renew,omitempty"` // when Pair is to be replaced; 0: at once

	Failure CertificateFailure `json:"failure,omitzero"`
	// Forget is set while no route has the name. The first change of an app after that time deletes
	// the record.
	Forget int64 `json:"forget,omitempty"`
}

func (c Certificate) served() bool { return c.Forget == 0 && c.Pair.ID != "" }

// CertificateFailure records the failed attempts since the last success.
type CertificateFailure struct {
	Why         string `json:"why"`
	Since       int64  `json:"since"`                 // the first one
	Count       int    `json:"count"`                 // the attempts with these Settings
	Validations int    `json:"validations,omitempty"` // that the authority has failed in them
	Retry       int64  `json:"retry"`                 // no attempt begins before, unless Settings change
	Settings    string `json:"settings"`              // a digest of all that an attempt depends on
}

// CertificateKey is a key of the mesh for certificates. It is zero until a route needs it.
type CertificateKey struct {
	Secret SecretRef `json:"secret"`
	// Public is the thumbprint of the account, or the root certificate of the authority as PEM.
	Public string `json:"public"`
}

// Certificates holds the records and the keys, as in a snapshot.
type Certificates struct {
	List      []Certificate  `json:"list,omitempty"`
	Account   CertificateKey `json:"account,omitzero"`
	Authority CertificateKey `json:"authority,omitzero"`
}

// certificateSet is Certificates within a State.
type certificateSet struct {
	tree               radix.Tree[*Certificate] // by name
	account, authority CertificateKey
}

// CertificateOf returns the record of a name of a route.
func CertificateOf(s *State, name string) (Certificate, bool) {
	return found(s.certificates.tree, name)
}

// CertificateKeys returns the key of the ACME account, and that of the mesh's authority.
func CertificateKeys(s *State) (account, authority CertificateKey) {
	return s.certificates.account, s.certificates.authority
}

// saved returns nil for a mesh that has never had a certificate.
func (x certificateSet) saved() *Certificates {
	if x.tree.Len() == 0 && x.account == (CertificateKey{}) && x.authority == (CertificateKey{}) {
		return nil
	}
	return &Certificates{List: listed(x.tree), Account: x.account, Authority: x.authority}
}

func loadCertificates(saved *Certificates) certificateSet {
	x := certificateSet{}
	if saved != nil {
		x.account, x.authority = saved.Account, saved.Authority
		for _, c := range saved.List {
			x.tree = insert(x.tree, c.Name, &c)
		}
	}
	return x
}

// byName returns the pairs that ingress hosts need, by name; nil if there are none.
func (x certificateSet) byName() (pairs map[string]SecretRef) {
	for c := range radix.Values(x.tree) {
		if c.served() {
			if pairs == nil {
				pairs = map[string]SecretRef{}
			}
			pairs[c.Name] = c.Pair
		}
	}
	return pairs
}

// checkCertificates verifies the invariants of certificates.
func (im image) checkCertificates(s *State) error {
	if im.Certificates != nil && s.certificates.tree.Len() != len(im.Certificates.List) {
		return errors.New("two certificates have the same name")
	}
	return nil
}

// addRouteUses adds the users' secrets that routes name, and the values that still serve them.
func addRouteUses(s *State, uses map[string][]SecretUse) {
	for _, r := range s.routes {
		if x, ok := s.secrets.Get(r.Secret()); ok {
			uses[x.Name] = append(uses[x.Name], SecretUse{r.App, x.Current})
		}
		if c, _ := CertificateOf(s, r.Name); c.Pair.ID != "" && !OwnSecret(c.Pair.Name) {
			uses[c.Pair.Name] = append(uses[c.Pair.Name], SecretUse{r.App, c.Pair.Version})
		}
	}
}

// HookUses reports whether the DNS hook of the ingress uses a secret.
func HookUses(s *State, secret string) bool {
	return s.ingress != nil && slices.Contains(s.ingress.Spec.SecretNames(), secret)
}

// pairs returns the distinct values of IngressOrder.Certificates that come from users' secrets, and
// those that the mesh got.
func (x certificateSet) pairs() (users, own []SecretRef) {
	for c := range radix.Values(x.tree) {
		switch {
		case !c.served():
		case OwnSecret(c.Pair.Name):
			own = append(own, c.Pair)
		case !slices.Contains(users, c.Pair):
			users = append(users, c.Pair)
		}
	}
	return users, own
}

// withCertificate returns the status of a route with that of its certificate.
func (st RouteStatus) withCertificate(s *State) RouteStatus {
	if st.TLS == intent.TLSOff {
		return st
	}
	c, _ := CertificateOf(s, st.Name)
	st.Until, st.Why, st.Failing = c.Until, c.Failure.Why, c.Failure.Since
	return st
}
