package proxy

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// requestsWithID returns the stored requests of the app web in virtual time, in their order. An empty id selects all.
func (r *rig) requestsWithID(id string) []Request {
	synctest.Wait()
	list := slices.SortedFunc(r.Requests("web").All(), func(a, b Request) int { return a.Time.Compare(b.Time) })
	return slices.DeleteFunc(list, func(req Request) bool { return id != "" && req.ID != id })
}

// stored returns requestsWithID as text, such as "GET /a 200 0 v1".
func (r *rig) stored(id string) string {
	var all []string
	for _, req := range r.requestsWithID(id) {
		all = append(all, strings.TrimSpace(fmt.Sprintln(req.Method, req.Path, req.Status, req.Copy, req.Version)))
	}
	return strings.Join(all, ", ")
}

// onlyID returns the id in a header, which must have exactly one.
func onlyID(t *testing.T, h http.Header) string {
	t.Helper()
	ids := h.Values(requestIDHeader)
	if len(ids) != 1 || !isPlainID(ids[0]) {
		t.Fatalf("the ids are %q", ids)
	}
	return ids[0]
}

// echoID answers with the ids that the copy has got, in any spelling, and sets one of its own.
func echoID(w http.ResponseWriter, req *http.Request) {
	w.Header().Set(requestIDHeader, "of-the-copy")
	if req.URL.Path == "/hints" {
		w.WriteHeader(http.StatusEarlyHints)
	}
	io.WriteString(w, strings.Join(slices.Concat(req.Header[requestIDHeader], req.Header["X_request_id"]), ","))
}

func TestCopyClientAndStoreHaveTheSameID(t *testing.T) {
	inBothVersions(t, func(t *testing.T, r *rig, c *http.Client) {
		r.SetTable(web(r.copy("v1", echoID)))
		seen := map[string]bool{}
		for _, req := range []*http.Request{
			request("GET", "http://web.test/", nil),
			request("GET", "https://web.test/hints", nil),
			request("POST", "https://web.test/", strings.NewReader("order")),
			request("GET", "http://web.test/", nil, requestIDHeader, "forged", "X_request_id", "forged"),
		} {
			a := ask(c, req)
			id := onlyID(t, a.header)
			want(t, "the id at the copy", a.body, id)
			want(t, "the id is new", len(id) == idLength && !seen[id], true)
			want(t, "stored", r.stored(id), req.Method+" "+req.URL.Path+" 200 0 v1")
			seen[id] = true
		}
	})
}

func TestOnlyAPlainIDOfATrustedProxyIsKept(t *testing.T) {
	r := onLoopback(t)
	table := web(r.copy("v1", echoID))
	table.Trusted = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	r.SetTable(table)
	c := r.client(1)
	for sent, kept := range map[string]bool{
		"0f8fad5b-d9cb-469f-a165-70867728950e": true, strings.Repeat("a", maxRequestID): true,
		strings.Repeat("a", maxRequestID+1): false, "": false, "a b": false, `a"b`: false, "a\u009b": false, "--follow": false, "one|two": false,
	} {
		req := request("GET", "http://web.test/", nil, "X_request_id", "forged", "Connection", requestIDHeader)
		req.Header[requestIDHeader] = strings.Split(sent, "|")
		a := ask(c, req)
		want(t, "the id at the copy", a.body, onlyID(t, a.header))
		want(t, sent+" is kept", a.body == sent, kept)
		want(t, sent+" is replaced", len(a.body) == idLength, !kept)
	}
}

func TestAnswersOfTheIngressHaveAnID(t *testing.T) {
	inBothVersions(t, func(t *testing.T, r *rig, c *http.Client) {
		table := Table{HealthPath: "/up", Routes: []Route{
			{Name: "web.test", Path: "/none", App: "web", Port: "http", Plain: true},
			{Name: "web.test", Path: "/secure", App: "web", Port: "http"},
			{Name: "web.test", Path: "/office", App: "web", Guard: &Guard{Port: "http"}},
			{Name: "web.test", Path: "/refusing", App: "web", Port: "other", Plain: true},
		}, Backends: map[string][]Backend{"web:other": {r.refusing("v1")}}}
		r.SetTable(table)
		for url, stored := range map[string]string{
			"other.test/": "", "web.test/up": "", "web.test/nowhere": "", "web.test/none/../office": "",
			"web.test/none": "GET /none 503 -1", "web.test/secure": "GET /secure 308 -1", "web.test/office": "GET /office 403 -1",
			"web.test/refusing": "GET /refusing 502 0 v1",
		} {
			id := onlyID(t, ask(c, request("GET", "http://"+url, nil)).header)
			want(t, url, r.stored(id), stored)
		}
	})
}

func TestARepeatedRequestKeepsItsID(t *testing.T) {
	inBothVersions(t, func(t *testing.T, r *rig, c *http.Client) {
		var ids []string
		var last int
		copies := make([]Backend, 2)
		for n := range copies {
			copies[n] = r.copy(fmt.Sprint("v", n), func(_ http.ResponseWriter, req *http.Request) {
				if ids, last = append(ids, req.Header[requestIDHeader]...), n; len(ids) == 1 {
					panic(http.ErrAbortHandler)
				}
			})
			copies[n].Copy = n
		}
		r.SetTable(web(copies...))
		id := onlyID(t, get(c).header)
		want(t, "stored", r.stored(""), fmt.Sprintf("GET / 200 %d v%[1]d", last))
		want(t, "the ids at the copies", strings.Join(ids, " "), id+" "+id)
	})
}

func TestAnUpgradeHasAnIDAndIsStoredOnceWhileItIsOpen(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.SetTable(web(r.copy("v1", func(w http.ResponseWriter, req *http.Request) {
			conn, _, _ := http.NewResponseController(w).Hijack()
			defer conn.Close()
			fmt.Fprintf(conn, "HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nX-Request-Id: own\r\nGot: %s\r\n\r\n", req.Header.Get(requestIDHeader))
			io.Copy(io.Discard, conn)
		})))
		conn := r.open("GET /chat HTTP/1.1\r\nHost: web.test\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		must(t, err)
		want(t, "the id at the copy", resp.Header.Get("Got"), onlyID(t, resp.Header))
		want(t, "while open", r.stored(""), "GET /chat 101 0 v1")
		conn.Close()
		want(t, "afterwards", r.stored(""), "GET /chat 101 0 v1")
	})
}

func TestAGRPCCallHasAnIDAndItsStatusIsStored(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.SetTable(web(r.copy("v1", func(w http.ResponseWriter, req *http.Request) {
			w.Header().Set("Grpc-Status", req.Header.Get("In-Header"))
			echoID(w, req)
			http.NewResponseController(w).Flush()
			w.Header().Set(http.TrailerPrefix+"Grpc-Status", req.Header.Get("In-Trailer"))
		})))
		c := r.client(2)
		for _, call := range []struct {
			where, code string
			stored      uint8
			severity    severity
		}{{"In-Trailer", "0", 0, succeeded}, {"In-Trailer", "14", 14, failed}, {"In-Header", "5", 5, refused}, {"Nowhere", "0", grpcUnknown, failed}} {
			a := ask(c, request("POST", "http://web.test/Shop/Buy", strings.NewReader("x"), "Content-Type", "application/grpc", call.where, call.code))
			want(t, "the id at the copy", a.body, onlyID(t, a.header))
			list := r.requestsWithID(a.body)
			if len(list) != 1 || list[0].GRPCStatus != call.stored || list[0].severity() != call.severity {
				t.Errorf("%+v: stored %+v", call, list)
			}
		}
	})
}

func TestStoredRequestsHaveTheOutcomeAndNoQuery(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		b := r.copy("v1", func(w http.ResponseWriter, req *http.Request) {
			time.Sleep(time.Second)
			switch req.URL.Path {
			case "/bad":
				w.WriteHeader(http.StatusInternalServerError)
			case "/cut":
				io.WriteString(w, "half")
				http.NewResponseController(w).Flush()
				panic(http.ErrAbortHandler)
			}
		})
		r.SetTable(web(b))
		c, begun := r.client(1), time.Now()
		ask(c, request("GET", "http://web.test/a%1b?token=secret", nil))
		ask(c, request("PUT", "http://web.test/bad", nil))
		b.Copy, b.Version = 3, "v2"
		r.SetTable(web(b))
		ask(c, request("GET", "http://web.test/cut", nil))
		ask(c, request("GET", "http://web.test/"+strings.Repeat("x", 5000), nil))

		want(t, "stored", r.stored(""), "GET /a%1b 200 0 v1, PUT /bad 500 0 v1, GET /cut 502 3 v2, GET /"+strings.Repeat("x", maxStoredPath-1)+"… 200 3 v2")
		want(t, "the store has the query", bytes.Contains(r.Requests("web"), []byte("secret")), false)
		last := r.requestsWithID("")[3]
		want(t, "arrival and duration", fmt.Sprint(last.Time.Sub(begun), last.Took), "3s 1s")
	})
}

func TestAccessLogHasIDCopyAndVersion(t *testing.T) {
	var log bytes.Buffer
	s := New(slog.New(slog.NewTextHandler(&log, nil)))
	app := httptest.NewServer(says("hello"))
	defer app.Close()
	table := web(Backend{Addr: netip.MustParseAddrPort(app.Listener.Addr().String()), Copy: 2, Version: "v1"})
	table.AccessLog = true
	s.SetTable(table)
	w := httptest.NewRecorder()
	s.ServeHTTP(w, httptest.NewRequest("GET", "http://web.test/a?token=secret", nil))
	line := log.String()
	if !strings.Contains(line, " path=/a status=200 bytes=5 ") || !strings.HasSuffix(line, " app=web id="+onlyID(t, w.Header())+" copy=web/2 version=v1\n") {
		t.Error(line)
	}
}
