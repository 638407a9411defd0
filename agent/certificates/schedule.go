package certificates

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

const (
	// The wait after a failure that cost no validation doubles from firstRetry to longestRetry.
	firstRetry   = 5 * time.Second
	longestRetry = 15 * time.Minute
	// longestLimit bounds the wait that an authority can ask for.
	longestLimit = 7 * 24 * time.Hour
	// adviceEvery is how often the authority is asked when to renew a certificate (ARI, RFC 9773).
	adviceEvery = 6 * time.Hour
	// warnBefore is how long before its end a user's certificate is a trouble.
	warnBefore = 14 * 24 * time.Hour
)

// source is the way in which a name gets its certificate.
type source int

const (
	fromACME source = iota
	fromMesh
	fromSecret
)

// need is a name that routes serve with TLS.
type need struct {
	name     string
	source   source
	secret   topology.SecretRef // the current value, with fromSecret
	issuer   string             // the Certificate.Issuer of a pair that fits
	settings string             // see CertificateFailure.Settings
}

func (n need) wildcard() bool { return strings.HasPrefix(n.name, "*.") }

// needsOf returns the needs of a state, by name.
func needsOf(s *topology.State) (list []need) {
	routes := topology.RoutesOf(s)
	if len(routes) == 0 {
		return nil
	}
	spec := topology.IngressOf(s)
	account, authority := topology.CertificateKeys(s)
	acme := []any{spec.Authority, spec.AuthorityRoot, spec.Email, spec.Address, spec.HTTPPort, spec.Hosts, account.Public}
	if hook := spec.DNSHook; hook != nil {
		acme = append(acme, hook.Command, hook.Wait)
		for _, variable := range slices.Sorted(maps.Keys(hook.Secrets)) {
			acme = append(acme, variable, currentOf(s, hook.Secrets[variable]).ID)
		}
	}
	byACME := need{source: fromACME, issuer: spec.Authority, settings: digest(acme...)}
	byMesh := need{source: fromMesh, issuer: "mesh " + digest(authority.Secret.ID), settings: digest(authority.Secret.ID, spec.Zones)}
	for _, r := range routes {
		n := byACME
		switch {
		case r.TLS == intent.TLSOff, len(list) > 0 && list[len(list)-1].name == r.Name:
			continue
		case r.TLS == intent.TLSMesh:
			n = byMesh
		case r.Secret() != "":
			ref := currentOf(s, r.Secret())
			n = need{source: fromSecret, secret: ref, issuer: "secret " + ref.String(), settings: digest(ref.ID)}
		}
		n.name = r.Name
		list = append(list, n)
	}
	return list
}

func currentOf(s *topology.State, secret string) topology.SecretRef {
	x, _ := topology.SecretsOf(s).Get(secret)
	v, _ := x.Value(x.Current)
	return topology.SecretRef{Name: secret, Version: v.Version, ID: v.ID}
}

func digest(parts ...any) string {
	return fmt.Sprintf("%.4x", sha256.Sum256(fmt.Appendln(nil, parts...)))
}

// fits reports whether the pair of a record comes from the source that the route names.
func (n need) fits(c topology.Certificate) bool {
	return c.Issuer == n.issuer && (n.source != fromSecret || c.Pair == n.secret)
}

// due returns when the next attempt for a name begins; the zero time means at once. lost is set if
// no voter can read the pair.
func due(n need, c topology.Certificate, lost bool, now time.Time) time.Time {
	switch f := c.Failure; {
	case f.Settings == n.settings && time.Unix(f.Retry, 0).Sub(now) <= longestLimit: // else the clock was set back
		return time.Unix(f.Retry, 0)
	case f.Why != "" && n.source != fromACME, !n.fits(c), lost:
		return time.Time{}
	}
	return time.Unix(c.Renew, 0)
}

// renewal returns when a certificate is replaced, unless its authority advises otherwise.
func renewal(from, until time.Time) time.Time { return until.Add(-until.Sub(from) / 3) }

// advised returns the time of renewal for a window that the authority suggests. A sixth of the life
// stays for repeated attempts.
func advised(start, end, from, until time.Time) time.Time {
	return slices.MinFunc([]time.Time{start.Add(end.Sub(start) / 2), until.Add(-until.Sub(from) / 6)}, time.Time.Compare)
}

// adviceStep is the time between two requests for advice. No certificate is renewed sooner.
func adviceStep(c topology.Certificate) time.Duration {
	return max(min(adviceEvery, time.Duration(c.Until-c.From)*time.Second/16), time.Second)
}

// nextAdvice returns the first time after last at which the authority is asked. The times depend
// only on the record, so elections neither add nor postpone requests.
func nextAdvice(c topology.Certificate, last time.Time) time.Time {
	from, step := time.Unix(c.From, 0), adviceStep(c)
	return from.Add((max(last.Sub(from), 0)/step + 1) * step)
}

// backoff returns the wait after a failure. Let's Encrypt allows five failed validations of a name in
// an hour, and blocks a name that fails more than once a day for long.
func backoff(f topology.CertificateFailure, validated bool) time.Duration {
	switch {
	case !validated:
		return min(firstRetry<<min(f.Count-1, 10), longestRetry)
	case f.Validations > 50:
		return 12 * time.Hour
	}
	return min(15*time.Second<<(2*min(f.Validations-1, 4)), time.Hour)
}

// failure is the outcome of an attempt that brought no certificate.
type failure struct {
	why         string
	link        string    // that a person must open; it is too long for why
	validations int       // that the authority has failed
	notBefore   time.Time // the earliest time at which another attempt makes sense
}

// outcome is the result of a job for one name.
type outcome struct {
	need
	at time.Time

	pair               []byte // newly issued, as PEM
	from, until, renew time.Time
	advice             topology.SecretRef // set if only renew is new, for this pair
	failure            failure
}

// after returns the record that results from an outcome, apart from the reference to a new pair.
func after(c topology.Certificate, o outcome) topology.Certificate {
	c.Name = o.name
	switch {
	case o.advice.ID != "":
		if c.Pair == o.advice && c.Renew != 0 && c.Failure.Why == "" && !o.renew.IsZero() {
			c.Renew = o.renew.Unix()
		}
		return c
	case !o.until.IsZero():
		c.Pair, c.Issuer, c.From, c.Until = o.secret, o.issuer, o.from.Unix(), o.until.Unix()
		c.Renew = max(o.renew.Unix(), o.at.Add(adviceStep(c)).Unix())
	}
	f := c.Failure
	if c.Failure = (topology.CertificateFailure{}); o.failure.why == "" {
		return c
	}
	if f.Settings != o.settings {
		f.Settings, f.Count, f.Validations = o.settings, 0, 0
	}
	f.Why, f.Since, f.Count, f.Validations = o.failure.why, cmp.Or(f.Since, o.at.Unix()), f.Count+1, f.Validations+o.failure.validations
	wait := max(backoff(f, o.failure.validations > 0), min(o.failure.notBefore.Sub(o.at), longestLimit-time.Minute))
	f.Retry = o.at.Add(wait).Unix() + 1 // rounded up
	c.Failure = f
	return c
}
