//go:build linux

package certificates

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/ingress/certificates/pebbletest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

const app = "app.example.com"

func wantOrders(t *testing.T, a *pebbletest.Authority, n int) {
	t.Helper()
	if a.Orders() != n {
		t.Errorf("the CA got %d orders, want %d", a.Orders(), n)
	}
}

func TestACMEOrderIsReusedAcrossElections(t *testing.T) {
	t.Parallel()
	w, a := withPebble(t, 0)
	w.elect()
	w.declare("web", intent.TLSAuto, app)
	first := w.awaitPair(app, a.IssuingRoot(), nil)
	if c := w.record(app); c.Until != first.NotAfter.Unix() || (time.Duration(c.Renew-c.From)*time.Second-60*24*time.Hour).Abs() > time.Hour {
		t.Errorf("record %+v, want a renewal after 60 days", c)
	}
	w.elect()
	w.declare("web", intent.TLSAuto)
	a.Record("other.example.com. A 127.0.0.1")
	w.declare("web", intent.TLSAuto, app, "other.example.com")
	w.awaitPair("other.example.com", a.IssuingRoot(), nil)
	wantOrders(t, a, 2)

	account, _ := state.CertificateKeys(w.State())
	w.renew(true)
	w.awaitPair(app, a.IssuingRoot(), first)
	if now, _ := state.CertificateKeys(w.State()); now.Public == account.Public {
		t.Error("the account has kept its key")
	}
}

func TestACMEOrderWaitsForTheIngress(t *testing.T) {
	t.Parallel()
	w, a := withPebble(t, 0)
	w.deaf.Store(true)
	w.elect()
	w.declare("web", intent.TLSAuto, app)
	w.awaitCause(app, "no ingress host answers")
	wantOrders(t, a, 0)
	w.deaf.Store(false)
	w.renew(false, app)
	w.awaitPair(app, a.IssuingRoot(), nil)
}

func TestACMEServerErrorsAreExplained(t *testing.T) {
	t.Parallel()
	w, a := withPebble(t, 0)
	a.Record("closed.example.com. A 127.0.0.2")
	causes := map[string]string{
		"closed.example.com":  "port 80 of closed.example.com does not reach this mesh",
		"unknown.example.com": "unknown.example.com has no address in public DNS",
		"blocked.example.com": "does not issue for blocked.example.com",
	}
	w.elect()
	w.declare("web", intent.TLSAuto, "closed.example.com", "unknown.example.com", "blocked.example.com")
	for name, cause := range causes {
		if f := w.awaitCause(name, cause); f.Retry-f.Since < 15 {
			t.Errorf("%s is tried again after %d s", name, f.Retry-f.Since)
		}
	}
	w.spec.AuthorityRoot = ""
	w.declare("other", intent.TLSAuto, app)
	w.awaitCause(app, "does not trust the TLS certificate")
}

func TestRateLimitIsHonouredByTheNextLeader(t *testing.T) {
	t.Parallel()
	w, a := withPebble(t, 0)
	refused := a.Limit(3 * time.Hour)
	w.elect()
	w.declare("web", intent.TLSAuto, app)
	if f := w.awaitCause(app, "limits orders until"); f.Retry-f.Since < 3*3600-60 || f.Retry-f.Since > 3*3600+60 {
		t.Errorf("failure %+v, want the next attempt after 3 hours", f)
	}
	w.elect()
	w.declare("other", intent.TLSAuto, "other.example.com")
	w.awaitCause("other.example.com", "limits orders until")
	if refused.Load() != 2 {
		t.Errorf("%d refused orders, want one for each name", refused.Load())
	}
}

func TestACMEOrderRecoversFromACARestart(t *testing.T) {
	t.Parallel()
	w, a := withPebble(t, 0)
	held := a.Hold(pebbletest.Finalize)
	w.elect()
	w.declare("web", intent.TLSAuto, app)
	<-held
	a.Kill()
	a.Disturb(nil)
	w.awaitCause(app, "does not answer")
	a.Boot() // it has lost the account
	w.awaitPair(app, a.IssuingRoot(), nil)
	wantOrders(t, a, 2)
}

func TestInternalCertificatesAreIssuedWhileACMEHangs(t *testing.T) {
	t.Parallel()
	w, a := withPebble(t, 0)
	w.spec.Zones = []string{"example.com"}
	held := a.Hold("/")
	w.elect()
	var names []string
	for i := range 2 * maxConcurrentJobs {
		names = append(names, fmt.Sprintf("n%d.example.com", i))
	}
	w.declare("first", intent.TLSAuto, app)
	w.declare("many", intent.TLSAuto, names...)
	<-held
	w.declare("first", intent.TLSMesh, app, "new.example.com")
	waittest.Until(t, "the mesh's CA", func() bool { return w.meshRoot() != "" })
	w.awaitPair(app, w.meshRoot(), nil)
	w.awaitPair("new.example.com", w.meshRoot(), nil)
	if c := w.record(names[0]); c.Failure.Why != "" {
		t.Errorf("the certificates came only after the orders had failed: %+v", c)
	}
}

func TestRenewalFollowsACMERenewalInfo(t *testing.T) {
	t.Parallel()
	w, a := withPebble(t, time.Minute)
	w.elect()
	w.declare("web", intent.TLSAuto, app)
	first := w.awaitPair(app, a.IssuingRoot(), nil)
	planned := w.record(app).Renew
	a.AdviseRenewal(first)
	if second := w.awaitPair(app, a.IssuingRoot(), first); second.NotBefore.Unix() >= planned {
		t.Errorf("renewed at %v, not before the time that was planned", second.NotBefore)
	}
	wantOrders(t, a, 2)
}

func TestChangingTheCAReissuesCertificates(t *testing.T) {
	t.Parallel()
	w, a := withPebble(t, 0)
	w.elect()
	w.declare("web", intent.TLSAuto, app)
	first, good := w.awaitPair(app, a.IssuingRoot(), nil), w.spec
	b := pebbletest.Start(t, pebbletest.Config{HTTPPort: w.spec.HTTPPort})
	w.spec.Authority, w.spec.AuthorityRoot = b.URL, b.Root
	other := w.spec
	w.declare("web", intent.TLSAuto, app)
	w.awaitCause(app, "has no address")
	w.spec = good
	w.declare("web", intent.TLSAuto, app)
	if !w.awaitPair(app, a.IssuingRoot(), nil).Equal(first) {
		t.Error("the way back to the first authority has cost an order")
	}
	b.Record(app + ". A 127.0.0.1")
	w.spec = other
	w.declare("web", intent.TLSAuto, app)
	w.awaitPair(app, b.IssuingRoot(), nil)
}

func TestConcurrentACMEOrdersAreLimited(t *testing.T) {
	t.Parallel()
	w, a := withPebble(t, 0)
	var names []string
	for i := range 5 * maxConcurrentJobs {
		names = append(names, fmt.Sprintf("n%d.example.com", i))
		a.Record(names[i] + ". A 127.0.0.1")
	}
	var finalized, most atomic.Int64
	a.Disturb(func(_ http.ResponseWriter, r *http.Request) bool {
		if strings.HasPrefix(r.URL.Path, pebbletest.Finalize) {
			most.Store(max(most.Load(), int64(a.Orders())-finalized.Add(1)))
		}
		return false
	})
	w.elect()
	w.declare("web", intent.TLSAuto, names...)
	for _, name := range names {
		w.awaitPair(name, a.IssuingRoot(), nil)
	}
	if wantOrders(t, a, len(names)); most.Load() > maxConcurrentJobs {
		t.Errorf("%d orders were open at once", most.Load())
	}
}

func TestACMEOrderUsesTheDNSChallengeHook(t *testing.T) {
	t.Parallel()
	const wildcard, closed = "*.apps.example.com", "closed.example.com"
	w, a := withPebble(t, 0)
	a.Record(closed + ". A 127.0.0.2")
	w.setSecret("token", []byte("bad-value"))
	w.spec.DNSHook = &intent.DNSHook{Command: a.Hook("good-value"), Secrets: map[string]string{"TOKEN": "token"}}
	w.noRun = true
	w.elect()
	w.declare("web", intent.TLSAuto, wildcard)
	w.awaitCause(wildcard, "allow_run = true")

	w.noRun = false
	w.elect()
	w.renew(false)
	w.awaitCause(wildcard, "exit status 3; it must work on all voters (the token [secret token] is wrong)")

	w.setSecret("token", []byte("good-value"))
	w.declare("web", intent.TLSAuto, wildcard, closed)
	w.awaitPair(wildcard, a.IssuingRoot(), nil)
	w.awaitPair(closed, a.IssuingRoot(), nil)
	dir := filepath.Join(a.TXTDir, "_acme-challenge.apps.example.com.")
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("records after the order: %v, %v", left, err)
	}
	if info, err := os.Stat(dir); err != nil || info.Sys().(*syscall.Stat_t).Uid == 0 {
		t.Errorf("the hook has run as root: %v", err)
	}

	w.spec.DNSHook = &intent.DNSHook{Command: []string{"/bin/true"}}
	w.declare("idle", intent.TLSAuto, "*.idle.example.com")
	w.awaitCause("*.idle.example.com", "does not see the TXT record")
}
