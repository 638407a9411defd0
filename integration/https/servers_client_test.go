//go:build linux

package https

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/websocket"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

const frontPatience = 3 * time.Minute

// front is one proxy in front of one application server, with the outcomes of its requests.
type front struct {
	url     string
	dial    func(protocol string) (net.Conn, error)
	clients []*http.Client // HTTP/1.1, HTTP/2, and that of RoundTrip

	mu           sync.Mutex
	sent, failed int
	faults       map[string][]error // by kind of request
}

func newFront(h *rig.Host, roots *x509.CertPool, name, port string) *front {
	f := &front{url: "https://" + name + "/", faults: map[string][]error{}}
	f.dial = func(protocol string) (net.Conn, error) {
		c, err := h.Dial(context.Background(), "tcp", net.JoinHostPort(h.Addr, port))
		if err != nil {
			return nil, err
		}
		return tls.Client(c, &tls.Config{RootCAs: roots, ServerName: name, NextProtos: []string{protocol}}), nil
	}
	for _, protocol := range []string{"http/1.1", "h2"} {
		f.clients = append(f.clients, &http.Client{Timeout: frontPatience, Transport: &http.Transport{
			ForceAttemptHTTP2: true, ExpectContinueTimeout: time.Second, // nginx sends no 100 in HTTP/2
			DialTLSContext: func(context.Context, string, string) (net.Conn, error) { return f.dial(protocol) },
		}})
	}
	f.clients = append(f.clients, &http.Client{Transport: f})
	return f
}

// RoundTrip writes the whole request before it reads, as Python's http.client does.
func (f *front) RoundTrip(r *http.Request) (*http.Response, error) {
	c, err := f.dial("http/1.1")
	if err != nil {
		return nil, err
	}
	context.AfterFunc(r.Context(), func() { c.Close() })
	if err := r.Write(c); err != nil {
		return nil, err
	}
	for answers := bufio.NewReader(c); ; {
		if resp, err := http.ReadResponse(answers, r); err != nil || resp.StatusCode != http.StatusContinue {
			return resp, err
		}
	}
}

// probe is a request to an app in testdata/servers. The answer describes the received request.
type probe struct {
	method, target  string
	size, cookie    int // bytes
	unsized, expect bool
	json            bool
	pause           time.Duration // in the middle of the body
	do              string        // "refuse" or "stream"
	sleep           int           // seconds, in the app
}

var noise = sync.OnceValue(func() []byte {
	b := make([]byte, 20e6)
	rand.Read(b)
	return b
})

type pauseReader time.Duration

func (p pauseReader) Read([]byte) (int, error) {
	time.Sleep(time.Duration(p))
	return 0, io.EOF
}

func (p probe) want() string {
	switch {
	case p.method == http.MethodHead:
		return "200 "
	case p.do == "refuse":
		return "403 no"
	case p.do == "stream":
		return "200 " + strings.Repeat("x", 1e6)
	}
	return fmt.Sprintf("200 %s /%s %d %d %d", p.method, p.target, p.cookie, p.size, crc32.ChecksumIEEE(noise()[:p.size]))
}

func (p probe) send(c *http.Client, url string) error {
	ctx, cancel := context.WithTimeout(context.Background(), frontPatience)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, p.method, url, nil)
	if err != nil {
		return err
	}
	r.URL.Opaque = "/" + p.target
	r.Header = http.Header{"Do": {p.do}, "Sleep": {strconv.Itoa(p.sleep)}, "Cookie": {strings.Repeat("c", p.cookie)}}
	if p.method != http.MethodGet && p.method != http.MethodHead {
		r.Header.Set("Run", p.method+"-"+rand.Text())
	}
	if p.json {
		r.Header.Set("Content-Type", "application/json")
	}
	if p.expect {
		r.Header.Set("Expect", "100-continue")
	}
	if r.ContentLength = int64(p.size); p.unsized {
		r.ContentLength = -1
	}
	if r.ContentLength != 0 {
		r.Body = io.NopCloser(io.MultiReader(bytes.NewReader(noise()[:p.size/2]), pauseReader(p.pause), bytes.NewReader(noise()[p.size/2:p.size])))
	}
	resp, err := c.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	// A proxy may escape a character that needs it.
	if got := strings.ReplaceAll(fmt.Sprintf("%d %s", resp.StatusCode, body), "%7C", "|"); err == nil && got != p.want() {
		return fmt.Errorf("%s: got %.60q, want %.60q", resp.Proto, got, p.want())
	}
	return err
}

func (f *front) ask(kind string, c *http.Client, p probe) {
	f.record(fmt.Sprint(kind, ", client ", slices.Index(f.clients, c)), p.send(c, f.url))
}

func (f *front) record(kind string, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.sent++; err != nil {
		f.failed++
		f.faults[kind] = append(f.faults[kind], err)
	}
}

func (f *front) webSocket() error {
	c, err := f.dial("http/1.1")
	if err != nil {
		return err
	}
	defer c.Close()
	c.SetDeadline(time.Now().Add(frontPatience))
	config, _ := websocket.NewConfig(f.url+"ws", f.url)
	ws, err := websocket.NewClient(config, c)
	if err != nil {
		return err
	}
	io.WriteString(ws, "hello")
	var reply string
	if err := websocket.Message.Receive(ws, &reply); err != nil || reply == "hello" {
		return err
	}
	return fmt.Errorf("got %q, want hello", reply)
}
