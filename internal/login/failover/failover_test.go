package failover

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/login"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// fakeHost is a mesh port. It counts the requests that are no checks.
type fakeHost struct {
	Host
	server *httptest.Server
	off    atomic.Bool                // it drops all bytes
	refuse atomic.Pointer[api.Error]  // it answers all that needs a leader so
	handle atomic.Pointer[fakeHandle] // nil: it answers with its name
	got    atomic.Int64
}

type fakeHandle func(http.ResponseWriter, *http.Request)

func (h *fakeHost) does(f fakeHandle) { h.handle.Store(&f) }

func (h *fakeHost) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set(wire.HeaderHost, h.Name)
	switch refusal := h.refuse.Load(); {
	case r.URL.Path == "/v1/version":
	case refusal != nil && !isFollowStream(r):
		wire.WriteError(w, refusal)
	case r.URL.Path != leaderPath:
		h.got.Add(1)
		if f := h.handle.Load(); f != nil {
			(*f)(w, r)
		} else {
			wire.WriteJSON(w, http.StatusOK, h.Name)
		}
	}
}

type lossyListener struct {
	net.Listener
	off *atomic.Bool
}

func (l lossyListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return lossyConn{conn, l.off}, err
}

type lossyConn struct {
	net.Conn
	off *atomic.Bool
}

func (c lossyConn) Read(p []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(p); err != nil || !c.off.Load() {
			return n, err
		}
	}
}

func (c lossyConn) Write(p []byte) (int, error) {
	if c.off.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

// fakeMesh is some hosts and a client of them.
type fakeMesh struct {
	*wire.Client
	t         *testing.T
	hosts     []*fakeHost
	transport *Transport

	mu      sync.Mutex
	notices []string
}

// newMesh returns a mesh whose client has no time limit that a loaded machine could reach.
func newMesh(t *testing.T, names ...string) *fakeMesh {
	t.Parallel()
	m := &fakeMesh{t: t}
	cfg := Config{TLS: &tls.Config{InsecureSkipVerify: true}, Notify: func(text string) {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.notices = append(m.notices, text)
	}}
	for _, name := range names {
		h := &fakeHost{}
		h.server = httptest.NewUnstartedServer(h)
		h.Host = Host{name, h.server.Listener.Addr().String()}
		h.server.Listener, h.server.EnableHTTP2, h.server.Config.ErrorLog = lossyListener{h.server.Listener, &h.off}, true, log.New(io.Discard, "", 0)
		h.server.StartTLS()
		t.Cleanup(func() { h.server.CloseClientConnections(); h.server.Close() })
		m.hosts, cfg.Hosts = append(m.hosts, h), append(cfg.Hosts, h.Host)
	}
	const never = time.Hour
	m.transport = newWithTimings(cfg, timings{stagger: never, dial: never, grace: never, check: never, ping: never})
	m.Client = wire.New("https://mesh", m.transport, "mesh")
	t.Cleanup(m.CloseIdle)
	return m
}

func (m *fakeMesh) answers(want string) {
	m.t.Helper()
	var name string
	if err := m.Get(m.t.Context(), "/v1/status", nil, &name); err != nil || name != want {
		m.t.Fatalf("the answer is of %q, want %s: %v", name, want, err)
	}
}

func (m *fakeMesh) noticed(part string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.ContainsFunc(m.notices, func(text string) bool { return strings.Contains(text, part) })
}

var noLeader = api.Errorf(api.CodeNoLeader, "no leader")

func breaks(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }

// dies makes the host take one request, and then go away without an answer.
func (h *fakeHost) dies() {
	h.does(func(w http.ResponseWriter, r *http.Request) {
		h.refuse.Store(api.Errorf(api.CodeInternal, "gone"))
		breaks(w, r)
	})
}

func TestASilentHostDelaysNoRequest(t *testing.T) {
	m := newMesh(t, "h1", "h2")
	m.transport.timings.stagger = 10 * time.Millisecond
	m.hosts[0].off.Store(true)
	m.answers("h2")
	if !m.noticed(m.hosts[0].String() + ": no answer; going on with h2") {
		t.Errorf("notices: %q", m.notices)
	}
	m.CloseIdle()
	m.transport.timings.stagger = time.Hour
	m.answers("h2") // it is tried first now
}

func TestClientDetectsADeadConnectionByPingAndFailsOver(t *testing.T) {
	m := newMesh(t, "h1", "h2")
	m.transport.timings.ping = 500 * time.Millisecond
	m.answers("h1")
	m.transport.timings.stagger, m.transport.timings.ping = 10*time.Millisecond, time.Hour
	m.hosts[0].off.Store(true)
	m.answers("h2")
}

func TestWritesAreNotCarriedOutTwice(t *testing.T) {
	for _, c := range []struct {
		name, path, key string
		repeated        bool
	}{
		{"with a key", "/v1/apply", "k", true},
		{"that declares nothing", "/v1/artifacts/sha256:0/spread", "", true},
		{"without a key", "/v1/apps/web/restart", "", false},
		{"whose key the agent ignores", "/v1/freeze", "k", false},
		{"whose key the leader drops", "/v1/tokens", "k", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := newMesh(t, "h1", "h2")
			m.hosts[0].dies()
			m.hosts[1].does(func(w http.ResponseWriter, r *http.Request) {
				if body, _ := io.ReadAll(r.Body); string(body) != `"body"` || r.Header.Get(wire.HeaderRequest) != c.key {
					t.Errorf("the second try has the body %q and the key %q", body, r.Header.Get(wire.HeaderRequest))
				}
			})
			err := m.PostOnce(t.Context(), c.path, c.key, "body", nil)
			if again := m.hosts[1].got.Load() > 0; again != c.repeated || again != (err == nil) || !again && api.CodeOf(err) != api.CodeUnknown {
				t.Errorf("repeated: %t, error: %v", again, err)
			}
		})
	}
}

func TestRejectedRetryOnAnotherHostReportsAnUnknownOutcome(t *testing.T) {
	m := newMesh(t, "h1", "h2")
	m.hosts[0].dies()
	m.hosts[1].does(func(w http.ResponseWriter, _ *http.Request) {
		wire.WriteError(w, api.Errorf(api.CodeRejected, "it exists"))
	})
	if err := m.PostOnce(t.Context(), "/v1/images", "k", nil, nil); api.CodeOf(err) != api.CodeUnknown || !strings.Contains(err.Error(), "it exists") {
		t.Error(err)
	}
}

func TestWriteWithUnknownOutcomeIsRetriedOnlyWithAnIdempotencyKey(t *testing.T) {
	m := newMesh(t, "h1", "h2")
	m.hosts[0].does(func(w http.ResponseWriter, _ *http.Request) {
		if m.hosts[0].got.Load() <= 2 {
			wire.WriteError(w, api.Errorf(api.CodeUnknown, "leadership was lost"))
		}
	})
	if err := m.Post(t.Context(), "/v1/apply", nil, nil, nil); api.CodeOf(err) != api.CodeUnknown {
		t.Errorf("without a key: %v", err)
	}
	if err := m.PostOnce(t.Context(), "/v1/apply", "k", nil, nil); err != nil || m.hosts[0].got.Load() != 3 {
		t.Errorf("with a key, after %d requests: %v", m.hosts[0].got.Load(), err)
	}
}

func TestWriteFailsOverFromAHostWithoutALeader(t *testing.T) {
	m := newMesh(t, "h1", "h2")
	m.answers("h1")
	m.hosts[0].refuse.Store(noLeader)
	if err := m.Post(t.Context(), "/v1/apps/web/restart", nil, "body", nil); err != nil || m.hosts[1].got.Load() != 1 {
		t.Errorf("h2 got %d requests: %v", m.hosts[1].got.Load(), err)
	}
	m.hosts[1].refuse.Store(noLeader)
	for range 2 { // on the connection in use, and on a new one
		if err := m.Post(t.Context(), "/v1/apps/web/restart", nil, nil, nil); api.CodeOf(err) != api.CodeNoLeader {
			t.Errorf("without any leader: %v", err)
		}
		m.CloseIdle()
	}
}

func TestAStreamEndsWhenItsHostIsCutOff(t *testing.T) {
	m := newMesh(t, "h1", "h2")
	m.transport.timings.check = 20 * time.Millisecond
	m.hosts[0].does(func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, "line\n")
		http.NewResponseController(w).Flush()
		<-r.Context().Done()
	})
	ctx, cancel := context.WithTimeout(t.Context(), waittest.Timeout)
	defer cancel()
	err := m.Stream(ctx, "/v1/events", map[string][]string{"follow": {"true"}}, func([]byte) bool {
		m.hosts[0].refuse.Store(noLeader)
		return true
	})
	// On a loaded machine a check is late, and the request goes to h2 before it has begun.
	if err != nil && !errors.Is(err, errConnAbandoned) || !m.noticed("going on with h2") {
		t.Errorf("the stream has ended with %v; notices: %q", err, m.notices)
	}
}

func TestHostSpecificRequestsDoNotFailOver(t *testing.T) {
	m := newMesh(t, "h1", "h2")
	m.hosts[0].refuse.Store(noLeader)
	m.answers("h2")
	m.hosts[0].refuse.Store(nil)
	var name string
	if err := m.Get(t.Context(), "/v1/local/status", nil, &name); err != nil || name != "h1" || !m.noticed("this is about host h1") {
		t.Errorf("%q answers: %v; notices: %q", name, err, m.notices)
	}
	m.hosts[0].does(breaks)
	if err := m.Get(t.Context(), "/v1/local/status", nil, nil); err == nil || m.hosts[1].got.Load() != 1 {
		t.Errorf("h2 got %d requests: %v", m.hosts[1].got.Load(), err)
	}
}

func TestQuorumRecoveryRequestGoesToASurvivingHost(t *testing.T) {
	m := newMesh(t, "h1", "h2")
	m.hosts[0].server.Close()
	m.hosts[1].refuse.Store(noLeader)
	if err := m.Post(t.Context(), "/v1/recover", nil, nil, nil); api.CodeOf(err) != api.CodeOf(noLeader) {
		t.Errorf("h2 did not answer: %v", err)
	}
}

func TestErrorsNameTheHosts(t *testing.T) {
	m := newMesh(t, "h1", "h2")
	m.transport.timings.dial = 10 * time.Millisecond
	for _, h := range m.hosts {
		h.off.Store(true)
	}
	err := m.Post(t.Context(), "/v1/apps/web/restart", nil, nil, nil)
	if want := m.hosts[0].String() + ", " + m.hosts[1].String() + ": no answer"; api.CodeOf(err) != api.CodeInternal || !strings.Contains(err.Error(), want) {
		t.Errorf("%v; want %q", err, want)
	}
}

func TestRevokedTokenFailsWithoutWaitingForOtherHosts(t *testing.T) {
	m := newMesh(t, "h1", "h2", "h3")
	m.transport.timings.grace = 10 * time.Millisecond
	m.hosts[0].refuse.Store(noLeader)
	m.hosts[1].refuse.Store(api.Errorf(api.CodeDenied, "the token was revoked"))
	m.hosts[2].off.Store(true)
	if err := m.Get(t.Context(), "/v1/status", nil, nil); api.CodeOf(err) != api.CodeDenied || !strings.Contains(err.Error(), "was revoked") {
		t.Error(err)
	}
}

func TestServerCertificateOfAnotherMeshGivesADeniedError(t *testing.T) {
	m := newMesh(t, "h1", "h2")
	m.transport.cfg.TLS.VerifyConnection = func(tls.ConnectionState) error { return errors.New("not of this mesh") }
	if err := m.Post(t.Context(), "/v1/apply", nil, nil, nil); api.CodeOf(err) != api.CodeDenied || !strings.Contains(err.Error(), "not of this mesh") {
		t.Error(err)
	}
}

func TestFailoverListPutsVotersFirstAndOmitsWorkersAndRemovedHosts(t *testing.T) {
	listed := []api.Host{
		{Name: "a-off", Status: "failed"},
		{Name: "b", Status: "alive", Addr: "10.0.0.2", MeshAddr: "10.0.0.2:1"},
		{Name: "unknown", Status: "failed"},
		{Name: "voter", Role: "voter", Status: "alive", Addr: "10.0.0.4", MeshAddr: "10.0.0.4:1"},
		{Name: "worker", Worker: true, Status: "alive", Addr: "10.0.0.5", MeshAddr: "10.0.0.5:1"},
	}
	known := []login.Host{{Name: "a-off", Addr: "10.0.0.1:1"}, {Name: "removed", Addr: "10.0.0.9:1"}, {Name: "b", Addr: "10.9.9.9:1"}}
	want := []login.Host{{Name: "voter", Addr: "10.0.0.4:1"}, {Name: "b", Addr: "10.0.0.2:1"}, known[0]}
	if got := SelectFailoverHosts(listed, known); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
