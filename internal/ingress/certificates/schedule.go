package certificates

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
)

const (
	// Bounds of the doubling retry delay, for failures that do not count towards the CA's limit on failed validations.
	firstRetry   = 5 * time.Second
	longestRetry = 15 * time.Minute
	// maxRetryAfter bounds the delay that a CA can ask for.
	maxRetryAfter = 7 * 24 * time.Hour
	// renewalInfoInterval is how often the CA is asked when to renew a certificate (ARI, RFC 9773).
	renewalInfoInterval = 6 * time.Hour
	// expiryWarningPeriod is how far in advance the mesh warns that a user-supplied certificate will expire.
	expiryWarningPeriod = 14 * 24 * time.Hour
)

// certSource says where a name gets its certificate from.
type certSource int

const (
	fromACME certSource = iota
	fromMesh
	fromSecret
)

// neededCertificate is a DNS name that routes serve with TLS, and for which a certificate is therefore needed.
type neededCertificate struct {
	name     string
	source   certSource
	secret   state.SecretRef // the secret's current value, if the source is fromSecret
	issuer   string          // the Issuer that a recorded certificate must have to be suitable
	settings string          // digest of the settings for an attempt; see CertificateFailure.Settings
}

func (n neededCertificate) isWildcard() bool { return strings.HasPrefix(n.name, "*.") }

// neededCertificates returns the names that need a certificate in a state, ordered by name.
func neededCertificates(s *state.State) (list []neededCertificate) {
	routes := state.RoutesOf(s)
	if len(routes) == 0 {
		return nil
	}

	spec := state.IngressOf(s)
	account, authority := state.CertificateKeys(s)
	acme := []any{spec.Authority, spec.AuthorityRoot, spec.Email, spec.Address, spec.HTTPPort, spec.Hosts, account.Public}
	if hook := spec.DNSHook; hook != nil {
		acme = append(acme, hook.Command, hook.Wait)
		for _, variable := range slices.Sorted(maps.Keys(hook.Secrets)) {
			acme = append(acme, variable, currentSecretRef(s, hook.Secrets[variable]).ID)
		}
	}
	byACME := neededCertificate{source: fromACME, issuer: spec.Authority, settings: digest(acme...)}
	byMesh := neededCertificate{source: fromMesh, issuer: "mesh " + digest(authority.Secret.ID), settings: digest(authority.Secret.ID, spec.Zones)}

	for _, r := range routes {
		n := byACME
		switch {
		case r.TLS == intent.TLSOff, len(list) > 0 && list[len(list)-1].name == r.Name:
			continue
		case r.TLS == intent.TLSMesh:
			n = byMesh
		case r.Secret() != "":
			ref := currentSecretRef(s, r.Secret())
			n = neededCertificate{source: fromSecret, secret: ref, issuer: "secret " + ref.String(), settings: digest(ref.ID)}
		}
		n.name = r.Name
		list = append(list, n)
	}
	return list
}

func currentSecretRef(s *state.State, secret string) state.SecretRef {
	x, _ := state.SecretsOf(s).Get(secret)
	v, _ := x.Value(x.Current)
	return state.SecretRef{Name: secret, Version: v.Version, ID: v.ID}
}

func digest(parts ...any) string {
	return fmt.Sprintf("%.4x", sha256.Sum256(fmt.Appendln(nil, parts...)))
}

// isMetBy reports whether a recorded certificate comes from the source that the route asks for.
func (n neededCertificate) isMetBy(c state.Certificate) bool {
	return c.Issuer == n.issuer && (n.source != fromSecret || c.Pair == n.secret)
}

// nextAttempt returns when to next request a certificate for a DNS name; the zero time means now. Set keyLost if no voter
// can decrypt the current certificate's private key.
func nextAttempt(n neededCertificate, c state.Certificate, keyLost bool, now time.Time) time.Time {
	switch f := c.Failure; {
	case f.Settings == n.settings && time.Unix(f.Retry, 0).Sub(now) <= maxRetryAfter: // a retry time further ahead means that the clock was set back
		return time.Unix(f.Retry, 0)
	case f.Why != "" && n.source != fromACME, !n.isMetBy(c), keyLost:
		return time.Time{}
	}
	return time.Unix(c.Renew, 0)
}

// defaultRenewalTime returns when a certificate is renewed unless its CA advises otherwise: with a third of its lifetime
// left.
func defaultRenewalTime(from, until time.Time) time.Time { return until.Add(-until.Sub(from) / 3) }

// advisedRenewalTime returns the middle of the renewal window that the CA suggests, but leaves at least a sixth of the
// certificate's lifetime for retries.
func advisedRenewalTime(start, end, from, until time.Time) time.Time {
	return slices.MinFunc([]time.Time{start.Add(end.Sub(start) / 2), until.Add(-until.Sub(from) / 6)}, time.Time.Compare)
}

// renewalInfoPeriod returns how often to ask the CA when a certificate should be renewed. It is also the minimum time
// between obtaining a certificate and renewing it.
func renewalInfoPeriod(c state.Certificate) time.Duration {
	return max(min(renewalInfoInterval, time.Duration(c.Until-c.From)*time.Second/16), time.Second)
}

// nextRenewalInfoTime returns the first time after last at which the CA is asked for renewal information. The times depend
// only on the certificate's record, so elections neither add nor postpone requests.
func nextRenewalInfoTime(c state.Certificate, last time.Time) time.Time {
	from, step := time.Unix(c.From, 0), renewalInfoPeriod(c)
	return from.Add((max(last.Sub(from), 0)/step + 1) * step)
}

// backoff returns the retry delay after a failure. Failed validations get longer delays, because of Let's Encrypt's limits.
// It allows five per hour for each name. It also eventually blocks a name whose long-term rate exceeds one failure per day.
func backoff(f state.CertificateFailure, validated bool) time.Duration {
	switch {
	case !validated:
		return doubling.Nth(f.Count-1, firstRetry, longestRetry)
	case f.Validations > 50:
		return 12 * time.Hour
	}
	return doubling.Nth(2*(f.Validations-1), 15*time.Second, time.Hour)
}

// attemptFailure is the outcome of an attempt that brought no certificate.
type attemptFailure struct {
	reason string
	// unpauseURL is set if Let's Encrypt has suspended issuance for the name. A person must open this URL to resume it. The URL is
	// too long to include in the failure message.
	unpauseURL  string
	validations int       // number of validations that failed at the CA
	notBefore   time.Time // the earliest time at which another attempt makes sense
}

// certificateJobResult is the result of a job for one name.
type certificateJobResult struct {
	neededCertificate
	finishedAt time.Time

	pair               []byte // the newly issued certificate chain and its key, as PEM
	from, until, renew time.Time
	renewalInfoFor     state.SecretRef // set if the job only asked when to renew; names the certificate that it asked about
	failure            attemptFailure
}

// applyOutcome returns a certificate's record after an outcome. It does not set the reference to a newly issued
// certificate's secret.
func applyOutcome(c state.Certificate, result certificateJobResult) state.Certificate {
	c.Name = result.name
	switch {
	case result.renewalInfoFor.ID != "":
		if c.Pair == result.renewalInfoFor && c.Renew != 0 && c.Failure.Why == "" && !result.renew.IsZero() {
			c.Renew = result.renew.Unix()
		}
		return c
	case !result.until.IsZero():
		c.Pair, c.Issuer, c.From, c.Until = result.secret, result.issuer, result.from.Unix(), result.until.Unix()
		c.Renew = max(result.renew.Unix(), result.finishedAt.Add(renewalInfoPeriod(c)).Unix())
	}

	f := c.Failure
	if c.Failure = (state.CertificateFailure{}); result.failure.reason == "" {
		return c
	}
	if f.Settings != result.settings {
		f.Settings, f.Count, f.Validations = result.settings, 0, 0
	}
	f.Why, f.Since, f.Count, f.Validations = result.failure.reason, cmp.Or(f.Since, result.finishedAt.Unix()), f.Count+1, f.Validations+result.failure.validations
	wait := max(backoff(f, result.failure.validations > 0), min(result.failure.notBefore.Sub(result.finishedAt), maxRetryAfter-time.Minute))
	f.Retry = result.finishedAt.Add(wait).Unix() + 1 // rounded up to the next whole second
	c.Failure = f
	return c
}
