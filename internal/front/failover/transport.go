// Package failover sends an operator's requests to any host of a mesh that works.
//
// A Transport keeps one connection. It races the hosts for a new one when that breaks, or when its
// host is cut off from the leader. It repeats a request only if that cannot do anything twice.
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
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// Host is the mesh port of a host.
type Host struct {
	Name string // empty: not known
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
	// Hosts must not be empty. Requests about one host go to the first, and to no other.
	Hosts []Host
	Last  string // the address to try first; empty: that of the first host
	TLS   *tls.Config
	// Learn, unless nil, gets the address of each new connection. With List it also gets the hosts of
	// the mesh, if a leader has answered. It returns the hosts to use from then on.
	Learn  func(addr string, listed []api.Host) []Host
	List   bool
	Notify func(text string) // gets a line when requests go to another host than expected
}

// pace holds the times of a Transport.
type pace struct {
	stagger time.Duration // between the starts of two dials
	dial    time.Duration // bounds a dial with its handshake
	grace   time.Duration // for a host with a leader, once a host without one has answered
	check   time.Duration // between two checks of a connection in use, and the bound of one
	ping    time.Duration // of silence before a ping, and for its answer
}

// maxTries bounds how often one request is sent.
const maxTries = 4

// Transport is an http.RoundTripper. It ignores the host of a request's URL.
type Transport struct {
	cfg     Config
	pace    pace
	hint    string        // the remedy if no host answers
	first   *Transport    // for requests about one host; nil: there is no other host
	noted   sync.Once     // the user knows who answers those
	racing  chan struct{} // full while hosts are raced
	changes atomic.Int64

	mu      sync.Mutex
	hosts   []Host
	last    string
	current *link
}

// link is a connection to one host.
type link struct {
	Host
	conn  *http.ClientConn
	left  context.Context // ends when the link takes no new requests
	leave context.CancelFunc

	// Transport.mu guards the following fields.

	users   int  // requests in progress
	uploads int  // those of them that stream a body
	used    bool // since the last check
}

// New returns a Transport. It connects at the first request.
func New(cfg Config) *Transport {
	return newPaced(cfg, pace{stagger: 250 * time.Millisecond, dial: 5 * time.Second, grace: 1500 * time.Millisecond, check: 2 * time.Second, ping: 5 * time.Second})
}

func newPaced(cfg Config, p pace) *Transport {
	t := &Transport{cfg: cfg, pace: p, racing: make(chan struct{}, 1), hosts: cfg.Hosts, last: cfg.Last}
	if !slices.ContainsFunc(cfg.Hosts, func(h Host) bool { return h.Addr == cfg.Last }) {
		t.last = cfg.Hosts[0].Addr
	}
	if len(cfg.Hosts) == 1 && cfg.Learn == nil { // with no other host to go to, patience costs nothing
		t.pace.dial, t.pace.ping = 3*p.dial, 3*p.ping
		t.hint = "is the agent running? (systemctl status ganglion, or set GANGLION_ADDR)"
		return t
	}
	t.hint = "check the network and the mesh ports"
	t.first = newPaced(Config{Hosts: cfg.Hosts[:1], TLS: cfg.TLS, Notify: cfg.Notify}, p)
	t.first.pace.dial = p.dial
	t.first.hint = "this request is about one host, so no other was tried; choose one with GANGLION_ADDR=https://HOST:PORT"
	return t
}

// Changes counts the connections that were given up. A call that failed while it rose may succeed
// at the next host.
func (t *Transport) Changes() int64 { return t.changes.Load() }

// RoundTrip sends a request. An error that is an *api.Error states the outcome; after any other, a
// write may have been carried out.
func (t *Transport) RoundTrip(req *http.Request) (*http.Response, error) {
	if t.first != nil && aboutOneHost(req) {
		return t.askFirst(req)
	}
	ctx := req.Context()
	var doubt error // why the outcome of an earlier try of a write is unknown
	for try := 1; ; try++ {
		l, err := t.acquire(ctx)
		if err != nil {
			if req.Body != nil {
				req.Body.Close()
			}
			return nil, doubted(req, doubt, err)
		}
		again := try < maxTries && !streamsBody(req)
		resp, sent, err := t.send(l, req)
		switch {
		case err == nil && resp.StatusCode == http.StatusServiceUnavailable && t.moveOn(ctx, l) && again: // nothing was changed
			resp.Body.Close()
			continue
		case err == nil && resp.StatusCode == http.StatusGatewayTimeout && again && repeatable(req) && !Harmless(req): // as from a leader that shuts down
			doubt = refusalIn(resp)
			continue
		case err == nil && resp.StatusCode >= 300 && doubt != nil: // the first try may be the cause
			return nil, doubted(req, doubt, refusalIn(resp))
		case err == nil:
			return resp, nil
		case ctx.Err() != nil:
			return nil, ctx.Err()
		}
		t.giveUp(l)
		switch err = fmt.Errorf("%s: %w", l.Host, err); {
		case refusesUs(err):
			return nil, doubted(req, doubt, api.Errorf(api.CodeDenied, "connect agent %v; %s", err, refusedHint))
		case !sent && !again:
			return nil, doubted(req, doubt, api.Errorf(api.CodeInternal, "connect agent %v; %s", err, t.hint))
		case sent && !(again && repeatable(req)):
			return nil, err
		case sent && !Harmless(req):
			doubt = err
		}
	}
}

// doubted returns err, unless an earlier try may have carried out the write.
func doubted(req *http.Request, doubt, err error) error {
	if doubt == nil {
		return err
	}
	return api.Errorf(api.CodeUnknown, "%s %s: one try got no clear answer (%v), and the next failed (%v): it may or may not have happened; look before you try again", req.Method, req.URL.Path, doubt, err)
}

// askFirst sends a request to the first host, and says once which host that is.
func (t *Transport) askFirst(req *http.Request) (*http.Response, error) {
	resp, err := t.first.RoundTrip(req)
	if err == nil {
		t.noted.Do(func() {
			t.cfg.Notify(fmt.Sprintf("this is about host %s; GANGLION_ADDR=https://HOST:PORT chooses another", Host{resp.Header.Get(api.HeaderHost), t.cfg.Hosts[0].Addr}))
		})
	}
	return resp, err
}

// send makes one try, and releases l when that has ended. sent reports whether the host may have the request.
func (t *Transport) send(l *link, req *http.Request) (resp *http.Response, sent bool, err error) {
	var wrote atomic.Bool
	ctx, cancel := context.WithCancel(httptrace.WithClientTrace(req.Context(), &httptrace.ClientTrace{
		WroteHeaderField: func(string, []string) { wrote.Store(true) },
	}))
	stay := func() bool { return true }
	if repeatable(req) && !streamsBody(req) {
		stay = context.AfterFunc(l.left, cancel)
	}
	uploads := 0
	if streamsBody(req) {
		uploads = 1
	}
	t.count(l, 0, uploads)
	b := &body{caller: req.Context(), done: sync.OnceFunc(func() {
		stay()
		cancel()
		t.count(l, -1, -uploads)
	})}
	out := req.Clone(ctx)
	out.URL.Host, out.Host = l.Addr, ""
	if req.GetBody != nil {
		out.Body, err = req.GetBody()
	}
	if err == nil {
		resp, err = l.conn.RoundTrip(out)
	}
	if err != nil {
		b.done()
		return nil, wrote.Load(), b.explain(err)
	}
	b.ReadCloser, resp.Body = resp.Body, b
	switch {
	case resp.Header.Get("Content-Type") == "application/json": // an answer that is cut short is then repeated too
		defer b.Close()
		whole, err := io.ReadAll(b)
		resp.Body = io.NopCloser(bytes.NewReader(whole))
		return resp, true, err
	case !follows(req) && !stay():
		b.Close()
		return nil, true, errLeft
	}
	return resp, true, nil
}

var errLeft = errors.New("the host does not answer, or reaches no leader")

// body is the body of an answer.
type body struct {
	io.ReadCloser
	caller context.Context
	done   func()
}

func (b *body) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	return n, b.explain(err)
}

func (b *body) Close() error {
	defer b.done()
	return b.ReadCloser.Close()
}

// explain replaces a cancellation that is not the caller's.
func (b *body) explain(err error) error {
	if errors.Is(err, context.Canceled) && b.caller.Err() == nil {
		return errLeft
	}
	return err
}

// acquire returns the link in use, or a new one. It counts the caller as a user.
func (t *Transport) acquire(ctx context.Context) (*link, error) {
	if l := t.use(); l != nil {
		return l, nil
	}
	select {
	case t.racing <- struct{}{}:
		defer func() { <-t.racing }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if l := t.use(); l != nil {
		return l, nil
	}
	all := t.candidates("")
	winner := t.race(ctx, all, connected)
	switch {
	case winner != nil:
		return t.adopt(winner, all[0].Host, all[0].trouble(), 1), nil
	case ctx.Err() != nil:
		return nil, ctx.Err()
	}
	return nil, noHost(all, t.hint)
}

func (t *Transport) use() *link {
	t.mu.Lock()
	defer t.mu.Unlock()
	l := t.current
	if l == nil || l.conn.Err() != nil {
		return nil
	}
	l.users, l.used = l.users+1, true
	return l
}

// count changes the counters of l, and closes it if it was left and is idle.
func (t *Transport) count(l *link, users, uploads int) {
	t.mu.Lock()
	l.users, l.uploads = l.users+users, l.uploads+uploads
	idle := l.users == 0 && l.left.Err() != nil
	t.mu.Unlock()
	if idle {
		l.conn.Close()
	}
}

// candidates returns the hosts in the order of trying, without one address.
func (t *Transport) candidates(without string) (all []*candidate) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, h := range t.hosts {
		switch h.Addr {
		case without:
		case t.last:
			all = slices.Insert(all, 0, &candidate{Host: h})
		default:
			all = append(all, &candidate{Host: h})
		}
	}
	return all
}

// adopt makes the winner of a race the link in use. If it is not the expected host, why is the reason.
func (t *Transport) adopt(c *candidate, expected Host, why string, users int) *link {
	l := &link{Host: c.Host, conn: c.conn, users: users, used: true}
	l.left, l.leave = context.WithCancel(context.Background())
	if c.Addr != expected.Addr {
		t.cfg.Notify(fmt.Sprintf("%s: %s; going on with %s", expected, why, c.Host))
	}
	var hosts []Host
	if t.cfg.Learn != nil {
		hosts = t.cfg.Learn(c.Addr, c.listed)
	}
	t.mu.Lock()
	before := t.current
	if t.current, t.last = l, c.Addr; len(hosts) > 0 {
		t.hosts = hosts
	}
	several := len(t.hosts) > 1
	t.mu.Unlock()
	if before != nil {
		t.giveUp(before)
	}
	if several {
		go t.watch(l)
	}
	return l
}

// giveUp ends the requests on l that can go on elsewhere. The others run to their end.
func (t *Transport) giveUp(l *link) {
	t.mu.Lock()
	if t.current == l {
		t.current = nil
	}
	if l.left.Err() == nil {
		t.changes.Add(1)
	}
	l.leave()
	t.mu.Unlock()
	t.count(l, 0, 0)
}

// moveOn leaves l if another host reaches a leader. It reports whether l was left.
func (t *Transport) moveOn(ctx context.Context, l *link) bool {
	select {
	case t.racing <- struct{}{}:
		defer func() { <-t.racing }()
	case <-ctx.Done():
		return false
	}
	if l.left.Err() != nil {
		return true
	}
	winner := t.race(ctx, t.candidates(l.Addr), led)
	if winner != nil {
		t.adopt(winner, l.Host, "it does not answer, or reaches no leader", 0)
	}
	return winner != nil
}

// watch checks that the host of a link in use reaches the leader, until the link ends. A host that
// is cut off answers pings, and its streams only fall silent.
func (t *Transport) watch(l *link) {
	for pause.For(l.left, t.pace.check) && l.conn.Err() == nil {
		t.mu.Lock()
		due := (l.used || l.users > 0) && l.uploads == 0 // on a slow line a check would wait behind the upload
		l.used = false
		t.mu.Unlock()
		if !due {
			continue
		}
		ctx, cancel := context.WithTimeout(l.left, t.pace.check)
		err := clientOn(l.conn, l.Host).Get(ctx, leaderPath, nil, nil)
		cancel()
		if err != nil && l.left.Err() == nil && api.CodeOf(err) != api.CodeDenied {
			t.moveOn(l.left, l)
		}
	}
}

// CloseIdleConnections closes the connections that no request uses.
func (t *Transport) CloseIdleConnections() {
	if t.first != nil {
		t.first.CloseIdleConnections()
	}
	t.mu.Lock()
	l := t.current
	if l == nil || l.users > 0 {
		t.mu.Unlock()
		return
	}
	t.current = nil
	l.leave()
	t.mu.Unlock()
	l.conn.Close()
}
