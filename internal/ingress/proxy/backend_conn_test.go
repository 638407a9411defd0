package proxy

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/netutil"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

const hello = "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello"

// rawCopy writes text as its answer to the path /raw, and hello to any other.
func (r *rig) rawCopy(text string, thenClose bool) Backend {
	l := r.listen()
	r.t.Cleanup(func() { l.Close() })
	serve := func(c net.Conn) {
		defer c.Close()
		for requests := bufio.NewReader(c); ; {
			req, err := http.ReadRequest(requests)
			if err != nil {
				return
			}
			io.Copy(io.Discard, req.Body)
			if req.URL.Path != "/raw" {
				io.WriteString(c, hello)
			} else if io.WriteString(c, text); thenClose {
				return
			}
		}
	}
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go serve(c)
		}
	}()
	return Backend{Addr: netip.MustParseAddrPort(l.Addr().String()), Version: "v1"}
}

// Whatever a copy answers, the next request gets its own answer.
func TestBackendConnectionIsReusedOnlyAfterACleanResponse(t *testing.T) {
	const ok = "HTTP/1.1 200 OK\r\n"
	for name, c := range map[string]struct {
		method, text string
		closes       bool
		answer       string
		dials        int
	}{
		"with a length":       {"GET", hello, false, "200 hello", 1},
		"to a body":           {"POST", hello, false, "200 hello", 2},
		"in chunks":           {"GET", ok + "Transfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\nSum: 1\r\n\r\n", false, "200 hi", 1},
		"to HEAD":             {"HEAD", ok + "Content-Length: 5\r\n\r\n", false, "200 ", 1},
		"without content":     {"GET", "HTTP/1.1 204 No Content\r\n\r\n", false, "204 ", 1},
		"after an interim":    {"POST", "HTTP/1.1 100 Continue\r\n\r\n" + hello, false, "200 hello", 2},
		"until the end":       {"GET", "HTTP/1.0 200 OK\r\n\r\nold", true, "200 old", 2},
		"the last":            {"GET", ok + "Connection: close\r\nContent-Length: 0\r\n\r\n", false, "200 ", 2},
		"with a second":       {"GET", hello + ok + "Content-Length: 5\r\n\r\nstray", false, "200 hello", 2},
		"with a body to HEAD": {"HEAD", hello, false, "200 ", 2},
		"no HTTP":             {"POST", "-ERR unknown command\r\n", false, "502", 2},
		"two lengths":         {"POST", ok + "Content-Length: 1\r\nContent-Length: 2\r\n\r\nab", false, "502", 2},
		"a bad status":        {"POST", "HTTP/1.1 099 Low\r\n\r\n", false, "502", 2},
		"an unasked switch":   {"POST", "HTTP/1.1 101 Switching Protocols\r\n\r\n", false, "502", 2},
		"a huge header":       {"POST", ok + "X-Long: " + strings.Repeat("x", 2*maxAnswerHeaderBytes), false, "502", 2},
		"endless interims":    {"POST", strings.Repeat("HTTP/1.1 100 Continue\r\n\r\n", 50_000), false, "502", 2},
	} {
		inVirtualTime(t, func(t *testing.T, r *rig) {
			b := r.rawCopy(c.text, c.closes)
			r.SetTable(web(b))
			client := r.client(1)
			var body io.Reader
			if c.method == "POST" {
				body = strings.NewReader("order")
			}
			a := ask(client, request(c.method, "http://web.test/raw", body))
			want(t, name, strings.TrimSuffix(fmt.Sprint(a.code, " ", a.body), " the app did not answer\n"), c.answer)
			want(t, name+", then", get(client).body, "hello")
			want(t, name+", dials", r.dialsOf(b.Addr), c.dials)
		})
	}
}

func TestIdleBackendConnectionsExpire(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		b, c := r.copy("v1", echo), r.client(1)
		r.SetTable(web(b))
		for range 5 {
			get(c)
			time.Sleep(backendIdleTimeout - time.Millisecond)
		}
		want(t, "dials within the time", r.dialsOf(b.Addr), 1)
		time.Sleep(2 * time.Millisecond)
		get(c)
		want(t, "dials after it", r.dialsOf(b.Addr), 2)
	})
}

func TestPostAvoidsAConnectionClosedByTheBackend(t *testing.T) {
	t.Parallel()
	r := onLoopback(t)
	b, c := r.rawCopy(hello, true), r.client(1)
	r.SetTable(web(b))
	idle := &r.endpoints[b.Addr].idle
	for range 3 {
		want(t, "POST", ask(c, request("POST", "http://web.test/raw", strings.NewReader("order"))).body, "hello")
		waittest.Until(t, "the end of the connection arrives", func() bool {
			idle.mu.Lock()
			defer idle.mu.Unlock()
			return len(idle.idle) == 0 || !idle.idle[0].isReusable()
		})
	}
}

// uWSGI closes each connection after one answer, and does not announce it.
func TestNoRequestIsLostWhenTheBackendClosesConnections(t *testing.T) {
	inBothVersions(t, func(t *testing.T, r *rig, c *http.Client) {
		r.SetTable(web(r.rawCopy(hello, true)))
		for _, method := range []string{"GET", "POST", "DELETE", "GET"} {
			want(t, method, ask(c, request(method, "http://web.test/raw", nil)).body, "hello")
		}
	})
}

// A worker of Apache's prefork serves one connection until that is closed.
func TestIdleBackendConnectionIsClosedSoThatAPostIsNotBlocked(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		l, s, c := r.listen(), &http.Server{Handler: http.HandlerFunc(echo)}, r.client(1)
		go s.Serve(netutil.LimitListener(l, 1))
		defer s.Close()
		r.SetTable(web(Backend{Addr: netip.MustParseAddrPort(l.Addr().String()), Version: "v1"}))
		get(c)
		a := post(c)
		want(t, "POST", fmt.Sprint(a.code, a.took), "200 0s")
	})
}

// closingCopy answers one request on each connection. It closes the connection when the next request arrives.
func (r *rig) closingCopy(text string) Backend {
	type usedKey struct{}
	return r.serve("v1", &http.Server{
		ConnContext: func(ctx context.Context, _ net.Conn) context.Context {
			return context.WithValue(ctx, usedKey{}, new(atomic.Bool))
		},
		Handler: http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			time.Sleep(time.Millisecond)
			if req.Context().Value(usedKey{}).(*atomic.Bool).Swap(true) {
				panic(http.ErrAbortHandler)
			}
			io.WriteString(w, text)
		}),
	})
}

func TestStickyClientStaysWhenItsCopyClosesAKeptConnection(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		own, c := r.closingCopy("own"), r.client(1)
		table := web(own, r.closingCopy("other"))
		table.Routes[0].Sticky = true
		r.SetTable(table)

		for range 10 {
			a := ask(c, request("GET", "http://web.test/", nil, "Cookie", "ganglion-"+cookieID("web:http")+"="+cookieID(own.Addr.String())))
			want(t, "the answer", fmt.Sprint(a.body, a.header["Set-Cookie"], a.took <= 2*time.Millisecond), "own[] true")
		}
		want(t, "counts", r.counted(), "web/v1 map[200:10]")

		// The substitute of a lost copy is kept too.
		reached := map[string]bool{}
		for range 10 {
			reached[ask(c, request("GET", "http://web.test/", nil, "Cookie", "ganglion-"+cookieID("web:http")+"=gone")).body] = true
		}
		want(t, "substitutes", len(reached), 1)
	})
}

func TestCloseOfKeptConnectionsMakesNoOutlier(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		closing, c := r.closingCopy("ok"), r.client(2)
		burst := func() {
			var all sync.WaitGroup
			for range 4 * outlierStreak {
				all.Go(func() { want(t, "GET", get(c).body, "ok") })
			}
			all.Wait()
		}
		r.SetTable(web(closing))
		burst() // leaves kept connections
		r.SetTable(web(closing, r.copy("v1", says("ok"))))
		burst()

		time.Sleep(minHangTime)
		_, suspected := r.endpoints[closing.Addr].health.suspicion(time.Now())
		want(t, "the copy is a suspect", suspected, false)
	})
}

func TestCloseOfAKeptConnectionSendsNoRequestToAnOutlier(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		var m moody
		m.fails.Store(true)
		r.SetTable(web(r.closingCopy("ok"), r.copy("v1", m.serve)))
		c, failed := r.client(1), 0
		for range 50 {
			if get(c).body != "ok" {
				failed++
			}
		}
		want(t, "failures", failed, outlierStreak)
	})
}

func TestGetWaitsForTheSuccessorOfACopyThatClosesAsItStops(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		var stopping atomic.Bool
		old, c := &http.Server{}, r.client(1)
		old.Handler = http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
			if stopping.Swap(true) {
				old.Close()
			}
		})
		r.SetTable(web(r.serve("v1", old)))
		get(c)

		time.AfterFunc(time.Second, func() { r.SetTable(web(r.copy("v2", says("ok")))) })
		want(t, "GET", get(c).body, "ok")
		want(t, "counts", r.counted(), "web/v1 map[200:1], web/v2 map[200:1]")
	})
}
