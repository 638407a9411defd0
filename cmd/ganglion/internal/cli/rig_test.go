package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// fakeAgent is an HTTP server on a unix socket that answers as a test says.
type fakeAgent struct {
	t    *testing.T
	mux  *http.ServeMux
	addr string

	mu   sync.Mutex
	seen []*http.Request
	body [][]byte
}

func newFakeAgent(t *testing.T) *fakeAgent {
	t.Helper()
	f := &fakeAgent{t: t, mux: http.NewServeMux()}
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	srv := &http.Server{Handler: http.HandlerFunc(f.serve)}
	done := make(chan struct{})
	go func() { srv.Serve(l); close(done) }()
	t.Cleanup(func() { srv.Close(); <-done })
	f.addr = "unix:" + path
	return f
}

func (f *fakeAgent) serve(w http.ResponseWriter, r *http.Request) {
	var buf bytes.Buffer
	buf.ReadFrom(r.Body)
	f.mu.Lock()
	f.seen, f.body = append(f.seen, r), append(f.body, buf.Bytes())
	f.mu.Unlock()
	f.mux.ServeHTTP(w, r)
}

// inProcess returns a connection without a socket, for tests in virtual time.
func (f *fakeAgent) inProcess() *wire.Client { return wire.New("http://agent", f, f.addr) }

// RoundTrip gives no cursor, so that a command pauses between two reads and time passes.
func (f *fakeAgent) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	w := httptest.NewRecorder()
	f.mux.ServeHTTP(w, r)
	resp := w.Result()
	resp.Header.Del(wire.HeaderCursor)
	return resp, nil
}

// answer makes the agent answer a pattern with v, or with an error.
func (f *fakeAgent) answer(pattern string, v any) {
	f.answers(pattern, v)
}

// answers makes the agent answer a pattern with each of the values in turn, the
// last for ever.
func (f *fakeAgent) answers(pattern string, values ...any) {
	n := 0
	f.mux.HandleFunc(pattern, func(w http.ResponseWriter, _ *http.Request) {
		f.mu.Lock()
		v := values[min(n, len(values)-1)]
		n++
		f.mu.Unlock()
		w.Header().Set(wire.HeaderCursor, time.Now().String())
		switch v := v.(type) {
		case nil:
			w.WriteHeader(http.StatusNoContent)
		case hangUp:
			conn, _, _ := w.(http.Hijacker).Hijack()
			conn.Close()
		case error:
			wire.WriteError(w, v)
		case lines:
			for key, value := range v.header {
				w.Header().Add(key, value)
			}
			w.Write([]byte(strings.Join(v.text, "\n") + "\n"))
		default:
			wire.WriteJSON(w, http.StatusOK, v)
		}
	})
}

// answerBatch makes the agent answer each batch with the results of its operations.
func (f *fakeAgent) answerBatch(results ...any) {
	f.answer("POST /v1/batch", map[string]any{"results": results})
}

// hangUp is an answer that breaks off the connection.
type hangUp struct{}

// lines is an NDJSON answer.
type lines struct {
	text   []string
	header map[string]string
}

// request returns the last request to a path and its body.
func (f *fakeAgent) request(path string) (*http.Request, []byte) {
	f.t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := len(f.seen) - 1; i >= 0; i-- {
		if f.seen[i].URL.Path == path {
			return f.seen[i], f.body[i]
		}
	}
	f.t.Fatalf("no request to %s", path)
	return nil, nil
}

func (f *fakeAgent) count(path string) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := 0
	for _, r := range f.seen {
		if r.URL.Path == path {
			n++
		}
	}
	return n
}

// result is the outcome of an invocation.
type result struct {
	code      int
	out, errs string
}

// firstLine returns the first line of the error output, which must be sufficient by itself.
func (r result) firstLine() string {
	line, _, _ := strings.Cut(r.errs, "\n")
	return line
}

// invocation is a command line with its environment.
type invocation struct {
	env   map[string]string
	stdin string
	asks  bool
	limit time.Duration
	agent *wire.Client // nil: env picks it
}

func (i invocation) run(t *testing.T, args ...string) result {
	t.Helper()
	if i.limit == 0 {
		i.limit = waittest.Timeout
	}
	ctx, cancel := context.WithTimeout(t.Context(), i.limit)
	defer cancel()
	if i.agent == nil && i.env["GANGLION_ADDR"] == "" { // never the agent of this machine
		env := map[string]string{"GANGLION_ADDR": "unix:" + filepath.Join(t.TempDir(), "none")}
		maps.Copy(env, i.env)
		i.env = env
	}
	var out, errs bytes.Buffer
	c := &cli{
		in: strings.NewReader(i.stdin), out: &out, errs: &errs, interactive: i.asks, completionTimeout: i.limit, agent: i.agent,
		env: func(k string) (string, bool) { v, ok := i.env[k]; return v, ok },
	}
	code := c.run(ctx, args)
	return result{code, out.String(), errs.String()}
}

// run runs a command line against the agent.
func (f *fakeAgent) run(args ...string) result {
	f.t.Helper()
	return invocation{env: map[string]string{"GANGLION_ADDR": f.addr}}.run(f.t, args...)
}

func mustJSON(t *testing.T, v any) string {
	t.Helper()
	b, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// want compares texts and shows both if they differ.
func want(t *testing.T, what, got, want string) {
	t.Helper()
	if got != want {
		t.Errorf("%s:\n--- got\n%s\n--- want\n%s", what, got, want)
	}
}
