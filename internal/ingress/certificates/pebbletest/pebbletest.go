// Package pebbletest runs pebble, Let's Encrypt's ACME test CA, for tests. Pebble resolves names at a DNS server of the
// test, and is reached through a proxy that can count and disturb requests.
package pebbletest

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// The URL path prefixes of the steps of an ACME order.
const (
	NewOrder = "/order-plz"
	Finalize = "/finalize-order/"
)

// Config configures an Authority.
type Config struct {
	// IP is the address to listen on, which no other Authority may use. The default is a random loopback address.
	IP string
	// In runs a function in the network namespace of the CA; nil means the test's own namespace.
	In       func(func() error) error
	HTTPPort int           // port at which the CA validates HTTP-01 challenges; default 80
	Life     time.Duration // of certificates; default 90 days
}

// Authority is a running pebble CA.
type Authority struct {
	URL  string // URL of the ACME directory
	Root string // root certificate of the CA's own TLS server, as PEM
	// TXTDir is a directory of TXT records: a file named FQDN/VALUE is one record. All users may write there.
	TXTDir string

	t       testing.TB
	cfg     Config
	program string
	dir     string
	client  *http.Client
	cmd     *exec.Cmd
	orders  atomic.Int64
	disturb atomic.Pointer[func(http.ResponseWriter, *http.Request) bool]
	records sync.Map // a dns.RR by dns.Question
}

// Start starts a CA that runs until the test ends. It skips the test if pebble is not installed.
func Start(t testing.TB, cfg Config) *Authority {
	t.Helper()
	tiertest.Slow(t, "runs pebble")
	a := &Authority{t: t, cfg: cfg, program: filepath.Join(tiertest.Root(t), "bin", "pebble", "pebble"), dir: t.TempDir()}
	if _, err := os.Stat(a.program); err != nil {
		t.Skip("needs pebble: make deps installs it")
	}

	var random [3]byte
	_, _ = rand.Read(random[:]) // never fails
	a.cfg.IP = cmp.Or(cfg.IP, net.IPv4(127, 64|random[0]&63, random[1], 1|random[2]&127).String())
	if cfg.In == nil {
		a.cfg.In = func(f func() error) error { return f() }
	}
	var err error
	a.TXTDir, err = os.MkdirTemp("", "txt-")
	a.must(err)
	t.Cleanup(func() { _ = os.RemoveAll(a.TXTDir) })
	a.must(os.Chmod(a.TXTDir, 0o777))

	names := &dns.Server{Listener: a.listen(portDNS), Handler: dns.HandlerFunc(a.serveDNS)}
	go names.ActivateAndServe() //nolint:errcheck // ends with its listener
	pair := a.makeServerCert()
	roots := x509.NewCertPool()
	roots.AddCert(pair.Leaf)
	a.client = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DialContext: a.dial}}
	front := &http.Server{Handler: a.newFrontProxy(), ErrorLog: log.New(io.Discard, "", 0), ReadHeaderTimeout: waittest.Timeout}
	go front.Serve(tls.NewListener(a.listen(portFront), &tls.Config{Certificates: []tls.Certificate{pair}})) //nolint:errcheck // ends with Close
	a.URL = "https://" + a.addr(portFront) + "/dir"

	t.Cleanup(func() {
		front.Close()
		a.Kill()
		if said, _ := os.ReadFile(filepath.Join(a.dir, "log")); t.Failed() {
			t.Logf("pebble:\n%s", said[max(0, len(said)-8<<10):])
		}
	})
	a.Boot()
	return a
}

const (
	portFront      = "14000"
	portACME       = "14001"
	portManagement = "14002"
	portDNS        = "14003"
)

func (a *Authority) must(err error) {
	a.t.Helper()
	if err != nil {
		a.t.Fatal(err)
	}
}

func (a *Authority) addr(port string) string { return net.JoinHostPort(a.cfg.IP, port) }

func (a *Authority) listen(port string) (l net.Listener) {
	a.must(a.cfg.In(func() (err error) {
		l, err = net.Listen("tcp", a.addr(port))
		return err
	}))
	a.t.Cleanup(func() { l.Close() })
	return l
}

func (a *Authority) dial(ctx context.Context, network, addr string) (conn net.Conn, err error) {
	err = a.cfg.In(func() error {
		conn, err = new(net.Dialer).DialContext(ctx, network, addr)
		return err
	})
	return conn, err
}

// makeServerCert creates the certificate for the CA's own TLS server.
func (a *Authority) makeServerCert() tls.Certificate {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	a.must(err)
	template := &x509.Certificate{IPAddresses: []net.IP{net.ParseIP(a.cfg.IP)}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour)}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	a.must(err)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	a.must(err)
	a.Root = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}))
	text := append([]byte(a.Root), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})...)
	a.must(os.WriteFile(filepath.Join(a.dir, "pair.pem"), text, 0o600))
	pair, err := tls.X509KeyPair(text, text)
	a.must(err)
	return pair
}

// Boot starts the pebble process. Each start has new roots, and knows no accounts or orders.
func (a *Authority) Boot() {
	a.t.Helper()
	config, err := json.Marshal(map[string]any{"pebble": map[string]any{
		"listenAddress": a.addr(portACME), "managementListenAddress": a.addr(portManagement), "certificate": "pair.pem", "privateKey": "pair.pem",
		"httpPort": cmp.Or(a.cfg.HTTPPort, 80), "keyAlgorithm": "ecdsa", "domainBlocklist": []string{"blocked.example.com"},
		"profiles": map[string]any{"default": map[string]any{"validityPeriod": int(cmp.Or(a.cfg.Life, 90*24*time.Hour).Seconds())}},
	}})
	a.must(err)
	a.must(os.WriteFile(filepath.Join(a.dir, "config.json"), config, 0o600))
	out, err := os.OpenFile(filepath.Join(a.dir, "log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	a.must(err)
	defer out.Close()

	cmd := exec.Command(a.program, "-config", "config.json", "-dnsserver", a.addr(portDNS))
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.Env = a.dir, out, out, []string{"PEBBLE_VA_NOSLEEP=1", "PEBBLE_AUTHZREUSE=0"}
	a.must(a.cfg.In(cmd.Start))
	a.cmd = cmd
	waittest.For(a.t, "pebble", func() error {
		_, errACME := a.call(http.MethodGet, portACME, "/dir", "")
		_, errManagement := a.call(http.MethodGet, portManagement, "/roots/0", "")
		return cmp.Or(errACME, errManagement)
	})
}

// Kill kills pebble. Until the next Boot, the proxy in front of it drops each connection.
func (a *Authority) Kill() {
	if a.cmd != nil {
		_, _ = a.cmd.Process.Kill(), a.cmd.Wait()
		a.cmd = nil
	}
	a.client.CloseIdleConnections()
}

func (a *Authority) call(method, port, path, body string) (string, error) {
	req, err := http.NewRequest(method, "https://"+a.addr(port)+path, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	resp, err := a.client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s: %s", path, resp.Status, answer)
	}
	return string(answer), err
}

// IssuingRoot returns the root of the certificates that pebble issues, as PEM.
func (a *Authority) IssuingRoot() string {
	a.t.Helper()
	root, err := a.call(http.MethodGet, portManagement, "/roots/0", "")
	a.must(err)
	return root
}

// AdviseRenewal makes pebble advise that a certificate is to be replaced at once.
func (a *Authority) AdviseRenewal(cert *x509.Certificate) {
	a.t.Helper()
	body, err := json.Marshal(map[string]string{
		"Certificate": string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw})),
		"ARIResponse": `{"suggestedWindow": {"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z"}}`,
	})
	a.must(err)
	_, err = a.call(http.MethodPost, portManagement, "/set-renewal-info/", string(body))
	a.must(err)
}

// Orders returns how many orders pebble has accepted.
func (a *Authority) Orders() int { return int(a.orders.Load()) }

// Disturb passes each request to f first. If f returns true, the request does not reach pebble. A nil f removes the hook.
func (a *Authority) Disturb(f func(http.ResponseWriter, *http.Request) bool) { a.disturb.Store(&f) }

// Limit makes the CA refuse each new order as rate-limited, with a Retry-After of d, as Let's Encrypt does. It returns the
// count of refusals.
func (a *Authority) Limit(d time.Duration) *atomic.Int64 {
	refused := new(atomic.Int64)
	a.Disturb(func(w http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path != NewOrder {
			return false
		}
		refused.Add(1)
		w.Header().Set("Content-Type", "application/problem+json")
		w.Header().Set("Retry-After", fmt.Sprint(int(d.Seconds())))
		w.WriteHeader(http.StatusTooManyRequests)
		fmt.Fprint(w, `{"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many certificates"}`)
		return true
	})
	return refused
}

// Hold leaves the requests below a path unanswered, until their client leaves or Disturb is called. The returned channel is
// closed at the first such request.
func (a *Authority) Hold(path string) <-chan struct{} {
	held := make(chan struct{})
	first := sync.OnceFunc(func() { close(held) })
	a.Disturb(func(_ http.ResponseWriter, r *http.Request) bool {
		if !strings.HasPrefix(r.URL.Path, path) {
			return false
		}
		mine, tick := a.disturb.Load(), time.NewTicker(20*time.Millisecond)
		defer tick.Stop()
		_, _ = io.Copy(io.Discard, r.Body) // or the server would not notice that the client leaves
		for first(); r.Context().Err() == nil && a.disturb.Load() == mine; {
			<-tick.C
		}
		panic(http.ErrAbortHandler)
	})
	return held
}

func (a *Authority) newFrontProxy() http.Handler {
	proxy := &httputil.ReverseProxy{
		Transport:    a.client.Transport,
		Rewrite:      func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "https", a.addr(portACME) },
		ErrorHandler: func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) },
		ModifyResponse: func(resp *http.Response) error {
			if resp.Request.URL.Path == NewOrder && resp.StatusCode == http.StatusCreated {
				a.orders.Add(1)
			}
			return nil
		},
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if f := a.disturb.Load(); f == nil || *f == nil || !(*f)(w, r) {
			proxy.ServeHTTP(w, r)
		}
	})
}

// Record sets a DNS record, as in "app.example.com. A 10.0.0.1".
func (a *Authority) Record(text string) {
	a.t.Helper()
	rr, err := dns.NewRR(text)
	a.must(err)
	a.records.Store(dns.Question{Name: rr.Header().Name, Qtype: rr.Header().Rrtype, Qclass: dns.ClassINET}, rr)
}

func (a *Authority) serveDNS(w dns.ResponseWriter, req *dns.Msg) {
	reply := new(dns.Msg).SetReply(req)
	for _, q := range req.Question {
		if rr, ok := a.records.Load(q); ok {
			reply.Answer = append(reply.Answer, rr.(dns.RR))
		}
		if files, _ := os.ReadDir(filepath.Join(a.TXTDir, q.Name)); q.Qtype == dns.TypeTXT {
			for _, f := range files {
				reply.Answer = append(reply.Answer, &dns.TXT{Hdr: dns.RR_Header{Name: q.Name, Rrtype: dns.TypeTXT, Class: dns.ClassINET}, Txt: []string{f.Name()}})
			}
		}
	}
	_ = w.WriteMsg(reply) // pebble reports a lost answer
}

// Hook returns the command line of a DNS hook for this CA. The hook prints the variable TOKEN and fails unless it equals
// token.
func (a *Authority) Hook(token string) []string {
	script := `[ "$TOKEN" = "$2" ] || { echo "the token $TOKEN is wrong"; exit 3; }
case $3 in present) mkdir -p "$1/$4" && : >"$1/$4/$5" ;; cleanup) rm "$1/$4/$5" ;; esac
`
	path := filepath.Join(a.TXTDir, "hook.sh")
	a.must(os.WriteFile(path, []byte(script), 0o644))
	return []string{"/bin/sh", path, a.TXTDir, token}
}
