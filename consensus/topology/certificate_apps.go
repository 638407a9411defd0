package topology

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
)

// This file gives apps the pairs of their routes. Such an app binds a version of the PairSecret, as it
// does of any other secret.

// pairPatience is how long a renewal waits for another rollout, or after its own has failed. The unit is
// that of Applied.At.
const pairPatience = 24 * 60 * 60

// StoredSecret returns the secret of the mesh that an entry of intent.App.Secrets stands for.
func StoredSecret(key string, use intent.Secret) string {
	if use.Certificate != "" {
		return PairSecret(use.Certificate)
	}
	return key
}

// BoundSecret returns the version of a StoredSecret that an app has; of several, the lowest.
func BoundSecret(spec intent.App, name string) (version int, ok bool) {
	for key, use := range spec.Secrets { // order does not matter
		if StoredSecret(key, use) == name && (!ok || use.Version < version) {
			version, ok = use.Version, true
		}
	}
	return version, ok
}

// pairsOf returns the names whose pairs an app declares, sorted.
func pairsOf(spec intent.App) (names []string) {
	for _, use := range spec.Secrets { // order does not matter
		if use.Certificate != "" {
			names = append(names, use.Certificate)
		}
	}
	slices.Sort(names)
	return names
}

// LackedCertificate returns a name whose pair an app declares and the mesh does not have, or "".
func LackedCertificate(s *State, spec intent.App) string {
	for _, name := range pairsOf(spec) {
		if version, _ := BoundSecret(spec, PairSecret(name)); !s.secrets.live(PairSecret(name), version) {
			return name
		}
	}
	return ""
}

// checkPairRoutes rejects an app that declares a pair which none of its routes brings.
func checkPairRoutes(verb string, spec intent.App) *Rejected {
	for _, name := range pairsOf(spec) {
		switch i := slices.IndexFunc(spec.Routes, func(r intent.Route) bool { return r.Name == name }); {
		case i < 0 || spec.Routes[i].TLS == intent.TLSOff:
			return reject(RejectInvalid, "%s app %s: a secret has certificate = %q, and the app has no route of that name with TLS; add the route, or remove the secret", verb, spec.Name, Clip(name))
		case spec.Routes[i].Secret() != "":
			return reject(RejectInvalid, "%s app %s: the certificate of %s comes from a secret of yours; write secret %q {} without certificate", verb, spec.Name, name, spec.Routes[i].Secret())
		}
	}
	return nil
}

// NextPairRollout returns the change that gives one app the current pair of its route, or nil. now is
// in Unix seconds.
func NextPairRollout(s *State, now int64) *PutSecret {
	for _, r := range s.routes {
		e, _ := s.apps.Get([]byte(r.App))
		c, _ := CertificateOf(s, r.Name)
		has, declared := BoundSecret(e.Spec, c.Pair.Name)
		if !declared || !OwnSecret(c.Pair.Name) || has == c.Pair.Version {
			continue
		}
		put := PutSecret{Name: c.Pair.Name, Value: SecretValue{Version: c.Pair.Version}, Expect: map[string]uint64{r.App: e.Modified}}
		if version := s.VersionOf(put.rebound(e.Spec)); !s.secrets.live(put.Name, has) || e.takesRenewal(version, now) {
			put.Apps = map[string]string{r.App: version}
			return &put
		}
	}
	return nil
}

// takesRenewal reports whether the rollout of a version with a renewed pair may begin. It would resume
// a held trial, which only a user may do.
func (a App) takesRenewal(version string, now int64) bool {
	if a.OnTrial() && a.Rollout.Outcome == OutcomeHeld {
		return false
	}
	return !slices.ContainsFunc(a.History, func(h Applied) bool {
		return now-h.At < pairPatience && (a.Rollout.Outcome == "" || h.Version == version && h.Outcome == OutcomeRolledBack)
	})
}

// renewalOf reports whether the app's version differs from another one only in renewed pairs.
func (a App) renewalOf(version string) bool {
	return len(pairsOf(a.Spec)) > 0 && sameStored(a.specAt(a.Version), bound(a.specAt(version), func(name string, had int) int {
		if has, _ := BoundSecret(a.Spec, name); OwnSecret(name) {
			return has
		}
		return had
	}))
}

// StalePair returns the oldest version of a route's pair that a placed copy of an app has, if the mesh has renewed it since.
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
