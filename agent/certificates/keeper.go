// Package certificates gets and renews the certificates of routes: from an ACME authority, from the
// mesh's own, or from a user's secret.
//
// It runs only beside the leader, so one order serves all hosts. Outcomes and waits are in the log,
// so the next leader continues. schedule.go decides, and the other files carry out.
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

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/workload/hook"
)

const (
	// ordersAtOnce bounds the jobs that talk to the authority.
	ordersAtOnce = 8
	// batch is the most pairs that one step issues or checks.
	batch = 100
	// gather is the time between two commands while names wait for their orders. Each command makes
	// every ingress host store all certificates.
	gather = 2 * time.Second
	// clockCheck bounds a wait for a time of day, because the clock may be set.
	clockCheck = 10 * time.Minute
)

// Log is the Raft server of the leader.
type Log interface {
	State() *topology.State
	Changed(revision uint64) <-chan struct{}
	Apply(context.Context, topology.Command) (topology.Result, error)
}

// Seal returns a new value of a secret; see secrets.Sealer.
type Seal func(name string, version int, value []byte) (topology.SecretValue, error)

// Vault decrypts the values of secrets; see secrets.Vault.
type Vault interface {
	Open(ctx context.Context, state *topology.State, name string, version int) ([]byte, error)
	Lost(ctx context.Context, key string) bool
}

// Ingress is an ingress host that reports to the leader.
type Ingress struct {
	IP    string
	Ready bool // by its report
}

// Config configures Lead. Every field is required.
type Config struct {
	Host      string
	Vault     Vault
	Sealer    func(context.Context, *topology.State) (Seal, error)
	Dialer    mesh.Dialer // carries all traffic, also that to the authority
	Ingresses func(*topology.State) []Ingress
	AllowRun  bool   // whether the DNS hook may run on this host
	HookTag   string // see hook.Command.Name
	Logger    *slog.Logger
}

// keeper is the state of one term of office. Only the goroutine of Lead uses it.
type keeper struct {
	cfg   Config
	log   Log
	began time.Time
	hold  time.Time // until when outcomes are gathered

	authority *authority           // nil until a name needs it
	jobs      map[string]job       // by name, until the outcome is taken
	done      chan outcome         // has room for all jobs
	outcomes  map[string]outcome   // by name, until they are committed
	dueSince  map[string]time.Time // of the names that wait for an order
	advised   map[string]time.Time // when the authority was last asked about a name
	running   sync.WaitGroup
}

// job is an order, or a request for advice.
type job struct {
	issuer string
	cancel context.CancelFunc
}

// Lead keeps the certificates for one term of office, which ends with ctx.
func Lead(ctx context.Context, cfg Config, log Log) {
	k := &keeper{
		cfg: cfg, log: log, began: time.Now(), jobs: map[string]job{}, done: make(chan outcome, ordersAtOnce),
		outcomes: map[string]outcome{}, dueSince: map[string]time.Time{}, advised: map[string]time.Time{},
	}
	defer k.running.Wait()
	if cfg.AllowRun {
		hook.Sweep(cfg.HookTag) // the hooks of an agent that was killed
	}
	var retry pause.Backoff
	for ctx.Err() == nil {
		state := log.State()
		next, err := k.step(ctx, state)
		if err != nil && ctx.Err() == nil {
			cfg.Logger.Warn("keep the certificates of routes", "error", err)
			retry.Wait(ctx)
			continue
		}
		retry.Reset()
		k.wait(ctx, state, next)
	}
}

// wait returns at next, if that is set, or at a change of the state, or at the end of a job.
func (k *keeper) wait(ctx context.Context, state *topology.State, next time.Time) {
	var timeout <-chan time.Time
	if !next.IsZero() {
		timeout = time.After(min(time.Until(next), clockCheck))
	}
	select {
	case <-ctx.Done():
	case <-k.log.Changed(state.Revision()):
	case <-timeout:
	case o := <-k.done:
		k.take(o)
	}
	for len(k.done) > 0 {
		k.take(<-k.done)
	}
}

func (k *keeper) take(o outcome) {
	k.jobs[o.name].cancel()
	delete(k.jobs, o.name)
	if !o.at.IsZero() { // else the job was cancelled
		k.outcomes[o.name] = o
	}
}

// step commits keys or outcomes, or else begins the due attempts and rollouts. It returns the time of the next step.
func (k *keeper) step(ctx context.Context, state *topology.State) (next time.Time, _ error) {
	needs, now := needsOf(state), time.Now()
	k.forget(needs)
	if len(k.outcomes) > 0 {
		if next = k.hold; len(k.dueSince) == 0 || !now.Before(k.hold) {
			k.hold = now.Add(gather)
			return now, k.commit(ctx, state)
		}
	}
	lost := k.lost(ctx, state)
	if put, err := k.newKeys(ctx, state, needs, lost); err != nil {
		return now, err
	} else if put.Account != nil || put.Authority != nil {
		return now, k.apply(ctx, put)
	}
	waited := k.dueSince
	k.dueSince = map[string]time.Time{}
	for _, n := range needs {
		_, busy := k.jobs[n.name]
		if _, done := k.outcomes[n.name]; busy || done {
			continue
		}
		c, _ := topology.CertificateOf(state, n.name)
		at := due(n, c, lost(c.Pair), now)
		switch good := n.source == fromACME && n.fits(c) && !lost(c.Pair) && c.Renew > now.Unix(); {
		case good && c.Failure.Why != "": // the failed attempts were for another issuer
			k.outcomes[n.name], at = outcome{need: n, at: now}, now
		case good:
			if ask := k.advise(ctx, state, n, c, now); ask.Before(at) {
				at = ask
			}
		case at.After(now):
		case n.source == fromACME:
			k.order(ctx, state, n, c, cmp.Or(waited[n.name], now))
			continue // the end of a job brings the next step
		case len(k.outcomes) < batch:
			k.outcomes[n.name] = k.local(ctx, state, n, now)
			fallthrough
		default:
			at, k.hold = now, now
		}
		if next.IsZero() || at.Before(next) {
			next = at
		}
	}
	if rollout := topology.NextPairRollout(state, now.Unix()); rollout != nil {
		return now, k.apply(ctx, topology.PutCertificates{Rollout: rollout})
	}
	return next, nil
}

// forget ends the jobs and drops the notes of names that are gone, or have another issuer.
func (k *keeper) forget(needs []need) {
	issuers := make(map[string]string, len(needs))
	for _, n := range needs {
		issuers[n.name] = n.issuer
	}
	for name, j := range k.jobs {
		if j.issuer != issuers[name] {
			j.cancel()
		}
	}
	maps.DeleteFunc(k.advised, func(name string, _ time.Time) bool { return issuers[name] == "" })
	maps.DeleteFunc(k.outcomes, func(name string, o outcome) bool { return o.pair == nil && o.issuer != issuers[name] })
}

// lost returns a function that reports whether no voter can read a value. It asks once for each key.
func (k *keeper) lost(ctx context.Context, state *topology.State) func(topology.SecretRef) bool {
	known := map[string]bool{}
	return func(ref topology.SecretRef) bool {
		v, kept := topology.SecretsOf(state).Value(ref.Name, ref.Version)
		if _, asked := known[v.Key]; kept && !asked {
			known[v.Key] = k.cfg.Vault.Lost(ctx, v.Key)
		}
		return !kept || known[v.Key]
	}
}

// newKeys returns the command that gives the mesh the keys and the root that its routes lack.
func (k *keeper) newKeys(ctx context.Context, state *topology.State, needs []need, lost func(topology.SecretRef) bool) (put topology.PutCertificates, err error) {
	needed := func(s source) bool { return slices.ContainsFunc(needs, func(n need) bool { return n.source == s }) }
	account, authority := topology.CertificateKeys(state)
	var key *ecdsa.PrivateKey
	if needed(fromACME) && lost(account.Secret) {
		put.Account = &topology.PutCertificateKey{Expect: account.Secret}
		if key, put.Account.Value, err = k.sealedKey(ctx, state, topology.AccountSecret); err != nil {
			return put, err
		}
		put.Account.Public, err = (&acme.Account{PrivateKey: key}).Thumbprint()
		return put, err
	}
	if !needed(fromMesh) {
		return put, nil
	}
	zones, change := topology.IngressOf(state).Zones, topology.PutCertificateKey{Expect: authority.Secret}
	switch {
	case lost(authority.Secret):
		key, change.Value, err = k.sealedKey(ctx, state, topology.AuthoritySecret)
	case rootServes(authority.Public, zones, time.Now()):
		return put, nil
	default:
		key, err = k.cfg.openKey(ctx, state, authority)
	}
	if err != nil {
		return put, err
	}
	root, err := makeRoot(key, zones, time.Now())
	change.Public, put.Authority = string(root), &change
	return put, err
}

// sealedKey returns a new key, and the next value of a secret that holds it.
func (k *keeper) sealedKey(ctx context.Context, state *topology.State, secret string) (*ecdsa.PrivateKey, *topology.SecretValue, error) {
	key, text, err := newKey()
	if err != nil {
		return nil, nil, err
	}
	seal, err := k.cfg.Sealer(ctx, state)
	if err != nil {
		return nil, nil, err
	}
	value, err := seal(secret, topology.SecretsOf(state).NextVersion(secret), text)
	return key, &value, err
}

func (cfg Config) openKey(ctx context.Context, state *topology.State, key topology.CertificateKey) (*ecdsa.PrivateKey, error) {
	text, err := cfg.Vault.Open(ctx, state, key.Secret.Name, key.Secret.Version)
	if err != nil {
		return nil, err
	}
	return x509.ParseECPrivateKey(firstBlock(text))
}

// local returns the outcome for a name that needs no other authority.
func (k *keeper) local(ctx context.Context, state *topology.State, n need, now time.Time) (o outcome) {
	var pair []byte
	var err error
	if n.source == fromSecret {
		if pair, err = k.cfg.Vault.Open(ctx, state, n.secret.Name, n.secret.Version); err == nil {
			o = checked(n, pair, now)
		}
	} else {
		var signer *ecdsa.PrivateKey
		_, authority := topology.CertificateKeys(state)
		if signer, err = k.cfg.openKey(ctx, state, authority); err == nil {
			pair, err = issue(n.name, authority.Public, signer, now)
			o = issued(n, pair, now)
		}
	}
	if err != nil {
		o = outcome{need: n, failure: failure{why: err.Error()}}
	}
	o.at = now
	return o
}

// order begins the order of a name that has been due since a time, or lets it wait for room.
func (k *keeper) order(ctx context.Context, state *topology.State, n need, c topology.Certificate, since time.Time) {
	if !k.begin(ctx, state, n, func(ctx context.Context, a *authority) outcome { return a.order(ctx, state, n, c, since) }) {
		k.dueSince[n.name] = since
	}
}

// advise asks the authority when to renew a pair, if that is due. It returns the time of the next request.
func (k *keeper) advise(ctx context.Context, state *topology.State, n need, c topology.Certificate, now time.Time) time.Time {
	last, asked := k.advised[n.name]
	if !asked {
		last = k.began
	}
	if at := nextAdvice(c, last); at.After(now) {
		return at
	}
	if k.begin(ctx, state, n, func(ctx context.Context, a *authority) outcome { return a.advice(ctx, state, n, c) }) {
		k.advised[n.name] = now
	}
	return nextAdvice(c, now)
}

// begin starts a job, and reports whether there was room for it.
func (k *keeper) begin(ctx context.Context, state *topology.State, n need, do func(context.Context, *authority) outcome) bool {
	if len(k.jobs) == ordersAtOnce {
		return false
	}
	if k.authority == nil || k.authority.settings != n.settings {
		k.authority = newAuthority(k.cfg, state, n.settings)
	}
	a := k.authority
	ctx, cancel := context.WithCancel(ctx)
	k.jobs[n.name] = job{n.issuer, cancel}
	k.running.Go(func() {
		defer a.client.HTTPClient.CloseIdleConnections()
		o := do(ctx, a)
		if ctx.Err() == nil || o.pair != nil {
			o.at = time.Now()
		}
		k.done <- o
	})
	return true
}

// commit records the outcomes. They stay until that succeeds, so that no issued pair is lost.
func (k *keeper) commit(ctx context.Context, state *topology.State) error {
	var put topology.PutCertificates
	sealer := sync.OnceValues(func() (Seal, error) { return k.cfg.Sealer(ctx, state) })
	for _, name := range slices.Sorted(maps.Keys(k.outcomes)) {
		o := k.outcomes[name]
		old, _ := topology.CertificateOf(state, name)
		p := topology.PutCertificate{Record: after(old, o)}
		if o.pair != nil {
			seal, err := sealer()
			if err != nil {
				return err
			}
			secret := topology.PairSecret(name)
			value, err := seal(secret, topology.SecretsOf(state).NextVersion(secret), o.pair)
			if p.Value = &value; err != nil {
				return err
			}
		}
		if p.Record != old && (o.advice.ID == "" || old.Name != "") {
			put.List = append(put.List, p)
		}
	}
	var err error
	if len(put.List) > 0 {
		err = k.apply(ctx, put)
	}
	if r, ok := errors.AsType[*topology.Rejected](err); err == nil || ok && r.Kind != topology.RejectConflict {
		clear(k.outcomes)
	}
	return err
}

func (k *keeper) apply(ctx context.Context, put topology.PutCertificates) error {
	res, err := k.log.Apply(ctx, topology.Command{PutCertificates: &put})
	if err == nil && res.Err != nil {
		err = res.Err
	}
	if err != nil {
		return fmt.Errorf("record certificates: %w", err)
	}
	return nil
}
