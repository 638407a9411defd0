package certificates

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/ingress/certificates/pebbletest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// world is the log, the vault and the network of a leader. Its vault does not encrypt.
type world struct {
	t       *testing.T
	spec    intent.Ingress
	depose  func() // ends the present term
	dials   atomic.Int64
	noRun   bool
	deaf    atomic.Bool // the ingress does not know its routes
	offline bool

	mu      sync.Mutex
	state   *state.State
	index   uint64
	changed chan struct{}
	key     string // the only wrapping key that is not lost
}

func newWorld(t *testing.T) *world {
	base := statetest.NewWorld(t)
	base.Must(state.Command{SetLevel: &state.RaiseFeatureLevel{Level: state.Level}})
	return &world{t: t, state: base.State, index: 1000, changed: make(chan struct{}), key: "first", depose: func() {}, offline: true}
}

// withPebble returns a world with an ingress on loopback, and its CA.
func withPebble(t *testing.T, life time.Duration) (*world, *pebbletest.Authority) {
	w := newWorld(t)
	ingress := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		if account, _ := state.CertificateKeys(w.State()); !w.deaf.Load() {
			fmt.Fprint(out, path.Base(r.URL.Path)+"."+account.Public)
		}
	}))
	t.Cleanup(ingress.Close)
	port := ingress.Listener.Addr().(*net.TCPAddr).Port
	a := pebbletest.Start(t, pebbletest.Config{HTTPPort: port, Life: life})
	a.Record("app.example.com. A 127.0.0.1")
	w.offline, w.spec = false, intent.Ingress{HTTPPort: port, Authority: a.URL, AuthorityRoot: a.Root, Email: "ops@example.com"}
	return w, a
}

// elect ends the term of the leader, and begins another.
func (w *world) elect() {
	w.depose()
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	cfg := Config{
		Host: "h1", Vault: w, Dialer: w, AllowRun: !w.noRun, HookTag: "test-" + strings.ToLower(rand.Text()),
		Logger:    slog.New(slog.NewTextHandler(w.t.Output(), nil)),
		Sealer:    func(context.Context, *state.State) (Seal, error) { return w.seal, nil },
		Ingresses: func(*state.State) []Ingress { return []Ingress{{IP: "127.0.0.1", Ready: w.offline}} },
	}
	running.Go(func() { IssueAndRenew(ctx, cfg, w) })
	w.depose = func() { cancel(); running.Wait() }
	w.t.Cleanup(w.depose)
}

// Dial reaches only loopback.
func (w *world) Dial(ctx context.Context, addr string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		w.dials.Add(1)
	}
	if err != nil || w.offline || !to.Addr().IsLoopback() {
		return nil, errors.New("network is unreachable")
	}
	return new(net.Dialer).DialContext(ctx, "tcp", addr)
}

func (w *world) State() *state.State {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state
}

func (w *world) Changed(revision uint64) <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.state.Revision() > revision {
		closed := make(chan struct{})
		close(closed)
		return closed
	}
	return w.changed
}

func (w *world) Apply(ctx context.Context, c state.Command) (res state.Result, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	c = w.state.FillInComputedFields(c)
	c.At = time.Now().UnixMilli()
	if _, err := state.EncodeCommand(c); err != nil || ctx.Err() != nil {
		return res, errors.Join(err, ctx.Err())
	}
	w.index++
	w.state, res = w.state.Apply(w.index, c)
	close(w.changed)
	w.changed = make(chan struct{})
	return res, nil
}

func (w *world) must(c state.Command) {
	w.t.Helper()
	if res, err := w.Apply(context.Background(), c); err != nil || res.Err != nil {
		w.t.Fatal(err, res.Err)
	}
}

func (w *world) seal(_ string, version int, value []byte) (state.SecretValue, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return state.SecretValue{Version: version, ID: rand.Text(), Key: w.key, Sealed: value}, nil
}

func (w *world) Lost(_ context.Context, key string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return key != w.key
}

func (w *world) Open(ctx context.Context, s *state.State, name string, version int) ([]byte, error) {
	v, _ := state.SecretsOf(s).Value(name, version)
	if w.Lost(ctx, v.Key) {
		return nil, errors.New("no voter has its key")
	}
	return v.Sealed, nil
}

func (w *world) setSecret(name string, value []byte) {
	w.t.Helper()
	v, _ := w.seal(name, state.SecretsOf(w.State()).NextVersion(name), value)
	w.must(state.Command{PutSecret: &state.PutSecret{Name: name, Value: v}})
}

// declare applies the ingress, and an app with a route for each name.
func (w *world) declare(app, tls string, names ...string) {
	w.t.Helper()
	spec := statetest.NewApp(app, 1, statetest.Declaring(map[string]intent.Port{"http": {}}))
	for _, name := range names {
		spec.Routes = append(spec.Routes, intent.Route{Name: name, Path: "/", Port: "http", TLS: tls})
	}
	w.must(state.Command{PutIntents: &state.PutIntents{Intents: intent.Intents{Apps: []intent.App{spec}, Ingress: new(w.spec)}}})
}

func (w *world) renew(keys bool, names ...string) {
	w.t.Helper()
	waittest.For(w.t, "the request to renew", func() error {
		put, _ := state.NewRenewal(w.State(), names, keys)
		res, err := w.Apply(context.Background(), state.Command{PutCertificates: &put})
		if res.Err != nil && res.Err.Kind == topology.RejectConflict { // the agent repeats only this
			return res.Err
		} else if err != nil || res.Err != nil {
			w.t.Fatal(err, res.Err)
		}
		return nil
	})
}

func (w *world) record(name string) state.Certificate {
	c, _ := state.CertificateOf(w.State(), name)
	return c
}

// served returns the certificate of a name if a client with a root accepts it.
func (w *world) served(name, root string) (*x509.Certificate, error) {
	s := w.State()
	c, _ := state.CertificateOf(s, name)
	text, err := w.Open(context.Background(), s, c.Pair.Name, c.Pair.Version)
	if err != nil {
		return nil, fmt.Errorf("no pair: %+v", c)
	}
	return verified(text, name, root)
}

func verified(text []byte, name, root string) (*x509.Certificate, error) {
	pair, err := tls.X509KeyPair(text, text)
	if err != nil {
		return nil, err
	}
	opts := x509.VerifyOptions{DNSName: strings.Replace(name, "*", "any", 1), Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool()}
	opts.Roots.AppendCertsFromPEM([]byte(root))
	opts.Intermediates.AppendCertsFromPEM(text)
	_, err = pair.Leaf.Verify(opts)
	return pair.Leaf, err
}

// awaitPair waits for a valid certificate other than old, with no failure beside it.
func (w *world) awaitPair(name, root string, old *x509.Certificate) (leaf *x509.Certificate) {
	w.t.Helper()
	waittest.For(w.t, "a certificate for "+name, func() (err error) {
		if leaf, err = w.served(name, root); err == nil && (leaf.Equal(old) || w.record(name).Failure.Why != "") {
			return fmt.Errorf("nothing new: %+v", w.record(name))
		}
		return err
	})
	return leaf
}

func (w *world) awaitCause(name, want string) (f state.CertificateFailure) {
	w.t.Helper()
	waittest.For(w.t, "the cause "+want, func() error {
		if f = w.record(name).Failure; !strings.Contains(f.Why, want) {
			return fmt.Errorf("%+v", w.record(name))
		}
		return nil
	})
	w.t.Log(f.Why)
	return f
}

func (w *world) meshRoot() string {
	_, authority := state.CertificateKeys(w.State())
	return authority.Public
}
