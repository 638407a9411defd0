package proxy

import (
	"bufio"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// rig is a Server with copies and clients: on loopback, or on pipes in virtual time.
type rig struct {
	*Server
	t             *testing.T
	plain, secure string
	pem           []byte // for web.test
	stop          context.CancelFunc
	served        chan struct{}

	mu    sync.Mutex
	pipes map[string]*pipeListener // nil on loopback
	dials map[string]int
}

// deadHost is an address in virtual time whose dials never end.
var deadHost = netip.MustParseAddrPort("127.0.0.9:9")

func onLoopback(t *testing.T) *rig { return newRig(t, nil) }

func inVirtualTime(t *testing.T, test func(*testing.T, *rig)) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Hour) }) // for handlers of copies that sleep
		test(t, newRig(t, map[string]*pipeListener{}))
	})
}

func newRig(t *testing.T, pipes map[string]*pipeListener) *rig {
	r := &rig{t: t, pipes: pipes, dials: map[string]int{}, served: make(chan struct{}), pem: selfSigned(t, "web.test")}
	r.Server = New(slog.New(failOnError{slog.NewTextHandler(t.Output(), nil), t}))
	if pipes != nil {
		r.SetDialer(r.connect)
	}
	must(t, r.SetCertificates(map[string][]byte{"web.test": r.pem}))
	plain, secure := r.listen(), r.listen()
	r.plain, r.secure = plain.Addr().String(), secure.Addr().String()
	ctx, stop := context.WithCancel(context.Background())
	r.stop = stop
	go func() {
		defer close(r.served)
		if err := r.Serve(ctx, plain, secure); err != nil {
			t.Error(err)
		}
	}()
	t.Cleanup(func() { stop(); <-r.served })
	return r
}

// failOnError fails the test when a handler panics.
type failOnError struct {
	slog.Handler
	t *testing.T
}

func (h failOnError) Handle(ctx context.Context, record slog.Record) error {
	if record.Level >= slog.LevelError {
		h.t.Error(record.Message)
	}
	return h.Handler.Handle(ctx, record)
}

func (r *rig) listen() net.Listener {
	if r.pipes == nil {
		return listenOnLoopback(r.t)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	l := &pipeListener{addr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 1000 + len(r.pipes)}, conns: make(chan net.Conn), closed: make(chan struct{})}
	r.pipes[l.addr.String()] = l
	return l
}

func listenOnLoopback(t testing.TB) net.Listener {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	return l
}

func (r *rig) connect(ctx context.Context, network, address string) (net.Conn, error) {
	if r.pipes == nil {
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	r.mu.Lock()
	l := r.pipes[address]
	r.dials[address]++
	r.mu.Unlock()
	if l == nil {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	near, far := net.Pipe()
	select {
	case l.conns <- far:
		return near, nil
	case <-l.closed:
		return nil, syscall.ECONNREFUSED
	}
}

func (r *rig) dialsOf(addr netip.AddrPort) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.dials[addr.String()]
}

type pipeListener struct {
	addr   net.Addr
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (l *pipeListener) Addr() net.Addr { return l.addr }
func (l *pipeListener) Close() error   { l.once.Do(func() { close(l.closed) }); return nil }
func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// copy starts a copy that speaks HTTP/1 and h2c.
func (r *rig) copy(version string, h http.HandlerFunc) Backend {
	s := &http.Server{Handler: h, Protocols: new(http.Protocols)}
	s.Protocols.SetHTTP1(true)
	s.Protocols.SetUnencryptedHTTP2(true)
	return r.serve(version, s)
}

func (r *rig) serve(version string, s *http.Server) Backend {
	l := r.listen()
	go s.Serve(l)
	r.t.Cleanup(func() { s.Close() })
	return Backend{Addr: netip.MustParseAddrPort(l.Addr().String()), Version: version}
}

// refusing returns a copy in virtual time that does not listen.
func (r *rig) refusing(version string) Backend {
	l := r.listen()
	l.Close()
	return Backend{Addr: netip.MustParseAddrPort(l.Addr().String()), Version: version}
}

// web returns a table with one plain route, which both ports serve.
func web(copies ...Backend) Table {
	route := Route{Name: "web.test", Path: "/", App: "web", Port: "http", Plain: true}
	return Table{Routes: []Route{route}, Backends: map[string][]Backend{route.Target(): copies}}
}

func says(text string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, text) }
}

// client speaks only the given major version of HTTP, and reaches the Server under any name.
func (r *rig) client(major int) *http.Client {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(r.pem)
	transport := &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots}, Protocols: new(http.Protocols), DisableCompression: true,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			if strings.HasSuffix(address, ":443") {
				return r.connect(ctx, network, r.secure)
			}
			return r.connect(ctx, network, r.plain)
		},
	}
	transport.Protocols.SetHTTP1(major == 1)
	transport.Protocols.SetHTTP2(major == 2)
	transport.Protocols.SetUnencryptedHTTP2(major == 2)
	r.t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
}

// inBothVersions runs a test in virtual time with a client of HTTP/1, and with one of HTTP/2.
func inBothVersions(t *testing.T, test func(*testing.T, *rig, *http.Client)) {
	for _, major := range []int{1, 2} {
		t.Run(fmt.Sprint("HTTP", major), func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, r *rig) { test(t, r, r.client(major)) })
		})
	}
}

type answer struct {
	code   int
	header http.Header
	body   string
	took   time.Duration
	err    error
}

// request takes the header as pairs of key and value.
func request(method, url string, body io.Reader, header ...string) *http.Request {
	req, err := http.NewRequest(method, url, body)
	if err != nil {
		panic(err)
	}
	for i := 0; i < len(header); i += 2 {
		req.Header[header[i]] = append(req.Header[header[i]], header[i+1])
	}
	return req
}

func ask(c *http.Client, req *http.Request) answer {
	begun := time.Now()
	resp, err := c.Do(req)
	if err != nil {
		return answer{err: err, took: time.Since(begun)}
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return answer{resp.StatusCode, resp.Header, string(body), time.Since(begun), err}
}

func get(c *http.Client) answer { return ask(c, request("GET", "http://web.test/", nil)) }
func post(c *http.Client) answer {
	return ask(c, request("POST", "http://web.test/", strings.NewReader("order")))
}

// open returns a connection to the HTTP port on which text has been sent.
func (r *rig) open(text string) net.Conn {
	c, err := r.connect(context.Background(), "tcp", r.plain)
	must(r.t, err)
	r.t.Cleanup(func() { c.Close() })
	if text != "" {
		io.WriteString(c, text)
	}
	return c
}

func readAnswer(c io.Reader) answer {
	begun := time.Now()
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return answer{err: err, took: time.Since(begun)}
	}
	body, err := io.ReadAll(resp.Body)
	return answer{resp.StatusCode, resp.Header, string(body), time.Since(begun), err}
}

// untilClosed returns how long the Server keeps a connection open.
func untilClosed(c io.Reader) time.Duration {
	begun := time.Now()
	io.Copy(io.Discard, c)
	return time.Since(begun)
}

// counted returns the counts in virtual time, such as "web/v1 map[200:2]".
func (r *rig) counted() string {
	synctest.Wait()
	var all []string
	for _, t := range r.Traffic() {
		all = append(all, fmt.Sprint(t.App, "/", t.Version, " ", t.Codes))
	}
	return strings.Join(all, ", ")
}

func selfSigned(t testing.TB, name string) []byte {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	template := &x509.Certificate{DNSNames: []string{name}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour)}
	template.Subject.CommonName = name
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	must(t, err)
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	must(t, err)
	return append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER})...)
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func want[T comparable](t testing.TB, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}
