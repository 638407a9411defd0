package watch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/dashboard/overview"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// agent answers in virtual time, and holds the last overview that Run has shown.
type agent struct {
	mu       sync.Mutex
	changed  chan struct{}
	cursor   int
	hosts    []api.Host
	apps     []topology.AppStatus
	events   []events.Event
	off      bool
	noLeader bool
	asked    map[string]int
	shown    overview.Overview
}

// watching runs f beside a Run. Each host has the only copy of one app.
func watching(t *testing.T, hosts int, f func(a *agent)) {
	synctest.Test(t, func(t *testing.T) {
		a := &agent{changed: make(chan struct{}), asked: map[string]int{}}
		for i := range hosts {
			host, app := fmt.Sprint("h", i), fmt.Sprint("a", i)
			a.hosts = append(a.hosts, api.Host{Name: host, Status: "alive"})
			a.apps = append(a.apps, topology.AppStatus{
				App: app, State: topology.AppSteady, Want: 1, Ready: 1,
				Copies: []topology.CopyStatus{{ID: app + "/0", Host: host, Ready: true}},
			})
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go Run(ctx, client.New(hidden.With(client.Config{}, wire.New("http://agent", a, "here"))), func(o overview.Overview) { a.mu.Lock(); a.shown = o; a.mu.Unlock() })
		time.Sleep(time.Minute)
		f(a)
	})
}

func (a *agent) change(f func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f()
	close(a.changed)
	a.changed = make(chan struct{})
}

func (a *agent) emit(kind, subject string) {
	seq := uint64(len(a.events) + 1)
	a.events = append(a.events, events.Event{
		SpecVersion: events.SpecVersion, ID: fmt.Sprint(seq), Seq: seq, Time: time.Now(),
		Type: events.TypePrefix + kind, Subject: subject, Data: []byte("{}"),
	})
}

// after returns the headline and the troubles after some time, and the requests made meanwhile.
func (a *agent) after(d time.Duration) (string, map[string]int) {
	a.change(func() { clear(a.asked) })
	time.Sleep(d)
	a.mu.Lock()
	defer a.mu.Unlock()
	text := a.shown.Headline
	for _, t := range a.shown.Troubles {
		text += " " + t.Text
	}
	return text, maps.Clone(a.asked)
}

// await blocks while a condition holds, and reports whether the request is still wanted.
func (a *agent) await(ctx context.Context, while func() bool) bool {
	for ctx.Err() == nil {
		a.mu.Lock()
		changed, waits := a.changed, while() && !a.off
		a.mu.Unlock()
		if !waits {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	return false
}

func (a *agent) RoundTrip(r *http.Request) (*http.Response, error) {
	path := r.URL.Path
	atLeader := slices.Contains([]string{"/v1/status", "/v1/hosts", "/v1/mesh", "/v1/plan"}, path)
	if !a.await(r.Context(), func() bool { return atLeader && a.noLeader || r.URL.Query().Get("after") == fmt.Sprint(a.cursor) }) {
		return nil, r.Context().Err()
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.asked[path]++; a.off {
		return nil, errors.New("connection refused")
	}
	body, _ := json.Marshal(map[string]any{
		"/v1/status": a.apps, "/v1/hosts": a.hosts, "/v1/local/hosts": a.hosts, "/v1/mesh": api.Mesh{Voters: []string{"h0", "h1", "h2"}},
	}[path])
	resp := &http.Response{
		StatusCode: http.StatusOK, Header: http.Header{wire.HeaderCursor: {fmt.Sprint(a.cursor)}},
		Body: io.NopCloser(strings.NewReader(string(body))),
	}
	if path == "/v1/events" {
		var w *io.PipeWriter
		resp.Body, w = io.Pipe()
		go a.stream(r.Context(), w)
	}
	return resp, nil
}

func (a *agent) stream(ctx context.Context, w io.WriteCloser) {
	defer w.Close()
	for sent := 0; a.await(ctx, func() bool { return sent == len(a.events) }); sent++ {
		a.mu.Lock()
		off, all := a.off, a.events
		a.mu.Unlock()
		if off {
			return
		}
		json.NewEncoder(w).Encode(all[sent])
	}
}

func wantText(t *testing.T, got, want string) {
	t.Helper()
	if !strings.Contains(got, want) {
		t.Errorf("got %q, want in it %q", got, want)
	}
}

func TestChangesShowWithinTwoSeconds(t *testing.T) {
	for _, hosts := range []int{3, 50, 1000} {
		watching(t, hosts, func(a *agent) {
			a.change(func() { a.apps[0].State, a.apps[0].Ready, a.cursor = topology.AppDegraded, 0, 1 })
			text, _ := a.after(2 * time.Second)
			wantText(t, text, "App a0 is down")
			a.change(func() { a.hosts[2].Status = "failed"; a.emit("host.failed", "host/h2") }) // the cursor stays
			text, _ = a.after(2 * time.Second)
			wantText(t, text, "Host h2 is lost.")
		})
	}
}

func TestDashboardLimitsItsAPIRequestsWhenIdleAndInAnEventStorm(t *testing.T) {
	watching(t, 50, func(a *agent) {
		text, asked := a.after(time.Minute)
		wantText(t, text, "All 50 apps are well. Losing one of h0, h1, h2 and 47 more would stop an app")
		if asked["/v1/plan"] > 0 || asked["/v1/events"] > 0 || asked["/v1/status"] > 12 || asked["/v1/usage"] > 12 {
			t.Errorf("in a quiet minute: %v", asked)
		}
		go func() {
			for range 1000 {
				a.change(func() { a.cursor++; a.emit("host.suspect", "host/h1") })
				time.Sleep(10 * time.Millisecond)
			}
		}()
		if _, asked = a.after(11 * time.Second); asked["/v1/status"] > 70 || asked["/v1/hosts"] > 40 || asked["/v1/plan"] > 0 {
			t.Errorf("in a storm of 1000 changes: %v", asked)
		}
	})
}

func TestDashboardReportsAMissingLeaderOrAgentAndThenRecovers(t *testing.T) {
	watching(t, 3, func(a *agent) {
		a.change(func() { a.emit("app.restarted", "app/a0/0"); a.emit("leader.lost", "leader/h0"); a.noLeader = true })
		text, _ := a.after(3 * time.Second)
		wantText(t, text, "The state of the apps is not known. No leader answers.")
		a.change(func() { a.off = true })
		text, _ = a.after(time.Minute)
		wantText(t, text, "The agent does not answer.")
		a.change(func() { a.off, a.noLeader = false, false })
		text, _ = a.after(time.Minute)
		wantText(t, text, "a0/0 exited and was restarted in the last 5 minutes.") // once, although it was replayed
		wantText(t, text, "All 3 apps are well.")
	})
}
