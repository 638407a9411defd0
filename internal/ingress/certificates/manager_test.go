package certificates

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/mholt/acmez/v3/acme"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

const (
	day = 24 * time.Hour
	web = "web.main.internal"
)

// inVirtualTime runs a test with a leader that has no network.
func inVirtualTime(t *testing.T, test func(*testing.T, *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.spec = intent.Ingress{Zones: []string{"main.internal"}, Authority: "https://authority.invalid/dir"}
		w.elect()
		test(t, w)
	})
}

func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (w *world) mustServe(name, root string) *x509.Certificate {
	w.t.Helper()
	synctest.Wait()
	if root == "" {
		root = w.meshRoot()
	}
	leaf, err := w.served(name, root)
	if err != nil {
		w.t.Fatal(err)
	}
	return leaf
}

func TestLeaderWritesAndDialsNothingWithoutTLSRoutes(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		w.declare("web", intent.TLSOff, web)
		before := w.State()
		if pass(100 * day); w.State() != before || w.dials.Load() > 0 {
			t.Error("the leader has written or dialled")
		}
	})
}

func TestMeshCertificatesAreRenewed(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		w.declare("web", intent.TLSMesh, web, "*.apps.main.internal")
		first, root := w.mustServe(web, ""), w.meshRoot()
		w.mustServe("*.apps.main.internal", root)
		if pass(59 * day); !w.mustServe(web, root).Equal(first) {
			t.Error("renewed before two thirds of the life")
		}
		w.elect()
		if pass(day); w.mustServe(web, root).Equal(first) {
			t.Error("not renewed at two thirds of the life")
		}
	})
}

func TestNewDNSZonesKeepTheCAKey(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		w.declare("web", intent.TLSMesh, web)
		first, old := w.mustServe(web, ""), w.meshRoot()
		w.spec.Zones = []string{"main.internal", "shop.lan"}
		w.declare("web", intent.TLSMesh, web, "shop.lan")
		w.mustServe("shop.lan", "")
		if _, err := w.served("shop.lan", old); err == nil {
			t.Error("the old root vouches for the new zone")
		}
		if !w.mustServe(web, "").Equal(first) {
			t.Error("a name in the old zone has another certificate")
		}
		w.renew(false, web)
		if w.mustServe(web, old).Equal(first) {
			t.Error("not renewed on request")
		}
	})
}

func TestRootCertificateIsReplacedWhenItsKeyIsLost(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		w.declare("web", intent.TLSMesh, web)
		w.mustServe(web, "")
		old := w.meshRoot()
		w.depose()
		w.key = "second"
		w.elect()
		if w.mustServe(web, ""); w.meshRoot() == old {
			t.Error("the root has stayed without its key")
		}
	})
}

func TestThousandCertificatesNeedFewLogEntries(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		w.depose()
		for i := range 4 {
			var names []string
			for j := range 250 {
				names = append(names, fmt.Sprintf("n%d-%d.main.internal", i, j))
			}
			w.declare(fmt.Sprint("web", i), intent.TLSMesh, names...)
		}
		before := w.index
		w.elect()
		for _, r := range state.RoutesOf(w.State()) {
			w.mustServe(r.Name, "")
		}
		if n := w.index - before; n > 20 {
			t.Errorf("%d log entries", n)
		}
	})
}

func TestRetryDelaysSurviveElections(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		w.declare("web", intent.TLSAuto, "app.example.com")
		for range 60 {
			pass(time.Minute)
			w.elect()
		}
		f := w.record("app.example.com").Failure
		if !strings.Contains(f.Why, "the CA authority.invalid does not answer") || f.Count < 5 || f.Count > 11 || w.dials.Load() > 3*11 {
			t.Errorf("after an hour and 60 elections: %+v, %d dials", f, w.dials.Load())
		}
	})
}

// userPair returns a pair for a name that lasts 90 days, and its root.
func userPair(t testing.TB, name string) (pair []byte, root string) {
	key, _, _ := newKey()
	text, _ := makeRootCertificate(key, []string{"example.com"}, time.Now())
	pair, err := issueFromMeshCA(name, string(text), key, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return pair, string(text)
}

func TestUserSuppliedCertificate(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		const name = "shop.example.com"
		good, root := userPair(t, "*.example.com")
		other, _ := userPair(t, "other.example.com")
		wantCause := func(want string) {
			t.Helper()
			synctest.Wait()
			if why := w.record(name).Failure.Why; !strings.Contains(why, want) || (why == "") != (want == "") {
				t.Errorf("cause %q, want %q", why, want)
			}
		}
		w.setSecret("tls", []byte("a password"))
		w.declare("web", "tls", name)
		wantCause("secret tls v1 cannot serve: it is not a certificate chain with its key")
		w.setSecret("tls", good)
		w.mustServe(name, root)
		wantCause("")
		w.setSecret("tls", other)
		wantCause("its certificate is not for " + name)
		pass(10 * day)
		w.declare("other", intent.TLSOff) // deletes the values that are not in use
		w.mustServe(name, root)
		w.must(state.Command{PutSecret: &state.PutSecret{Name: "tls", Value: state.SecretValue{Version: 2}}})
		wantCause("")
		pass(65 * day)
		wantCause("")
		pass(2 * day)
		wantCause("tls v2 ends at")
		pass(14 * day)
		wantCause("tls v2 has ended at")
		good, root = userPair(t, name)
		w.setSecret("tls", good)
		w.mustServe(name, root)
		wantCause("")
	})
}

func TestRootCAIsConstrainedToItsDNSZones(t *testing.T) {
	key, _, _ := newKey()
	text, _ := makeRootCertificate(key, []string{"main.internal"}, time.Now())
	root, _ := x509.ParseCertificate(firstPEMBlock(text))
	for name, want := range map[string]bool{web: true, "www.example.com": false, "domain.internal": false, "10.0.0.1": false, "fd00::1": false} {
		leafKey, keyPEM, _ := newKey()
		template := &x509.Certificate{DNSNames: []string{name}, NotAfter: time.Now().Add(day)}
		if ip := net.ParseIP(name); ip != nil {
			template.DNSNames, template.IPAddresses = nil, []net.IP{ip}
		}
		leaf, _ := sign(template, root, &leafKey.PublicKey, key)
		if _, err := verified(append(leaf, keyPEM...), name, string(text)); (err == nil) != want {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestFailedValidationsStayWithinACMERateLimits(t *testing.T) {
	n, start := neededCertificate{name: "app.example.com", issuer: "x", settings: "s"}, time.Unix(1e9, 0)
	var c state.Certificate
	var tried []time.Time
	for now := start; now.Sub(start) < 365*day; now = nextAttempt(n, c, true, now) {
		c = applyOutcome(c, certificateJobResult{neededCertificate: n, finishedAt: now, failure: attemptFailure{reason: "closed", validations: 1}})
		if tried = append(tried, now); len(tried) > 5 && now.Sub(tried[len(tried)-6]) < time.Hour {
			t.Fatalf("six failures within an hour, up to %v", now.Sub(start))
		}
	}
	if len(tried) > 1152+365 || c.Failure.Since != start.Unix() {
		t.Errorf("%d failures in a year: %+v", len(tried), c.Failure)
	}
	if at := nextAttempt(n, c, true, start); at.After(start) {
		t.Errorf("with the clock set back by a year, the next attempt is at %v", at)
	}
	if n.settings = "other"; !nextAttempt(n, c, true, tried[len(tried)-1]).IsZero() {
		t.Error("other settings do not end the wait")
	}
}

// pebble checks no CAA record, and words its problems otherwise than Let's Encrypt.
func TestErrorsOfLetsEncryptAreExplained(t *testing.T) {
	failed := func(kind, detail string) error {
		return fmt.Errorf("solving: %w", acme.Problem{Type: kind, Detail: detail, Resource: acme.Authorization{}})
	}
	for want, err := range map[string]error{
		"a CAA record forbids":         failed(acme.ProblemTypeCAA, "CAA record for example.com prevents issuance"),
		"add the CA":                   fmt.Errorf("final order is invalid: %w", &acme.Problem{Type: acme.ProblemTypeCAA}),
		"has no address in public DNS": failed(acme.ProblemTypeDNS, "DNS problem: NXDOMAIN looking up A for app.example.com"),
		"does not reach this mesh":     failed(acme.ProblemTypeConnection, "192.0.2.1: Timeout during connect (likely firewall problem)"),
		"app.example.com/…: 404":       failed(acme.ProblemTypeUnauthorized, "Invalid response from http://app.example.com/.well-known/acme-challenge/a-B_3: 404"),
		"it gave no reason":            fmt.Errorf("final order is invalid: %w", (*acme.Problem)(nil)),
		"change ingress.email":         acme.Problem{Type: acme.ProblemTypeInvalidContact},
		"open the link":                acme.Problem{Type: acme.ProblemTypeRateLimited, Detail: "Please visit: https://portal.example.org/sfe/v1/unpause?jwt=a.b-c"},
		"the DNSSEC of the zone":       failed(acme.ProblemTypeDNS, "DNS problem: SERVFAIL looking up CAA for example.com"),
		"let all countries":            failed(acme.ProblemTypeConnection, "During secondary validation: 192.0.2.1: Timeout during connect"),
		"limits orders until":          acme.Problem{Type: acme.ProblemTypeRateLimited},
	} {
		if why := explainOrderError(err, "app.example.com", intent.Ingress{}.WithDefaults(), time.Time{}).reason; !strings.Contains(why, want) {
			t.Errorf("%q lacks %q", why, want)
		}
	}
}

func FuzzCauses(f *testing.F) {
	pair, _ := userPair(f, "app.example.com")
	f.Add(acme.ProblemTypeConnection, string(pair))
	f.Add(acme.ProblemTypeRateLimited, "a\x1b[2J\nb\u202e"+strings.Repeat("é", 300))
	f.Fuzz(func(t *testing.T, kind, text string) {
		for _, why := range []string{
			explainOrderError(acme.Problem{Type: kind, Detail: text, Resource: acme.Authorization{}}, "app.example.com", intent.Ingress{}, time.Time{}).reason,
			explainOrderError(errors.New(text), "app.example.com", intent.Ingress{}, time.Time{}).reason,
			checkUserCertificate(neededCertificate{name: "other.example.com"}, []byte(text), time.Now()).failure.reason,
		} {
			if why == "" || len(why) > 500 || !utf8.ValidString(why) || strings.ContainsFunc(why, func(r rune) bool { return !unicode.IsPrint(r) }) {
				t.Errorf("cause %q", why)
			}
		}
	})
}
