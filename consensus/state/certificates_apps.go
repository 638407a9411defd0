package state

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// This file lets an app receive the TLS certificate and private key of one of its routes as a secret. As with any other
// secret, the app's spec pins one version, so a renewal reaches the app through a rollout.

// renewalDelay is the time, in seconds, by which delivering a renewed certificate to an app can be postponed. It applies
// while another rollout is in progress, and after a delivery was rolled back.
const renewalDelay = 24 * 60 * 60

// StoredSecret returns the name under which the state stores the secret for an entry of intent.App.Secrets.
func StoredSecret(key string, use intent.Secret) string {
	if use.Certificate != "" {
		return CertificateSecretName(use.Certificate)
	}
	return key
}

// PinnedSecretVersion returns the version of a secret that an app's spec pins, and whether the app uses the secret at all. If the
// spec refers to the secret more than once, the lowest version is returned.
func PinnedSecretVersion(spec intent.App, name string) (version int, ok bool) {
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

// FirstMissingCertificate checks that the TLS certificates which an app needs as secrets are available. It returns the DNS name of
// the first missing one, or "" if none is missing.
func FirstMissingCertificate(s *State, spec intent.App) string {
	for _, name := range declaredCertificates(spec) {
		if version, _ := PinnedSecretVersion(spec, CertificateSecretName(name)); !s.secrets.isCurrentOrInUse(CertificateSecretName(name), version) {
			return name
		}
	}
	return ""
}

// checkCertificatesHaveRoutes validates the secrets through which an app asks for a TLS certificate. Each must name one of
// the app's own routes. That route must use TLS with an automatically issued certificate.
func checkCertificatesHaveRoutes(verb string, spec intent.App) *topology.Rejected {
	for _, name := range declaredCertificates(spec) {
		switch i := slices.IndexFunc(spec.Routes, func(r intent.Route) bool { return r.Name == name }); {
		case i < 0 || spec.Routes[i].TLS == intent.TLSOff:
			return reject(topology.RejectInvalid, "%s app %s: a secret has certificate = %q, and the app has no route of that name with TLS; "+
				"add the route, or remove the secret", verb, spec.Name, Clip(name))
		case spec.Routes[i].Secret() != "":
			return reject(topology.RejectInvalid, "%s app %s: the certificate of %s comes from a secret of yours; write secret %q {} without certificate",
				verb, spec.Name, name, spec.Routes[i].Secret())
		}
	}
	return nil
}

// NextCertificateUpdate returns the command that gives one app the renewed certificate and key of its route, or nil if no app is
// due. now is in Unix seconds.
func NextCertificateUpdate(s *State, now int64) *PutSecret {
	for _, r := range s.routes {
		e, _ := s.apps.Get([]byte(r.App))
		c, _ := CertificateOf(s, r.Name)
		pinnedVersion, declared := PinnedSecretVersion(e.Spec, c.Pair.Name)
		if !declared || !IsInternalSecret(c.Pair.Name) || pinnedVersion == c.Pair.Version {
			continue
		}
		put := PutSecret{Name: c.Pair.Name, Value: SecretValue{Version: c.Pair.Version}, Expect: map[string]uint64{r.App: e.Modified}}
		if version := s.VersionOf(put.withNewValue(e.Spec)); !s.secrets.isCurrentOrInUse(put.Name, pinnedVersion) || e.canRollOutRenewedCert(version, now) {
			put.Apps = map[string]string{r.App: version}
			return &put
		}
	}
	return nil
}

// canRollOutRenewedCert reports whether a renewed certificate may be rolled out to the app now. A halted rollout of a new
// version blocks it until a user intervenes. A rollout in progress postpones it by up to renewalDelay. So does an earlier
// attempt that was rolled back.
func (a App) canRollOutRenewedCert(version string, now int64) bool {
	if a.NewVersionNotYetStable() && a.Rollout.Outcome == topology.OutcomeHeld {
		return false
	}
	return !slices.ContainsFunc(a.History, func(h Applied) bool {
		return now-h.At < renewalDelay && (a.Rollout.Outcome == "" || h.Version == version && h.Outcome == topology.OutcomeRolledBack)
	})
}

// isCertificateRenewalOf reports whether the app's current version differs from the given one only in renewed certificates.
func (a App) isCertificateRenewalOf(version string) bool {
	return len(declaredCertificates(a.Spec)) > 0 &&
		sameEncoding(a.specAtVersion(a.Version), withSecretVersions(a.specAtVersion(version), func(name string, oldVersion int) int {
			if currentVersion, _ := PinnedSecretVersion(a.Spec, name); IsInternalSecret(name) {
				return currentVersion
			}
			return oldVersion
		}))
}

// OldestCertificateInUse finds out whether an app still runs with an outdated certificate of a route. It returns the oldest version that
// any of its copies uses, and whether a newer one has been issued. Stopped copies are ignored.
func OldestCertificateInUse(s *State, app, route string) (cert SecretRef, stale bool) {
	e, declared := s.apps.Get([]byte(app))
	c, _ := CertificateOf(s, route)
	if !declared || !IsInternalSecret(c.Pair.Name) {
		return cert, false
	}

	cert = SecretRef{Name: c.Pair.Name, Version: c.Pair.Version}
	for p := range s.EachPlacementOf(app) {
		if pinnedVersion, binds := PinnedSecretVersion(e.Versions[p.Version], cert.Name); binds && !p.Stopped {
			cert.Version = min(cert.Version, pinnedVersion)
		}
	}
	return cert, cert.Version != c.Pair.Version
}
