package certificates

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mholt/acmez/v3"
	"github.com/mholt/acmez/v3/acme"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

const (
	requestTimeout   = 15 * time.Second // timeout of one request to the CA
	orderTimeout     = 5 * time.Minute  // timeout of one certificate order, not counting the DNS hook's wait
	maxResponseBytes = 1 << 20          // size limit of one response from the CA
)

// acmeCA is a client of an ACME certificate authority (CA), for one set of ingress settings. It is safe for concurrent use.
type acmeCA struct {
	cfg      Config
	settings string
	spec     intent.Ingress
	key      state.CertificateKey
	client   *acme.Client
	// recheckAccount makes the next order look up the account again, because the CA may be down or may have lost it.
	recheckAccount atomic.Bool

	accountLock chan struct{}  // channel of capacity 1, used as a lock for the fields below
	account     acme.Account   // zero if the account must be looked up
	refusal     attemptFailure // failure of the last account lookup
	refusedAt   time.Time
}

func newACMECA(cfg Config, st *state.State, settings string) *acmeCA {
	a := &acmeCA{cfg: cfg, settings: settings, spec: state.IngressOf(st), accountLock: make(chan struct{}, 1)}
	a.key, _ = state.CertificateKeys(st)
	transport := &http.Transport{
		Proxy: http.ProxyFromEnvironment, DialContext: cfg.dial, TLSClientConfig: &tls.Config{MinVersion: tls.VersionTLS12}, MaxIdleConnsPerHost: maxConcurrentJobs,
	}
	if a.spec.AuthorityRoot != "" {
		transport.TLSClientConfig.RootCAs = x509.NewCertPool()
		transport.TLSClientConfig.RootCAs.AppendCertsFromPEM([]byte(a.spec.AuthorityRoot))
	}
	a.client = &acme.Client{
		Directory: a.spec.Authority, UserAgent: "ganglion",
		HTTPClient: &http.Client{Transport: limitedTransport{transport}, Timeout: requestTimeout},
	}
	return a
}

func (cfg Config) dial(ctx context.Context, _, addr string) (net.Conn, error) {
	return cfg.Dialer.Dial(ctx, addr)
}

// limitedTransport limits the size of the CA's responses. It also captures the Retry-After header of a refusal, which the
// acmez library drops. The time is written to the *time.Time that the request's context holds under retryAfterKey{}.
type limitedTransport struct{ *http.Transport }

type retryAfterKey struct{}

func (t limitedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := t.Transport.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	resp.Body = http.MaxBytesReader(nil, resp.Body, maxResponseBytes)
	if note, ok := r.Context().Value(retryAfterKey{}).(*time.Time); ok &&
		(resp.StatusCode == http.StatusTooManyRequests || resp.StatusCode == http.StatusServiceUnavailable) {
		text := resp.Header.Get("Retry-After")
		if seconds, err := strconv.ParseUint(text, 10, 32); err == nil {
			*note = time.Now().Add(time.Duration(seconds) * time.Second)
		} else if at, err := http.ParseTime(text); err == nil {
			*note = at
		}
	}
	return resp, nil
}

// login returns the mesh's ACME account, and creates it if the CA lacks it. Orders that were waiting for a failed login get
// the same failure, without another request.
func (a *acmeCA) login(ctx context.Context, state *state.State) (acme.Account, attemptFailure) {
	asked := time.Now()
	select {
	case a.accountLock <- struct{}{}:
		defer func() { <-a.accountLock }()
	case <-ctx.Done():
		return acme.Account{}, attemptFailure{reason: ctx.Err().Error()}
	}

	if a.recheckAccount.Swap(false) {
		a.account = acme.Account{}
	}
	if a.account.Location != "" {
		return a.account, attemptFailure{}
	}
	if asked.Before(a.refusedAt.Add(time.Second)) || asked.Before(a.refusal.notBefore) {
		return acme.Account{}, a.refusal
	}

	key, err := a.cfg.decryptPrivateKey(ctx, state, a.key)
	if err != nil {
		return acme.Account{}, attemptFailure{reason: err.Error()}
	}
	var retryAfter time.Time
	ctx = context.WithValue(ctx, retryAfterKey{}, &retryAfter)
	var contact []string
	if a.spec.Email != "" {
		contact = []string{"mailto:" + a.spec.Email}
	}
	account, err := a.client.NewAccount(ctx, acme.Account{PrivateKey: key, Contact: slices.Clone(contact), TermsOfServiceAgreed: true})
	if err == nil && len(contact) > 0 && !slices.Equal(account.Contact, contact) {
		_, err = a.client.UpdateAccount(ctx, acme.Account{PrivateKey: key, Location: account.Location, Contact: contact})
	}

	switch {
	case err == nil:
		a.account = account
	case ctx.Err() == nil:
		a.refusal, a.refusedAt = explainOrderError(err, "", a.spec, retryAfter), time.Now()
		return acme.Account{}, a.refusal
	default:
		return acme.Account{}, attemptFailure{reason: err.Error()}
	}
	return account, attemptFailure{}
}

// order gets a certificate for a DNS name; since is when the order became due. A wildcard is validated by the DNS hook. Any
// other name is validated over HTTP first, with the DNS hook, if there is one, as a fallback.
func (a *acmeCA) order(ctx context.Context, state *state.State, n neededCertificate, c state.Certificate, since time.Time) certificateJobResult {
	result := certificateJobResult{neededCertificate: n}
	if !n.isWildcard() {
		if result.failure.reason = a.awaitIngresses(ctx, state, n.name, since); result.failure.reason != "" {
			return result
		}
		if result = a.obtain(ctx, state, n, c, acme.ChallengeTypeHTTP01, ingressSolver{}); result.failure.validations == 0 || a.spec.DNSHook == nil {
			return result
		}
	}
	spent := result.failure.validations
	if hook, err := a.cfg.newHook(ctx, state, a.spec.DNSHook); err != nil {
		result.failure.reason = err.Error()
	} else {
		result = a.obtain(ctx, state, n, c, acme.ChallengeTypeDNS01, hook)
		result.failure.validations += spent
	}
	return result
}

// obtain places one ACME order, and solves its challenge of the given type with solver.
func (a *acmeCA) obtain(
	ctx context.Context, state *state.State, n neededCertificate, c state.Certificate, challenge string, solver acmez.Solver,
) certificateJobResult {
	account, refusal := a.login(ctx, state)
	if refusal.reason != "" {
		return certificateJobResult{neededCertificate: n, failure: refusal}
	}

	timeout := orderTimeout
	if hook := a.spec.DNSHook; hook != nil {
		timeout += hook.Wait.Std()
	}
	var retryAfter time.Time
	ctx, cancel := context.WithTimeout(context.WithValue(ctx, retryAfterKey{}, &retryAfter), timeout)
	defer cancel()
	fail := func(err error) certificateJobResult {
		f := explainOrderError(err, n.name, a.spec, retryAfter)
		if f.unpauseURL != "" {
			a.cfg.Logger.Warn("the CA has paused the orders; open the link to unpause them", "name", n.name, "link", f.unpauseURL)
		}
		if f.validations == 0 && f.notBefore.IsZero() {
			a.recheckAccount.Store(true)
		}
		return certificateJobResult{neededCertificate: n, failure: f}
	}

	key, keyPEM, err := newKey()
	if err != nil {
		return fail(err)
	}
	csr, err := acmez.NewCSR(key, []string{n.name})
	if err != nil {
		return fail(err)
	}
	params := acmez.OrderParameters{Account: account, Identifiers: []acme.Identifier{{Type: "dns", Value: n.name}}, CSR: acmez.StaticCSR(csr)}
	// An order may name the certificate that it replaces. That exempts it from rate limits, but makes it fail if the old
	// certificate belongs to another account. To cover both cases, name the old certificate only in every second attempt.
	if dir, _ := a.client.GetDirectory(ctx); dir.RenewalInfo != "" && n.isMetBy(c) && c.Renew != 0 && c.Failure.Count%2 == 0 {
		params.Replaces, _ = a.loadLeaf(ctx, state, c)
	}

	client := acmez.Client{Client: a.client, ChallengeSolvers: map[string]acmez.Solver{challenge: solver}}
	chains, err := client.ObtainCertificate(ctx, params)
	if err == nil && len(chains) == 0 {
		err = errors.New("the order has no certificate")
	}
	if err != nil {
		return fail(err)
	}

	result := checkIssuedCertificate(n, slices.Concat(chains[0].ChainPEM, []byte("\n"), keyPEM), time.Now())
	if info := chains[0].RenewalInfo; result.pair != nil && info != nil && info.HasWindow() {
		result.renew = advisedRenewalTime(info.SuggestedWindow.Start, info.SuggestedWindow.End, result.from, result.until)
	}
	return result
}

func (a *acmeCA) loadLeaf(ctx context.Context, state *state.State, c state.Certificate) (*x509.Certificate, error) {
	pair, err := a.cfg.Vault.Open(ctx, state, c.Pair.Name, c.Pair.Version)
	if err != nil {
		return nil, err
	}
	return leafOf(pair, c.Name)
}

// fetchRenewalInfo asks the CA when to renew a certificate (ARI). Without an answer, the recorded renewal time stays.
func (a *acmeCA) fetchRenewalInfo(ctx context.Context, state *state.State, n neededCertificate, c state.Certificate) certificateJobResult {
	result := certificateJobResult{neededCertificate: n, renewalInfoFor: c.Pair}
	leaf, err := a.loadLeaf(ctx, state, c)
	if _, refusal := a.login(ctx, state); err != nil || refusal.reason != "" {
		return result
	}
	info, err := a.client.GetRenewalInfo(ctx, leaf)
	switch {
	case err == nil:
		result.renew = advisedRenewalTime(info.SuggestedWindow.Start, info.SuggestedWindow.End, leaf.NotBefore, leaf.NotAfter)
	case !errors.Is(err, acme.ErrUnsupported):
		a.recheckAccount.Store(true)
	}
	return result
}

// ingressSolver is the solver for HTTP-01 challenges. It has nothing to do, because each ingress answers any token with the
// account's thumbprint.
type ingressSolver struct{}

func (ingressSolver) Present(context.Context, acme.Challenge) error { return nil }
func (ingressSolver) CleanUp(context.Context, acme.Challenge) error { return nil }

const (
	// ingressWaitTimeout is how long an order waits for all ingress hosts to answer a test challenge for its name.
	ingressWaitTimeout = 15 * time.Second
	probeEvery         = 200 * time.Millisecond
	probeTimeout       = time.Second
	maxProbedHosts     = 16 // most ingress hosts that are probed before an order
	probeToken         = "ganglion-probe"
)

// awaitIngresses waits until the ingress hosts answer a test challenge for a name, so that no validation is wasted. A
// firewall may block the leader's probes, so after ingressWaitTimeout one working ingress is enough. If none works, it
// returns the cause.
func (a *acmeCA) awaitIngresses(ctx context.Context, state *state.State, name string, since time.Time) (why string) {
	for {
		hosts := a.cfg.Ingresses(state)
		answers := make([]bool, min(len(hosts), maxProbedHosts))
		var probes sync.WaitGroup
		for i := range answers {
			probes.Go(func() { answers[i] = a.probe(ctx, hosts[i].IP, name) })
		}
		probes.Wait()

		late := time.Since(since) >= ingressWaitTimeout
		switch {
		case len(answers) > 0 && !slices.Contains(answers, false):
			return ""
		case late && (slices.Contains(answers, true) || slices.ContainsFunc(hosts, func(h Ingress) bool { return h.Ready })):
			return ""
		case late || !sleep.For(ctx, probeEvery):
			return "no ingress host answers on port " + strconv.Itoa(a.spec.HTTPPort) + ", so nothing was ordered; ganglion hosts shows the cause"
		}
	}
}

// probe reports whether the ingress at an address answers a challenge for a name.
func (a *acmeCA) probe(ctx context.Context, ip, name string) bool {
	url := "http://" + net.JoinHostPort(ip, strconv.Itoa(a.spec.HTTPPort)) + acme.Challenge{Token: probeToken}.HTTP01ResourcePath()
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return false
	}
	req.Host = name
	resp, err := (&http.Transport{DialContext: a.cfg.dial, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10))
	return string(bytes.TrimSpace(body)) == probeToken+"."+a.key.Public
}
