package topology

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
)

// This file gives apps the "pair" of a route: its certificate chain and private key. Such an app binds a version of the
// PairSecret, like a version of any other secret.

// renewalDelay is how many seconds the rollout of a renewed certificate waits for another rollout of the app, or before
// it is retried after a rollback.
const renewalDelay = 24 * 60 * 60

// StoredSecret returns the name under which the state stores the secret for an entry of intent.App.Secrets.
func StoredSecret(key string, use intent.Secret) string {
	if use.Certificate != "" {
		return PairSecret(use.Certificate)
	}
	return key
}

// BoundSecret returns the version at which an app uses the stored secret name. If the app uses it several times, it
// returns the lowest version.
func BoundSecret(spec intent.App, name string) (version int, ok bool) {
	for key, use := range spec.Secrets { // order does not matter
		if StoredSecret(key, use) == name && (!ok || use.Version < version) {
			version, ok = use.Version, true
		}
	}
	return version, ok
}

// declaredCertificates returns the sorted DNS names whose certificates an app declares as secrets.
func declaredCertificates(spec intent.App) (names []string) {
	for _, use := range spec.Secrets { // order does not matter
		if use.Certificate != "" {
			names = append(names, use.Certificate)
		}
	}
	slices.Sort(names)
	return names
}

// LackedCertificate returns a DNS name whose certificate the app declares as a secret and the mesh does not have, or
// "".
func LackedCertificate(s *State, spec intent.App) string {
	for _, name := range declaredCertificates(spec) {
		if version, _ := BoundSecret(spec, PairSecret(name)); !s.secrets.isCurrentOrInUse(PairSecret(name), version) {
			return name
		}
	}
	return ""
}

// checkCertificatesHaveRoutes rejects an app that declares a certificate as a secret, unless the mesh obtains that
// certificate for one of the app's own routes.
func checkCertificatesHaveRoutes(verb string, spec intent.App) *Rejected {
	for _, name := range declaredCertificates(spec) {
		switch i := slices.IndexFunc(spec.Routes, func(r intent.Route) bool { return r.Name == name }); {
		case i < 0 || spec.Routes[i].TLS == intent.TLSOff:
			return reject(RejectInvalid, "%s app %s: a secret has certificate = %q, and the app has no route of that name with TLS; add the route, or remove the secret", verb, spec.Name, Clip(name))
		case spec.Routes[i].Secret() != "":
			return reject(RejectInvalid, "%s app %s: the certificate of %s comes from a secret of yours; write secret %q {} without certificate", verb, spec.Name, name, spec.Routes[i].Secret())
		}
	}
	return nil
}

// NextPairRollout returns the command that gives one app the renewed certificate and key of its route, or nil if no app is
// due. now is in Unix seconds.
func NextPairRollout(s *State, now int64) *PutSecret {
	for _, r := range s.routes {
		e, _ := s.apps.Get([]byte(r.App))
		c, _ := CertificateOf(s, r.Name)
		has, declared := BoundSecret(e.Spec, c.Pair.Name)
		if !declared || !OwnSecret(c.Pair.Name) || has == c.Pair.Version {
			continue
		}
		put := PutSecret{Name: c.Pair.Name, Value: SecretValue{Version: c.Pair.Version}, Expect: map[string]uint64{r.App: e.Modified}}
		if version := s.VersionOf(put.withNewValue(e.Spec)); !s.secrets.isCurrentOrInUse(put.Name, has) || e.canRollOutRenewedCert(version, now) {
			put.Apps = map[string]string{r.App: version}
			return &put
		}
	}
	return nil
}

// canRollOutRenewedCert reports whether the rollout of a version with a renewed certificate may begin now. It may not while
// the rollout of an unproved version is held, because only a user may resume that. It must also wait for renewalDelay after
// the start of an unfinished rollout, or of an attempt at the same version that was rolled back.
func (a App) canRollOutRenewedCert(version string, now int64) bool {
	if a.OnTrial() && a.Rollout.Outcome == OutcomeHeld {
		return false
	}
	return !slices.ContainsFunc(a.History, func(h Applied) bool {
		return now-h.At < renewalDelay && (a.Rollout.Outcome == "" || h.Version == version && h.Outcome == OutcomeRolledBack)
	})
}

// isCertificateRenewalOf reports whether the app's current version differs from the given one only in renewed certificates.
func (a App) isCertificateRenewalOf(version string) bool {
	return len(declaredCertificates(a.Spec)) > 0 && sameEncoding(a.specAtVersion(a.Version), withSecretVersions(a.specAtVersion(version), func(name string, had int) int {
		if has, _ := BoundSecret(a.Spec, name); OwnSecret(name) {
			return has
		}
		return had
	}))
}

// StalePair returns the oldest version of a route's certificate that a placed, unstopped copy of the app has. stale is
// true if the mesh has renewed the certificate since.
func StalePair(s *State, app, route string) (pair SecretRef, stale bool) {
	e, declared := s.apps.Get([]byte(app))
	c, _ := CertificateOf(s, route)
	if !declared || !OwnSecret(c.Pair.Name) {
		return pair, false
	}

	pair = SecretRef{Name: c.Pair.Name, Version: c.Pair.Version}
	for p := range s.EachPlacementOf(app) {
		if has, binds := BoundSecret(e.Versions[p.Version], pair.Name); binds && !p.Stopped {
			pair.Version = min(pair.Version, has)
		}
	}
	return pair, pair.Version != c.Pair.Version
}
