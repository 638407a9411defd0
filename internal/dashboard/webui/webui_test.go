package webui

import (
	"bufio"
	"compress/gzip"
	"context"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/net/websocket"
	"pgregory.net/rapid"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// countingAgent answers every request with null.
type countingAgent struct{ asked atomic.Int64 }

func (a *countingAgent) RoundTrip(*http.Request) (*http.Response, error) {
	a.asked.Add(1)
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader("null"))}, nil
}

// session is a running server, and the headers of a browser that has opened its page.
type session struct {
	*testing.T
	agent        countingAgent
	origin, code string
	header       http.Header
}

func newSession(t *testing.T, write bool) *session {
	s := &session{T: t}
	server, err := New(Config{Client: client.New(hidden.With(client.Config{}, wire.New("http://agent", &s.agent, "here"))), Write: write})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error)
	go func() { done <- server.Run(t.Context()) }()
	t.Cleanup(func() {
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	s.origin, s.code, _ = strings.Cut(server.URL(), "/#")
	s.header = http.Header{"Origin": {s.origin}}
	resp := s.do("POST /session", `{"code":"`+s.code+`"}`, nil)
	var opened struct{ Key string }
	json.NewDecoder(resp.Body).Decode(&opened)
	cookie := resp.Cookies()[0]
	if !cookie.HttpOnly || cookie.SameSite != http.SameSiteStrictMode {
		t.Errorf("cookie %v", cookie)
	}
	s.header.Set("Cookie", cookie.Name+"="+cookie.Value)
	s.header.Set(headerKey, opened.Key)
	return s
}

func (s *session) do(route, body string, other http.Header) *http.Response {
	method, path, _ := strings.Cut(route, " ")
	req, _ := http.NewRequest(method, s.origin+path, strings.NewReader(body))
	req.Header, req.Host, req.Close = s.header.Clone(), other.Get("Host"), true
	maps.Copy(req.Header, other)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		s.Fatal(err)
	}
	s.Cleanup(func() { resp.Body.Close() })
	return resp
}

// stream opens a WebSocket as a page does.
func (s *session) stream(path string) *bufio.Reader {
	config, err := websocket.NewConfig("ws"+strings.TrimPrefix(s.origin, "http")+path, s.origin)
	if err != nil {
		s.Fatal(err)
	}
	config.Header, config.Protocol = http.Header{"Cookie": s.header["Cookie"]}, s.header[headerKey]
	socket, err := config.DialContext(s.Context())
	if err != nil {
		s.Fatal(err)
	}
	s.Cleanup(func() { socket.Close() })
	text, err := gzip.NewReader(socket)
	if err != nil {
		s.Fatal(err)
	}
	return bufio.NewReader(text)
}

// asSocket returns the headers with which a page opens a WebSocket, with one of them replaced.
func (s *session) asSocket(name string, values ...string) http.Header {
	h := http.Header{
		"Upgrade": {"websocket"}, "Connection": {"Upgrade"}, "Sec-Websocket-Version": {"13"}, "Sec-Websocket-Key": {"AAAAAAAAAAAAAAAAAAAAAA=="},
		headerKey: nil, headerSocketKey: s.header[headerKey],
	}
	h[name] = values
	return h
}

func TestGuardRefusesForeignRequests(t *testing.T) {
	s := newSession(t, true)
	const restart = "POST /v1/apps/web/restart"
	for _, tc := range []struct {
		route, body string
		header      http.Header
		want        int
	}{
		{"GET /", "", http.Header{"Host": {"rebound.example"}, "Origin": nil}, 403},
		{restart, "{}", http.Header{"Host": {"rebound.example"}, "Origin": {"http://rebound.example"}}, 403},
		{restart, "{}", http.Header{"Origin": {"http://127.0.0.1:1"}}, 403},
		{restart, "{}", http.Header{"Origin": {"null"}}, 403},
		{restart, "{}", http.Header{"Origin": nil}, 403},
		{"GET /live", "", http.Header{"Origin": {"http://other.example"}}, 403},
		{"GET /live", "", http.Header{"Cookie": nil}, 403},
		{"GET /live", "", s.asSocket("Origin", "http://127.0.0.1:1"), 403},
		{"GET /live", "", s.asSocket("Origin"), 403},
		{"GET /live", "", s.asSocket("Cookie"), 403},
		{"GET /live", "", s.asSocket(headerSocketKey), 403},
		{"GET /output?target=web/0", "", s.asSocket(headerSocketKey, "WRONG"), 403},
		{"GET /ping", "", http.Header{headerKey: nil}, 403},
		{"GET /why?target=web", "", http.Header{headerKey: nil}, 403},
		{"POST /session", `{"code":"` + s.code + `"}`, nil, 403},
		{"POST /session", `{"code":""}`, nil, 403},
		{restart, `"` + strings.Repeat("x", maxBody) + `"`, nil, 400},
		// The rest of the API is out of reach, even in a session that may write.
		{"GET /v1/snapshot/keys", "", nil, 404},
		{"GET /v1/intents", "", nil, 404},
		{"POST /v1/apply", "{}", nil, 405},
		{"POST /v1/apps/web/scale", "{}", nil, 405},
		{"POST /v1/apps/../exec/restart", "{}", nil, 405},
	} {
		if resp := s.do(tc.route, tc.body, tc.header); resp.StatusCode != tc.want ||
			resp.Header.Get("Content-Security-Policy") != contentSecurityPolicy || s.agent.asked.Load() > 0 {
			t.Errorf("%s with %v: %s; the agent got %d requests", tc.route, tc.header, resp.Status, s.agent.asked.Load())
		}
	}
	forwarded := http.Header{"Host": {"localhost:9000"}, "Origin": {"http://localhost:9000"}}
	if resp := s.do(restart, "{}", forwarded); resp.StatusCode != 200 || s.agent.asked.Load() != 1 {
		t.Errorf("through a forwarded port: %s", resp.Status)
	}
}

func TestReadOnlyDashboardRefusesChanges(t *testing.T) {
	s := newSession(t, false)
	for _, path := range []string{"thaw", "apps/web/restart", "apps/web/stop", "apps/web/start", "apps/web/rollback", "apps/web/dismiss", "sets/shop/rollback"} {
		if resp := s.do("POST /v1/"+path, "{}", nil); resp.StatusCode != 403 || s.agent.asked.Load() > 0 {
			t.Errorf("%s: %s", path, resp.Status)
		}
	}
	if line, err := s.stream("/live").ReadString('\n'); !strings.Contains(line, `"write":false,"summary"`) {
		t.Errorf("%s, %v", line, err)
	}
}

func TestFilesOfThePageAreCompressed(t *testing.T) {
	s := newSession(t, false)
	for path, want := range map[string]string{"/": "text/html", "/lib/htm.js": "javascript", "/page.css": "text/css", "/icon.svg": "image/svg"} {
		if resp := s.do("GET "+path, "", nil); !resp.Uncompressed || !strings.Contains(resp.Header.Get("Content-Type"), want) {
			t.Errorf("%s: %s with %v", path, resp.Status, resp.Header)
		}
	}
}

func TestATakenPortIsNamed(t *testing.T) {
	s := newSession(t, false)
	var port uint16
	json.Unmarshal([]byte(s.origin[strings.LastIndex(s.origin, ":")+1:]), &port)
	if _, err := New(Config{Port: port}); err == nil || !strings.Contains(err.Error(), "address already in use") {
		t.Errorf("got %v", err)
	}
}

func TestTheAgentIsAskedOnlyWhileAPageIsOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var agent countingAgent
		f := newFeed(client.New(hidden.With(client.Config{}, wire.New("http://agent", &agent, "here"))), false)
		go f.run(t.Context())
		asks := func() bool {
			time.Sleep(linger + time.Second)
			before := agent.asked.Load()
			time.Sleep(time.Minute)
			return agent.asked.Load() > before
		}
		open := func() context.CancelFunc {
			ctx, cancel := context.WithCancel(t.Context())
			go f.streamOverview(ctx, nil, func(liveUpdate) bool { return true })
			return cancel
		}
		for range 2 {
			got := []bool{asks()}
			first, second := open(), open()
			first()
			got = append(got, asks())
			second()
			if got = append(got, asks()); !slices.Equal(got, []bool{false, true, false}) {
				t.Errorf("before, with one page of two left, and after: %v", got)
			}
		}
	})
}

// A page that applies every delta has the last list.
func TestPageThatAppliesEveryDeltaHasTheLatestList(t *testing.T) {
	keyOf := func(item string) string { return item[:1] }
	lists := rapid.SliceOfDistinct(rapid.StringMatching("[a-e][0-1]"), keyOf)
	rapid.Check(t, func(t *rapid.T) {
		var sent listChangeTracker[string]
		var order, before []string
		items := map[string]string{}
		for i, list := range rapid.SliceOf(lists).Draw(t, "lists") {
			d := sent.diff(list, keyOf)
			if (d == nil) != (i > 0 && slices.Equal(list, before)) {
				t.Fatalf("from %v to %v: %v", before, list, d)
			}
			if before = list; d == nil {
				continue
			}
			if maps.Copy(items, d.Changed); d.Order != nil {
				order = d.Order
			}
			maps.DeleteFunc(items, func(key, _ string) bool { return !slices.Contains(order, key) })
			if !slices.EqualFunc(order, list, func(key, item string) bool { return items[key] == item }) {
				t.Fatalf("want %v, got %v of %v", list, order, items)
			}
		}
	})
}
