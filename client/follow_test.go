package client

import (
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/login/failover"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// remoteClient returns a client of a mesh port that answers the requests with the steps in turn.
func remoteClient(t *testing.T, steps ...http.HandlerFunc) *Client {
	var n atomic.Int64
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		steps[min(int(n.Add(1)), len(steps))-1](w, r)
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	t.Cleanup(server.Close)
	remote := failover.New(failover.Config{Hosts: []failover.Host{{Addr: server.Listener.Addr().String()}}, TLS: &tls.Config{InsecureSkipVerify: true}})
	c := New(Config{})
	c.connection = func() (connection, error) { return connection{wire.New("https://mesh", remote, "mesh"), remote}, nil }
	t.Cleanup(c.Close)
	return c
}

// cutOff answers with text, and then breaks the stream.
func cutOff(text string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, text)
		http.NewResponseController(w).Flush()
		panic(http.ErrAbortHandler)
	}
}

func refuses(code api.Code) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { wire.WriteError(w, api.Errorf(code, "refused")) }
}

func TestLogFollowResumesUntilAccessIsDenied(t *testing.T) {
	line := func(n int) string {
		return fmt.Sprintf(`{"copy":"web/0","host":"h1","data":"%d","next":"%[1]d,0"}`+"\n", n)
	}
	c := remoteClient(t, cutOff(line(1)+line(2)+line(3)[:20]), refuses(api.CodeNoLeader), func(w http.ResponseWriter, r *http.Request) {
		if q := r.URL.Query(); q.Has("tail") || !q.Has("since") || !slices.Equal(q["resume"], []string{"web/0 h1 2,0"}) {
			t.Errorf("it resumes with %v", q)
		}
		io.WriteString(w, line(3))
	}, refuses(api.CodeDenied))
	var got []string
	for chunk, err := range c.Logs(t.Context(), "web", LogOptions{Follow: true, Tail: 2}) {
		if err != nil {
			chunk.Data = string(api.CodeOf(err))
		}
		got = append(got, chunk.Data)
	}
	if want := []string{"1", "2", "3", "denied"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestFollowingEventsFailsIfTheFirstRequestIsRefused(t *testing.T) {
	for _, err := range remoteClient(t, refuses(api.CodeNoLeader)).Events(t.Context(), EventOptions{Follow: true}) {
		if !isCode(err, api.CodeNoLeader) {
			t.Error(err)
		}
	}
}

func TestHighWaterMarkSurvivesRestartedOffsets(t *testing.T) {
	position := eventPosition{}
	var got []bool
	for _, mark := range [][2]int64{{7, 10}, {8, 9}, {7, 10}, {1, 20}, {8, 9}, {1, 20}, {2, 21}} { // seq and time
		var e Event
		e.Seq, e.Time = uint64(mark[0]), time.Unix(mark[1], 0)
		got = append(got, position.advance(e))
	}
	if want := []bool{true, true, false, true, false, false, true}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestPushRestartsAfterABrokenConnection(t *testing.T) {
	var sent atomic.Int64
	status := func(code int) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) }
	}
	c := remoteClient(t, status(http.StatusNotFound), func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		status(http.StatusNotFound), func(_ http.ResponseWriter, r *http.Request) {
			n, _ := io.Copy(io.Discard, r.Body)
			sent.Store(n)
		}, func(w http.ResponseWriter, _ *http.Request) { wire.WriteJSON(w, http.StatusOK, api.ArtifactSpread{}) })
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "serve"), []byte("#!/bin/sh\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	if pushed, err := c.PushPackage(t.Context(), dir); err != nil || pushed.Size != sent.Load() {
		t.Errorf("%d of %d bytes were sent: %v", sent.Load(), pushed.Size, err)
	}
}

func FuzzParseHosts(f *testing.F) {
	for _, list := range []string{"https://a:1, https://[::1]:2/,https://a:1", "https://a,unix:/s", "https:", "https://:1"} {
		f.Add(list)
	}
	f.Fuzz(func(t *testing.T, list string) {
		hosts, err := parseHosts(list)
		if (err == nil) == (len(hosts) == 0) || slices.ContainsFunc(hosts, func(h failover.Host) bool { return strings.ContainsAny(h.Addr, "/,") }) {
			t.Errorf("%v, %v", hosts, err)
		}
	})
}
