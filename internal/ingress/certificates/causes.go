package certificates

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/mholt/acmez/v3/acme"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

// maxQuote bounds how many bytes of a CA's or hook's own message are quoted in a failure's cause.
const maxQuote = 200

// challengePath matches the URL path of an HTTP-01 challenge. It is removed from causes, because it differs in each attempt.
var challengePath = lazyregexp.New(`/\.well-known/acme-challenge/[\w-]+`)

// unpauseLink matches the URL at which a person can make Let's Encrypt accept paused orders again.
var unpauseLink = lazyregexp.New(`https://[\w./-]+/unpause\?[\w.=&%-]+`)

// explainOrderError turns the error of a certificate order into a cause with a remedy. retryAfter is the time from the CA's
// Retry-After header, or zero.
func explainOrderError(err error, name string, spec intent.Ingress, retryAfter time.Time) attemptFailure {
	f, authority := attemptFailure{notBefore: retryAfter}, spec.Authority
	if u, err := url.Parse(authority); err == nil {
		authority = u.Host
	}

	problem, refused := errors.AsType[acme.Problem](err)
	if p, ok := errors.AsType[*acme.Problem](err); ok { // an order that became invalid gives a *Problem, which may be nil
		problem, refused = *cmp.Or(p, &acme.Problem{Detail: "it gave no reason"}), true
	}
	if problem.Type == acme.ProblemTypeCompound && len(problem.Subproblems) > 0 {
		problem.Type, problem.Detail = problem.Subproblems[0].Type, problem.Subproblems[0].Detail
	}
	authz, validated := problem.Resource.(acme.Authorization)
	if validated {
		f.validations = 1
	}
	byDNS := slices.ContainsFunc(authz.Challenges, func(c acme.Challenge) bool { return c.Error != nil && c.Type == acme.ChallengeTypeDNS01 })

	say := func(quote, format string, args ...any) attemptFailure {
		f.reason = fmt.Sprintf(format, args...) + " (" + sanitizeLine(challengePath().ReplaceAllString(quote, "/…")) + ")"
		return f
	}
	if h, ok := errors.AsType[hookError](err); ok {
		return attemptFailure{reason: h.Error()}
	}
	switch _, untrusted := errors.AsType[*tls.CertificateVerificationError](err); {
	case untrusted:
		return say(innermostMessage(err),
			"the leader does not trust the TLS certificate of the CA %s; install the package ca-certificates, or set ingress.authority_root", authority)
	case problem.Type == acme.ProblemTypeRateLimited && unpauseLink().MatchString(problem.Detail):
		f.notBefore, f.unpauseURL = time.Now().Add(time.Hour), unpauseLink().FindString(problem.Detail)
		f.reason = "the CA " + authority + " has paused the orders for " + name +
			" after many failures; fix their cause, and open the link in the leader's log: journalctl -u ganglion --grep unpause"
		return f
	case problem.Type == acme.ProblemTypeRateLimited && retryAfter.IsZero():
		f.notBefore = time.Now().Add(time.Hour)
		fallthrough
	case problem.Type == acme.ProblemTypeRateLimited:
		return say(problem.Detail, "the CA %s limits orders until %s; the mesh tries again then", authority, timeText(f.notBefore))
	case !refused:
		return say(innermostMessage(err), "the CA %s does not answer as it should; check ingress.authority, and that the leader can reach it", authority)
	case problem.Type == acme.ProblemTypeCAA:
		return say(problem.Detail, "a CAA record forbids the CA %s to issue for %s; add the CA to that record", authority, name)
	case validated && strings.Contains(problem.Detail, "SERVFAIL"):
		return say(problem.Detail, "the DNS servers of %s fail; check them and the DNSSEC of the zone, also for CAA queries", name)
	case validated && strings.Contains(strings.ToLower(problem.Detail), "secondary validation"):
		return say(problem.Detail, "only some locations of the CA reach %s; let all countries reach its port 80 and its DNS servers", name)
	case byDNS:
		return say(problem.Detail, "the CA does not see the TXT record of %s that the DNS hook has made; check the hook, or raise its wait", name)
	case validated && (problem.Type == acme.ProblemTypeDNS || strings.Contains(problem.Detail, "resolv")):
		return say(problem.Detail, "%s has no address in public DNS; add an A or AAAA record that leads to this mesh", name)
	case validated && problem.Type != acme.ProblemTypeServerInternal:
		return say(problem.Detail, "port 80 of %s does not reach this mesh; check its DNS records, and the firewall or router in front", name)
	case problem.Type == acme.ProblemTypeRejectedIdentifier:
		f.notBefore = time.Now().Add(time.Hour)
		return say(problem.Detail, `the CA %s does not issue for %s; use a public name, or tls = "mesh"`, authority, name)
	case problem.Type == acme.ProblemTypeInvalidContact || problem.Type == acme.ProblemTypeUnsupportedContact:
		return say(problem.Detail, "the CA %s refuses the email address; change ingress.email", authority)
	case problem.Type == acme.ProblemTypeExternalAccountRequired:
		return say(problem.Detail, "the CA %s needs an external account, which ganglion does not support; change ingress.authority", authority)
	}
	return say(problem.Detail, "the CA %s has refused the order; the mesh tries again", authority)
}

// innermostMessage returns the text of the innermost error in a chain. That text has no URL and no local port, so it is the
// same for each attempt.
func innermostMessage(err error) string {
	for {
		if dns, ok := err.(*net.DNSError); ok { //nolint:errorlint // this loop unwraps
			return dns.Err
		}
		next := errors.Unwrap(err)
		if next == nil {
			return err.Error()
		}
		err = next
	}
}

// sanitizeLine turns text from a CA or a hook into one short line without control characters.
func sanitizeLine(text string) string {
	text = strings.Join(strings.FieldsFunc(text, func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }), " ")
	return clip.Valid(clip.Middle(text, maxQuote))
}
