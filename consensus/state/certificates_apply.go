package state

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"
	"sync"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// PutCertificates stores certificate records, the ACME account key and the CA key in one atomic change.
type PutCertificates struct {
	List      []PutCertificate   `json:"list,omitempty"`
	Account   *PutCertificateKey `json:"account,omitempty"`
	Authority *PutCertificateKey `json:"authority,omitempty"`
	// Rollout switches apps to an already stored version of a certificate's secret; see NextCertificateUpdate. If it is set, the
	// other fields are ignored.
	Rollout *PutSecret `json:"rollout,omitempty"`
}

// PutCertificate replaces a certificate record. It is rejected unless Record.Modified matches the stored record.
type PutCertificate struct {
	Record Certificate `json:"record"`
	// Value, if set, is a new certificate chain with its private key. It is stored as the next version of the
	// certificate's secret (see CertificateSecretName), and Record.Pair is set to refer to that version.
	Value *SecretValue `json:"value,omitempty"`
}

// PutCertificateKey changes the ACME account key or the CA key. An empty Public deletes the key, and the leader then
// generates a new one.
type PutCertificateKey struct {
	Expect SecretRef    `json:"expect,omitzero"` // compare-and-swap guard: must equal the stored CertificateKey.Secret
	Public string       `json:"public,omitempty"`
	Value  *SecretValue `json:"value,omitempty"` // the new private key, as the secret's next version; nil keeps the current key
}

// NewRenewal builds the command that forces an immediate renewal of certificates. It covers the given DNS names, or all
// certificates if the list is empty. With rotateKeys, the ACME account and the mesh's CA are replaced too.
func NewRenewal(s *State, dnsNames []string, rotateKeys bool) (put PutCertificates, _ *topology.Rejected) {
	for _, name := range dnsNames {
		if routes := RoutesNamed(s, name); len(routes) == 0 || routes[0].TLS == intent.TLSOff {
			return put, reject(topology.RejectUnknown, "renew the certificate of %q: no route with TLS has this name (ganglion routes)", Clip(name))
		}
	}
	for c := range radix.Values(s.certificates.tree) {
		if len(dnsNames) == 0 || slices.Contains(dnsNames, c.Name) {
			next := *c
			next.Renew, next.Failure.Retry = 0, 0
			put.List = append(put.List, PutCertificate{Record: next})
		}
	}
	if rotateKeys {
		put.Account, put.Authority = &PutCertificateKey{Expect: s.certificates.account.Secret}, &PutCertificateKey{Expect: s.certificates.ca.Secret}
	}
	return put, nil
}

// CertificateEvent records that a DNS name has got a new certificate or, if Why is set, that obtaining one has failed
// for a new reason.
type CertificateEvent struct {
	Name   string `json:"name"`
	Issuer string `json:"issuer,omitempty"`
	Until  int64  `json:"until,omitempty"`
	Why    string `json:"why,omitempty"`
}

// NextVersion returns the version that the next value of a secret must have.
func (secrets Secrets) NextVersion(name string) int {
	secret, _ := secrets.Get(name)
	return secret.Last + 1
}

// certificateEditor stores certificates, and the secrets that the mesh keeps for them.
type certificateEditor struct {
	state *State
	tx    *txn
}

func (ed *certificateEditor) put(c PutCertificates) *topology.Rejected {
	set, before := &ed.state.certificates, ed.state.certificates
	if r := cmp.Or(ed.putKey(&set.account, AccountSecret, c.Account), ed.putKey(&set.ca, AuthoritySecret, c.Authority)); r != nil {
		return r
	}
	ed.tx.queueSettingChangeEvent(SettingAuthority, before.ca.fingerprint(), set.ca.fingerprint())

	ingressChanged := set.account != before.account
	for _, p := range c.List {
		next := p.Record
		old, _ := CertificateOf(ed.state, next.Name)
		if next.Modified != old.Modified {
			return reject(topology.RejectConflict, "record the certificate of %s: it was changed meanwhile; try again", Clip(next.Name))
		}

		if p.Value != nil {
			var r *topology.Rejected
			if next.Pair, r = ed.putSecret(CertificateSecretName(next.Name), *p.Value); r != nil {
				return r
			}
		}
		if next.Pair != (SecretRef{}) && (!ed.state.secrets.hasValue(next.Pair) ||
			IsInternalSecret(next.Pair.Name) && next.Pair.Name != CertificateSecretName(next.Name)) {
			return reject(topology.RejectConflict, "record the certificate of %s: its secret was changed meanwhile; try again", Clip(next.Name))
		}

		next.Modified, next.Forget, next.Failure.Why = ed.tx.index, old.Forget, Clip(next.Failure.Why)
		ed.save(next)
		if next.Pair != old.Pair {
			ingressChanged = true
			ed.markHostsAwaitingCert(next)
			ed.tx.queueEvent(OutboxEvent{Certificate: &CertificateEvent{Name: next.Name, Issuer: next.Issuer, Until: next.Until}})
		}
		if f := next.Failure; f.Why != "" && f.Why != old.Failure.Why {
			ed.tx.queueEvent(OutboxEvent{Certificate: &CertificateEvent{Name: next.Name, Until: next.Until, Why: f.Why}})
		}
	}

	if ingressChanged {
		for _, host := range IngressHosts(ed.state) {
			ed.tx.changedHosts[host] = true
		}
	}
	return nil
}

// fingerprint returns a short hash of Public for events, or "" for the zero key.
func (k CertificateKey) fingerprint() string {
	if k.Public == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(k.Public))
	return hex.EncodeToString(sum[:8])
}

func (ed *certificateEditor) putKey(key *CertificateKey, secret string, c *PutCertificateKey) (r *topology.Rejected) {
	switch {
	case c == nil:
		return nil
	case c.Expect != key.Secret:
		return reject(topology.RejectConflict, "store the key %s: it was changed meanwhile; try again", secret)
	case len(c.Public) > maxKeyBytes:
		return reject(topology.RejectLimit, "store the key %s: its public part has %d bytes, the limit is %d", secret, len(c.Public), maxKeyBytes)
	case c.Public == "":
		key.Secret, ed.state.secrets.tree = SecretRef{}, remove(ed.state.secrets.tree, secret)
	case c.Value != nil:
		key.Secret, r = ed.putSecret(secret, *c.Value)
	}
	key.Public, ed.tx.changed = c.Public, true
	return r
}

// putSecret stores the next version of one of the mesh's own secrets. Earlier versions of a certificate stay until
// deleteUnusedCertSecrets removes them; those of other secrets are dropped.
func (ed *certificateEditor) putSecret(name string, v SecretValue) (SecretRef, *topology.Rejected) {
	if v.Version != ed.state.secrets.NextVersion(name) {
		return SecretRef{}, reject(topology.RejectConflict, "set secret %s: it was changed meanwhile; try again", Clip(name))
	}
	x := Secret{Name: name, Current: v.Version, Last: v.Version, Values: []SecretValue{v}}
	if old, _ := ed.state.secrets.Get(name); strings.HasPrefix(name, CertificateSecretPrefix) {
		x.Values = slices.Concat(old.Values, x.Values)
	}
	if err := x.check(); err != nil {
		return SecretRef{}, reject(topology.RejectInvalid, "set secret %s: %v", Clip(name), err)
	}
	ed.state.secrets.tree = insert(ed.state.secrets.tree, name, &x)
	return SecretRef{name, v.Version, v.ID}, nil
}

func (ed *certificateEditor) save(c Certificate) {
	ed.state.certificates.tree, ed.tx.changed = insert(ed.state.certificates.tree, c.Name, &c), true
}

// expireUnusedRecords garbage-collects certificates that no route uses. An automatically issued certificate first gets an
// expiry some days ahead, because CAs rate-limit reissuing. It is deleted once that time has passed.
func (ed *certificateEditor) expireUnusedRecords(c Command) {
	set := &ed.state.certificates
	if len(ed.tx.changedApps) == 0 && c.PutCertificates == nil && c.Restore == nil {
		return
	}

	now := ed.tx.proposedAtMS / 1000
	for c := range radix.Values(set.tree) {
		next, routes := *c, RoutesNamed(ed.state, c.Name)
		if next.Forget = 0; len(routes) == 0 || routes[0].TLS == intent.TLSOff {
			next.Forget = cmp.Or(c.Forget, now+retiredSeconds)
		}
		switch {
		case next.Forget != 0 && (next.Forget <= now || !IsInternalSecret(c.Pair.Name) || set.tree.Len() > maxCertificates):
			set.tree = remove(set.tree, c.Name)
		case next.Forget != c.Forget:
			ed.save(next)
		}
	}
	ed.deleteUnusedCertSecrets()
}

// deleteUnusedCertSecrets deletes the issued certificates that no certificate record and no app uses.
func (ed *certificateEditor) deleteUnusedCertSecrets() {
	uses := sync.OnceValue(func() map[string][]SecretUse { return SecretUses(ed.state) })
	for x := range radix.WithPrefix(ed.state.secrets.tree, []byte(CertificateSecretPrefix)) {
		switch c, _ := CertificateOf(ed.state, strings.TrimPrefix(x.Name, CertificateSecretPrefix)); {
		case c.Pair.Name != x.Name && len(uses()[x.Name]) == 0:
			ed.state.secrets.tree = remove(ed.state.secrets.tree, x.Name)
		case len(x.Values) > 1:
			next := *x
			next.Values = slices.DeleteFunc(slices.Clone(x.Values), func(v SecretValue) bool {
				return v.Version != x.Current && !slices.ContainsFunc(uses()[x.Name], func(u SecretUse) bool { return u.Version == v.Version })
			})
			ed.state.secrets.tree = insert(ed.state.secrets.tree, x.Name, &next)
		}
	}
}

// markHostsAwaitingCert notifies the hosts that are waiting for a newly issued certificate. These hosts have a copy that
// uses the certificate as a secret, and that was placed before the certificate existed.
func (ed *certificateEditor) markHostsAwaitingCert(c Certificate) {
	for _, r := range RoutesNamed(ed.state, c.Name) {
		a, _ := ed.state.App(r.App)
		if version, ok := PinnedSecretVersion(a.Spec, CertificateSecretName(c.Name)); ok && version == c.Pair.Version {
			for p := range entriesOfAppOrHost(ed.state.copies, r.App) {
				ed.tx.changedHosts[p.Host] = true
			}
		}
	}
}

// restore merges the certificates of a snapshot into the state. It must run after the secrets are restored. Current
// records and keys stay unless their secrets are gone, and the snapshot supplies the missing ones.
func (ed *certificateEditor) restore(saved *Certificates) {
	set, old, secretExists := &ed.state.certificates, loadCertificates(saved), ed.state.secrets.hasValue
	restoreKey := func(key *CertificateKey, from CertificateKey) {
		if !secretExists(key.Secret) {
			if *key = (CertificateKey{}); secretExists(from.Secret) {
				*key = from
			}
		}
	}
	restoreKey(&set.account, old.account)
	restoreKey(&set.ca, old.ca)

	for c := range radix.Values(set.tree) {
		if !secretExists(c.Pair) {
			set.tree = remove(set.tree, c.Name)
		}
	}
	for c := range radix.Values(old.tree) {
		if _, has := CertificateOf(ed.state, c.Name); !has && secretExists(c.Pair) {
			next := *c
			next.Modified, next.Failure = ed.tx.index, CertificateFailure{}
			ed.save(next)
		}
	}
}
