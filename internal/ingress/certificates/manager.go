// Package certificates gets and renews the TLS certificates of routes: from an ACME certificate authority (CA), from the
// mesh's own CA, or from a user's secret. A "pair" is a certificate chain with its private key.
//
// Only the leader requests certificates, so each is requested once for all hosts. Results and retry times are stored in the
// Raft log, which lets a new leader pick up the work. schedule.go makes the decisions, and the other files carry them out.
package certificates

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/workload/hook"
)

const (
	// maxConcurrentJobs bounds the jobs that talk to the ACME CA at the same time.
	maxConcurrentJobs = 8
	// maxLocalBatch limits how many non-ACME certificates are handled in one pass. These are either signed by the mesh's own
	// CA or supplied by the user.
	maxLocalBatch = 100
	// commitInterval is the minimum time between two Raft commits while more ACME requests are queued. Results are batched
	// because every commit makes each ingress host store all certificates again.
	commitInterval = 2 * time.Second
	// maxClockWait bounds a wait for a wall-clock time, because the clock may be changed meanwhile.
	maxClockWait = 10 * time.Minute
)

// Log is the Raft server of the leader.
type Log interface {
	State() *state.State
	Changed(revision uint64) <-chan struct{}
	Apply(context.Context, state.Command) (state.Result, error)
}

// Seal encrypts a new value of a secret; see secrets.Sealer.
type Seal func(name string, version int, value []byte) (state.SecretValue, error)

// Vault decrypts the values of secrets; see secrets.Vault.
type Vault interface {
	Open(ctx context.Context, state *state.State, name string, version int) ([]byte, error)
	Lost(ctx context.Context, key string) bool
}

// Ingress is an ingress host that reports to the leader.
type Ingress struct {
	IP    string
	Ready bool // whether the ingress was ready in the host's last report
}

// Config holds the dependencies of certificate issuance and renewal. Every field is required.
type Config struct {
	Host      string
	Vault     Vault
	Sealer    func(context.Context, *state.State) (Seal, error)
	Dialer    mesh.Dialer // used for all connections, including those to the CA
	Ingresses func(*state.State) []Ingress
	AllowRun  bool   // whether the DNS hook may run on this host
	HookTag   string // name that marks the DNS hook's processes; see hook.Command.Name
	Logger    *slog.Logger
}

// manager is the state of certificate management during one leader's term. Only the goroutine of IssueAndRenew uses it.
type manager struct {
	cfg      Config
	log      Log
	began    time.Time
	commitAt time.Time // earliest time of the next commit; outcomes are batched until then

	ca             *acmeCA                         // the ACME client; nil until it is first needed
	jobs           map[string]job                  // jobs whose outcome has not been collected yet, by DNS name
	done           chan certificateJobResult       // receives the jobs' outcomes; buffered, so that no job blocks
	outcomes       map[string]certificateJobResult // outcomes that are not committed to the Raft log yet, by DNS name
	dueSince       map[string]time.Time            // when each DNS name began to wait for a free job slot
	renewalAskedAt map[string]time.Time            // time of the last request for renewal information, by DNS name
	running        sync.WaitGroup
}

// job is an ACME request in progress. It either obtains a certificate or asks when to renew one.
type job struct {
	issuer string
	cancel context.CancelFunc
}

// IssueAndRenew issues and renews the certificates during one term as leader, which ends with ctx.
func IssueAndRenew(ctx context.Context, cfg Config, log Log) {
	m := &manager{
		cfg: cfg, log: log, began: time.Now(), jobs: map[string]job{}, done: make(chan certificateJobResult, maxConcurrentJobs),
		outcomes: map[string]certificateJobResult{}, dueSince: map[string]time.Time{}, renewalAskedAt: map[string]time.Time{},
	}
	defer m.running.Wait()
	if cfg.AllowRun {
		hook.RemoveStaleCgroups(cfg.HookTag) // end any DNS hooks that a killed agent left running
	}

	var retry sleep.Backoff
	for ctx.Err() == nil {
		state := log.State()
		next, err := m.step(ctx, state)
		if err != nil && ctx.Err() == nil {
			cfg.Logger.Warn("keep the certificates of routes", "error", err)
			retry.Wait(ctx)
			continue
		}
		retry.Reset()
		m.wait(ctx, state, next)
	}
}

// wait blocks until the state changes, a job ends, or the given time is reached. A zero time sets no deadline. It collects
// the outcomes of finished jobs.
func (m *manager) wait(ctx context.Context, state *state.State, next time.Time) {
	var timeout <-chan time.Time
	if !next.IsZero() {
		timeout = time.After(min(time.Until(next), maxClockWait))
	}
	select {
	case <-ctx.Done():
	case <-m.log.Changed(state.Revision()):
	case <-timeout:
	case o := <-m.done:
		m.collectOutcome(o)
	}
	for len(m.done) > 0 {
		m.collectOutcome(<-m.done)
	}
}

func (m *manager) collectOutcome(result certificateJobResult) {
	m.jobs[result.name].cancel()
	delete(m.jobs, result.name)
	if !result.finishedAt.IsZero() { // a zero time means that the job was cancelled
		m.outcomes[result.name] = result
	}
}

// step makes one pass of certificate management, and returns when to run the next. It first commits the results of finished
// requests, or creates a missing account or CA key. If neither is needed, it requests the certificates that are due, and
// rolls out renewed ones to the apps that use them.
func (m *manager) step(ctx context.Context, st *state.State) (next time.Time, _ error) {
	needs, now := neededCertificates(st), time.Now()
	m.dropObsoleteJobs(needs)
	if len(m.outcomes) > 0 {
		if next = m.commitAt; len(m.dueSince) == 0 || !now.Before(m.commitAt) {
			m.commitAt = now.Add(commitInterval)
			return now, m.commitCertificateResults(ctx, st)
		}
	}

	lost := m.newLostSecretChecker(ctx, st)
	if put, err := m.newAccountOrCAKeyCommand(ctx, st, needs, lost); err != nil {
		return now, err
	} else if put.Account != nil || put.Authority != nil {
		return now, m.apply(ctx, put)
	}

	waited := m.dueSince
	m.dueSince = map[string]time.Time{}
	for _, n := range needs {
		_, busy := m.jobs[n.name]
		if _, done := m.outcomes[n.name]; busy || done {
			continue
		}
		c, _ := state.CertificateOf(st, n.name)
		at := nextAttempt(n, c, lost(c.Pair), now)
		switch good := n.source == fromACME && n.isMetBy(c) && !lost(c.Pair) && c.Renew > now.Unix(); {
		// The certificate is valid and not due for renewal, so the recorded failure is obsolete. This happens when a user
		// tries another issuer and then switches back. Clear the failure.
		case good && c.Failure.Why != "":
			m.outcomes[n.name], at = certificateJobResult{neededCertificate: n, finishedAt: now}, now
		case good:
			if ask := m.pollRenewalInfo(ctx, st, n, c, now); ask.Before(at) {
				at = ask
			}
		case at.After(now):
		case n.source == fromACME:
			m.startOrder(ctx, st, n, c, cmp.Or(waited[n.name], now))
			continue // no timer is needed: the next step runs when a job ends
		case len(m.outcomes) < maxLocalBatch:
			m.outcomes[n.name] = m.obtainWithoutACME(ctx, st, n, now)
			fallthrough
		default:
			at, m.commitAt = now, now
		}
		if next.IsZero() || at.Before(next) {
			next = at
		}
	}

	if rollout := state.NextCertificateUpdate(st, now.Unix()); rollout != nil {
		return now, m.apply(ctx, state.PutCertificates{Rollout: rollout})
	}
	return next, nil
}

// dropObsoleteJobs cancels the jobs and drops the pending state of names that are gone or now have another issuer.
func (m *manager) dropObsoleteJobs(needs []neededCertificate) {
	issuers := make(map[string]string, len(needs))
	for _, n := range needs {
		issuers[n.name] = n.issuer
	}
	for name, j := range m.jobs {
		if j.issuer != issuers[name] {
			j.cancel()
		}
	}
	maps.DeleteFunc(m.renewalAskedAt, func(name string, _ time.Time) bool { return issuers[name] == "" })
	maps.DeleteFunc(m.outcomes, func(name string, o certificateJobResult) bool { return o.pair == nil && o.issuer != issuers[name] })
}

// newLostSecretChecker returns a function that reports whether a secret's value is lost, so that no voter can decrypt it. The
// function asks the vault once for each key.
func (m *manager) newLostSecretChecker(ctx context.Context, st *state.State) func(state.SecretRef) bool {
	known := map[string]bool{}
	return func(ref state.SecretRef) bool {
		v, kept := state.SecretsOf(st).Value(ref.Name, ref.Version)
		if _, asked := known[v.Key]; kept && !asked {
			known[v.Key] = m.cfg.Vault.Lost(ctx, v.Key)
		}
		return !kept || known[v.Key]
	}
}

// newAccountOrCAKeyCommand returns the command that creates the ACME account key or the mesh CA's key and root, if the routes need one that
// is missing or outdated.
func (m *manager) newAccountOrCAKeyCommand(
	ctx context.Context, st *state.State, needs []neededCertificate, lost func(state.SecretRef) bool,
) (put state.PutCertificates, err error) {
	needed := func(s certSource) bool {
		return slices.ContainsFunc(needs, func(n neededCertificate) bool { return n.source == s })
	}
	account, authority := state.CertificateKeys(st)
	var key *ecdsa.PrivateKey
	if needed(fromACME) && lost(account.Secret) {
		put.Account = &state.PutCertificateKey{Expect: account.Secret}
		if key, put.Account.Value, err = m.newSealedKey(ctx, st, state.AccountSecret); err != nil {
			return put, err
		}
		put.Account.Public, err = (&acme.Account{PrivateKey: key}).Thumbprint()
		return put, err
	}

	if !needed(fromMesh) {
		return put, nil
	}
	zones, change := state.IngressOf(st).Zones, state.PutCertificateKey{Expect: authority.Secret}
	switch {
	case lost(authority.Secret):
		key, change.Value, err = m.newSealedKey(ctx, st, state.AuthoritySecret)
	case isRootCurrent(authority.Public, zones, time.Now()):
		return put, nil
	default:
		key, err = m.cfg.decryptPrivateKey(ctx, st, authority)
	}
	if err != nil {
		return put, err
	}

	root, err := makeRootCertificate(key, zones, time.Now())
	change.Public, put.Authority = string(root), &change
	return put, err
}

// newSealedKey generates a key, and returns it together with its encrypted form as the next value of the named secret.
func (m *manager) newSealedKey(ctx context.Context, st *state.State, secret string) (*ecdsa.PrivateKey, *state.SecretValue, error) {
	key, text, err := newKey()
	if err != nil {
		return nil, nil, err
	}
	seal, err := m.cfg.Sealer(ctx, st)
	if err != nil {
		return nil, nil, err
	}
	value, err := seal(secret, state.SecretsOf(st).NextVersion(secret), text)
	return key, &value, err
}

func (cfg Config) decryptPrivateKey(ctx context.Context, state *state.State, key state.CertificateKey) (*ecdsa.PrivateKey, error) {
	text, err := cfg.Vault.Open(ctx, state, key.Secret.Name, key.Secret.Version)
	if err != nil {
		return nil, err
	}
	return x509.ParseECPrivateKey(firstPEMBlock(text))
}

// obtainWithoutACME returns the outcome for a name whose certificate comes from a user's secret or from the mesh's own CA.
func (m *manager) obtainWithoutACME(ctx context.Context, st *state.State, n neededCertificate, now time.Time) (result certificateJobResult) {
	var pair []byte
	var err error
	if n.source == fromSecret {
		if pair, err = m.cfg.Vault.Open(ctx, st, n.secret.Name, n.secret.Version); err == nil {
			result = checkUserCertificate(n, pair, now)
		}
	} else {
		var signer *ecdsa.PrivateKey
		_, authority := state.CertificateKeys(st)
		if signer, err = m.cfg.decryptPrivateKey(ctx, st, authority); err == nil {
			pair, err = issueFromMeshCA(n.name, authority.Public, signer, now)
			result = checkIssuedCertificate(n, pair, now)
		}
	}

	if err != nil {
		result = certificateJobResult{neededCertificate: n, failure: attemptFailure{reason: err.Error()}}
	}
	result.finishedAt = now
	return result
}

// startOrder starts the ACME order for a DNS name; since is when the order became due. If too many jobs are running, it
// records that the name is waiting.
func (m *manager) startOrder(ctx context.Context, state *state.State, n neededCertificate, c state.Certificate, since time.Time) {
	if !m.startJob(ctx, state, n, func(ctx context.Context, a *acmeCA) certificateJobResult { return a.order(ctx, state, n, c, since) }) {
		m.dueSince[n.name] = since
	}
}

// pollRenewalInfo asks the CA when to renew a certificate, if that request is due. It returns the time of the next request.
func (m *manager) pollRenewalInfo(ctx context.Context, state *state.State, n neededCertificate, c state.Certificate, now time.Time) time.Time {
	last, asked := m.renewalAskedAt[n.name]
	if !asked {
		last = m.began
	}
	if at := nextRenewalInfoTime(c, last); at.After(now) {
		return at
	}
	if m.startJob(ctx, state, n, func(ctx context.Context, a *acmeCA) certificateJobResult { return a.fetchRenewalInfo(ctx, state, n, c) }) {
		m.renewalAskedAt[n.name] = now
	}
	return nextRenewalInfoTime(c, now)
}

// startJob runs the given function in the background, and returns true. If maxConcurrentJobs are already running, it starts
// nothing and returns false.
func (m *manager) startJob(ctx context.Context, state *state.State, n neededCertificate, do func(context.Context, *acmeCA) certificateJobResult) bool {
	if len(m.jobs) == maxConcurrentJobs {
		return false
	}
	if m.ca == nil || m.ca.settings != n.settings {
		m.ca = newACMECA(m.cfg, state, n.settings)
	}

	a := m.ca
	ctx, cancel := context.WithCancel(ctx)
	m.jobs[n.name] = job{n.issuer, cancel}
	m.running.Go(func() {
		defer a.client.HTTPClient.CloseIdleConnections()
		o := do(ctx, a)
		if ctx.Err() == nil || o.pair != nil {
			o.finishedAt = time.Now()
		}
		m.done <- o
	})
	return true
}

// commitCertificateResults writes the outcomes to the Raft log. They are kept until that succeeds or is finally rejected, so that no
// issued certificate is lost.
func (m *manager) commitCertificateResults(ctx context.Context, st *state.State) error {
	var put state.PutCertificates
	sealer := sync.OnceValues(func() (Seal, error) { return m.cfg.Sealer(ctx, st) })
	for _, name := range slices.Sorted(maps.Keys(m.outcomes)) {
		o := m.outcomes[name]
		old, _ := state.CertificateOf(st, name)
		p := state.PutCertificate{Record: applyOutcome(old, o)}
		if o.pair != nil {
			seal, err := sealer()
			if err != nil {
				return err
			}
			secret := state.CertificateSecretName(name)
			value, err := seal(secret, state.SecretsOf(st).NextVersion(secret), o.pair)
			if p.Value = &value; err != nil {
				return err
			}
		}
		if p.Record != old && (o.renewalInfoFor.ID == "" || old.Name != "") {
			put.List = append(put.List, p)
		}
	}

	var err error
	if len(put.List) > 0 {
		err = m.apply(ctx, put)
	}
	if r, ok := errors.AsType[*topology.Rejected](err); err == nil || ok && r.Kind != topology.RejectConflict {
		clear(m.outcomes)
	}
	return err
}

func (m *manager) apply(ctx context.Context, put state.PutCertificates) error {
	res, err := m.log.Apply(ctx, state.Command{PutCertificates: &put})
	if err == nil && res.Err != nil {
		err = res.Err
	}
	if err != nil {
		return fmt.Errorf("record certificates: %w", err)
	}
	return nil
}
