// Package failover sends an operator's requests to any working host of a mesh.
//
// A Transport keeps one connection. When that breaks, or its host is cut off from the leader, it tries all hosts in
// parallel for a new one. It repeats a request only if the request cannot take effect twice.
package failover

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// Host is the name of a host and the address of its mesh port.
type Host struct {
	Name string // the host's name, or empty if it is not known
	Addr string // HOST:PORT
}

func (h Host) String() string {
	if h.Name == "" {
		return "https://" + h.Addr
	}
	return h.Name + " (" + h.Addr + ")"
}

// Config configures a Transport. Its functions may be called from any goroutine.
type Config struct {
	// Hosts must not be empty. Host-specific requests, such as /v1/local/…, go only to the first.
	Hosts []Host
	Last  string // the address to try first; empty: that of the first host
	TLS   *tls.Config
	// Learn is an optional callback that refreshes the list of hosts after each new connection. It receives the connected
	// address, and returns the hosts to use from then on. Its second argument is the mesh's current host list. That list is
	// nil unless Config.List is true and the leader could be reached.
	Learn  func(addr string, listed []api.Host) []Host
	List   bool
	Notify func(text string) // receives a message for the user when requests go to an unexpected host
}

// timings holds the intervals and timeouts of a Transport.
type timings struct {
	stagger time.Duration // the delay between the starts of two dials
	dial    time.Duration // the timeout of a dial with its handshake
	grace   time.Duration // after a first host answers, how long to wait for one that reaches the leader
	check   time.Duration // the interval and the timeout of health checks on a connection in use
	ping    time.Duration // the idle time before a ping, and the timeout for its answer
}

// maxTries is the most times that one request is sent.
const maxTries = 4

// Transport is an http.RoundTripper that fails over between the hosts of a mesh. It ignores the host in a request's URL.
type Transport struct {
	cfg             Config
	timings         timings
	hint            string        // advice that is added to the error if no host answers
	firstHost       *Transport    // sends host-specific requests to the first host; nil if there is no other host
	firstHostNotice sync.Once     // ensures that the user is told only once which host handles requests such as /v1/local/…
	racing          chan struct{} // semaphore, held while raceHosts probes hosts for a new connection
	abandonedConns  atomic.Int64

	mu      sync.Mutex
	hosts   []Host
	last    string
	current *hostConn
}

// hostConn is a connection to one host.
type hostConn struct {
	Host
	conn          *http.ClientConn
	abandoned     context.Context // is cancelled when the connection takes no new requests
	markAbandoned context.CancelFunc

	// Transport.mu guards the following fields.

	users   int  // requests in progress
	uploads int  // requests in progress that stream a body
	used    bool // whether a request was sent since the last health check
}

// New returns a Transport. It connects at the first request.
func New(cfg Config) *Transport {
	return newWithTimings(cfg, timings{
		stagger: 250 * time.Millisecond, dial: 5 * time.Second,
		grace: 1500 * time.Millisecond, check: 2 * time.Second, ping: 5 * time.Second,
	})
}

func newWithTimings(cfg Config, base timings) *Transport {
	t := &Transport{cfg: cfg, timings: base, racing: make(chan struct{}, 1), hosts: cfg.Hosts, last: cfg.Last}
	if !slices.ContainsFunc(cfg.Hosts, func(h Host) bool { return h.Addr == cfg.Last }) {
		t.last = cfg.Hosts[0].Addr
	}
	if len(cfg.Hosts) == 1 && cfg.Learn == nil { // with no other host to fail over to, longer timeouts cost nothing
		t.timings.dial, t.timings.ping = 3*base.dial, 3*base.ping
		t.hint = "is the agent running? (systemctl status ganglion, or set GANGLION_ADDR)"
		return t
	}
	t.hint = "check the network and the mesh ports"
	t.firstHost = newWithTimings(Config{Hosts: cfg.Hosts[:1], TLS: cfg.TLS, Notify: cfg.Notify}, base)
	t.firstHost.timings.dial = base.dial
	t.firstHost.hint = "this request is about one host, so no other was tried; choose one with GANGLION_ADDR=https://HOST:PORT"
	return t
}

// AbandonedConnCount returns how many connections the transport has abandoned so far. If the count rose during a failed call, a retry
// may succeed at another host.
func (t *Transport) AbandonedConnCount() int64 { return t.abandonedConns.Load() }

// RoundTrip sends a request. An *api.Error states the request's outcome. After any other error, a write may have been
// carried out.
func (t *Transport) RoundTrip(req *http.Request) (*http.Response, error) {
	if t.firstHost != nil && isHostSpecific(req) {
		return t.sendToFirstHost(req)
	}
	ctx := req.Context()
	var earlierErr error // why the outcome of an earlier attempt at a write is unknown
	for try := 1; ; try++ {
		hc, err := t.acquireConn(ctx)
		if err != nil {
			if req.Body != nil {
				req.Body.Close()
			}
			return nil, withUnknownOutcome(req, earlierErr, err)
		}

		canRetry := try < maxTries && !streamsBody(req)
		resp, sent, err := t.sendOnce(hc, req)
		switch {
		case err == nil && resp.StatusCode == http.StatusServiceUnavailable && t.tryFailover(ctx, hc) && canRetry:
			// a 503 means that the request had no effect, so a retry is safe
			resp.Body.Close()
			continue
		case err == nil && resp.StatusCode == http.StatusGatewayTimeout && canRetry && isRepeatable(req) && !IsAlwaysSafeToResend(req):
			// a 504 leaves the outcome unknown, for example when the leader shuts down
			earlierErr = readAPIError(resp)
			continue
		case err == nil && resp.StatusCode >= 300 && earlierErr != nil: // the earlier attempt may have caused this refusal
			return nil, withUnknownOutcome(req, earlierErr, readAPIError(resp))
		case err == nil:
			return resp, nil
		case ctx.Err() != nil:
			return nil, ctx.Err()
		}

		t.abandon(hc)
		switch err = fmt.Errorf("%s: %w", hc.Host, err); {
		case isCertificateFailure(err):
			return nil, withUnknownOutcome(req, earlierErr, api.Errorf(api.CodeDenied, "connect agent %v; %s", err, refusedHint))
		case !sent && !canRetry:
			return nil, withUnknownOutcome(req, earlierErr, api.Errorf(api.CodeInternal, "connect agent %v; %s", err, t.hint))
		case sent && !(canRetry && isRepeatable(req)):
			return nil, err
		case sent && !IsAlwaysSafeToResend(req):
			earlierErr = err
		}
	}
}

// withUnknownOutcome returns the request's error. If an earlier attempt may have carried out the write, it returns an error
// with api.CodeUnknown instead. earlierErr is the error of that attempt, or nil.
func withUnknownOutcome(req *http.Request, earlierErr, err error) error {
	if earlierErr == nil {
		return err
	}
	return api.Errorf(api.CodeUnknown, "%s %s: one try got no clear answer (%v), and the next failed (%v): "+
		"it may or may not have happened; look before you try again", req.Method, req.URL.Path, earlierErr, err)
}

// sendToFirstHost sends a host-specific request to the first host, and tells the user once which host that is.
func (t *Transport) sendToFirstHost(req *http.Request) (*http.Response, error) {
	resp, err := t.firstHost.RoundTrip(req)
	if err == nil {
		t.firstHostNotice.Do(func() {
			t.cfg.Notify(fmt.Sprintf("this is about host %s; GANGLION_ADDR=https://HOST:PORT chooses another",
				Host{resp.Header.Get(wire.HeaderHost), t.cfg.Hosts[0].Addr}))
		})
	}
	return resp, err
}

// sendOnce makes one attempt at a request, and releases the connection when the response has ended. sent reports whether
// the host may have received the request.
func (t *Transport) sendOnce(hc *hostConn, req *http.Request) (resp *http.Response, sent bool, err error) {
	var wrote atomic.Bool
	ctx, cancel := context.WithCancel(httptrace.WithClientTrace(req.Context(), &httptrace.ClientTrace{
		WroteHeaderField: func(string, []string) { wrote.Store(true) },
	}))

	// A request that can be repeated is cancelled when its connection is abandoned, so that it goes to the next host.
	stopAutoCancel := func() bool { return true }
	if isRepeatable(req) && !streamsBody(req) {
		stopAutoCancel = context.AfterFunc(hc.abandoned, cancel)
	}

	uploads := 0
	if streamsBody(req) {
		uploads = 1
	}
	t.adjustConnUsage(hc, 0, uploads)
	b := &responseBody{caller: req.Context(), done: sync.OnceFunc(func() {
		stopAutoCancel()
		cancel()
		t.adjustConnUsage(hc, -1, -uploads)
	})}

	out := req.Clone(ctx)
	out.URL.Host, out.Host = hc.Addr, ""
	if req.GetBody != nil {
		out.Body, err = req.GetBody()
	}
	if err == nil {
		resp, err = hc.conn.RoundTrip(out)
	}
	if err != nil {
		b.done()
		return nil, wrote.Load(), b.explainCancel(err)
	}

	b.ReadCloser, resp.Body = resp.Body, b
	switch {
	case resp.Header.Get("Content-Type") == "application/json": // read it all here, so that a truncated answer is retried too
		defer b.Close()
		whole, err := io.ReadAll(b)
		resp.Body = io.NopCloser(bytes.NewReader(whole))
		return resp, true, err
	case !isFollowStream(req) && !stopAutoCancel():
		b.Close()
		return nil, true, errConnAbandoned
	}
	return resp, true, nil
}

var errConnAbandoned = errors.New("the host does not answer, or reaches no leader")

// responseBody wraps the body of a response, and releases its connection when it is closed.
type responseBody struct {
	io.ReadCloser
	caller context.Context
	done   func()
}

func (b *responseBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	return n, b.explainCancel(err)
}

func (b *responseBody) Close() error {
	defer b.done()
	return b.ReadCloser.Close()
}

// explainCancel returns errConnAbandoned if the request was cancelled by a failover rather than by the caller. Other errors
// pass through.
func (b *responseBody) explainCancel(err error) error {
	if errors.Is(err, context.Canceled) && b.caller.Err() == nil {
		return errConnAbandoned
	}
	return err
}

// acquireConn returns the current connection, or races the hosts for a new one. It counts the caller as a user of that
// connection.
func (t *Transport) acquireConn(ctx context.Context) (*hostConn, error) {
	if hc := t.acquireCurrentConn(); hc != nil {
		return hc, nil
	}

	select {
	case t.racing <- struct{}{}:
		defer func() { <-t.racing }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if hc := t.acquireCurrentConn(); hc != nil {
		return hc, nil
	}

	all := t.candidates("")
	winner := t.raceHosts(ctx, all, hostConnected)
	switch {
	case winner != nil:
		return t.switchToCandidate(winner, all[0].Host, all[0].failureText(), 1), nil
	case ctx.Err() != nil:
		return nil, ctx.Err()
	}
	return nil, noHostError(all, t.hint)
}

func (t *Transport) acquireCurrentConn() *hostConn {
	t.mu.Lock()
	defer t.mu.Unlock()
	hc := t.current
	if hc == nil || hc.conn.Err() != nil {
		return nil
	}
	hc.users, hc.used = hc.users+1, true
	return hc
}

// adjustConnUsage adds to the counts of a connection's users and uploads, and closes the connection if it is abandoned and
// idle.
func (t *Transport) adjustConnUsage(hc *hostConn, users, uploads int) {
	t.mu.Lock()
	hc.users, hc.uploads = hc.users+users, hc.uploads+uploads
	idle := hc.users == 0 && hc.abandoned.Err() != nil
	t.mu.Unlock()
	if idle {
		hc.conn.Close()
	}
}

// candidates returns the hosts in the order in which to try them, the last used one first. It leaves out the host with the
// given address.
func (t *Transport) candidates(excludedAddr string) (all []*candidate) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, h := range t.hosts {
		switch h.Addr {
		case excludedAddr:
		case t.last:
			all = slices.Insert(all, 0, &candidate{Host: h})
		default:
			all = append(all, &candidate{Host: h})
		}
	}
	return all
}

// switchToCandidate starts using the candidate's connection, and abandons the previous one. If the new host is not the
// expected one, it tells the user so, with the given reason.
func (t *Transport) switchToCandidate(c *candidate, expected Host, reason string, users int) *hostConn {
	hc := &hostConn{Host: c.Host, conn: c.conn, users: users, used: true}
	hc.abandoned, hc.markAbandoned = context.WithCancel(context.Background())
	if c.Addr != expected.Addr {
		t.cfg.Notify(fmt.Sprintf("%s: %s; going on with %s", expected, reason, c.Host))
	}

	var hosts []Host
	if t.cfg.Learn != nil {
		hosts = t.cfg.Learn(c.Addr, c.listed)
	}

	t.mu.Lock()
	before := t.current
	if t.current, t.last = hc, c.Addr; len(hosts) > 0 {
		t.hosts = hosts
	}
	several := len(t.hosts) > 1
	t.mu.Unlock()

	if before != nil {
		t.abandon(before)
	}
	if several {
		go t.monitorConn(hc)
	}
	return hc
}

// abandon stops using a connection. Its requests that can be repeated elsewhere are cancelled; the others run to their
// end.
func (t *Transport) abandon(hc *hostConn) {
	t.mu.Lock()
	if t.current == hc {
		t.current = nil
	}
	if hc.abandoned.Err() == nil {
		t.abandonedConns.Add(1)
	}
	hc.markAbandoned()
	t.mu.Unlock()
	t.adjustConnUsage(hc, 0, 0)
}

// tryFailover abandons a connection if another host reaches a leader. It reports whether the connection is abandoned.
func (t *Transport) tryFailover(ctx context.Context, hc *hostConn) bool {
	select {
	case t.racing <- struct{}{}:
		defer func() { <-t.racing }()
	case <-ctx.Done():
		return false
	}
	if hc.abandoned.Err() != nil {
		return true
	}
	winner := t.raceHosts(ctx, t.candidates(hc.Addr), hostReachesLeader)
	if winner != nil {
		t.switchToCandidate(winner, hc.Host, "it does not answer, or reaches no leader", 0)
	}
	return winner != nil
}

// monitorConn periodically checks that the host of a connection in use reaches the leader, and fails over if not. Pings
// are not enough: a host that is cut off still answers them, and its streams just fall silent.
func (t *Transport) monitorConn(hc *hostConn) {
	for sleep.For(hc.abandoned, t.timings.check) && hc.conn.Err() == nil {
		t.mu.Lock()
		due := (hc.used || hc.users > 0) && hc.uploads == 0 // no health check during an upload: it could time out on a saturated link
		hc.used = false
		t.mu.Unlock()
		if !due {
			continue
		}

		ctx, cancel := context.WithTimeout(hc.abandoned, t.timings.check)
		err := apiClientOn(hc.conn, hc.Host).Get(ctx, leaderPath, nil, nil)
		cancel()
		if err != nil && hc.abandoned.Err() == nil && api.CodeOf(err) != api.CodeDenied {
			t.tryFailover(hc.abandoned, hc)
		}
	}
}

// CloseIdleConnections closes the connections that no request uses.
func (t *Transport) CloseIdleConnections() {
	if t.firstHost != nil {
		t.firstHost.CloseIdleConnections()
	}
	t.mu.Lock()
	hc := t.current
	if hc == nil || hc.users > 0 {
		t.mu.Unlock()
		return
	}
	t.current = nil
	hc.markAbandoned()
	t.mu.Unlock()
	hc.conn.Close()
}
