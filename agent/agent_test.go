package agent

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// host is an agent of a test, in this process, on loopback.
type host struct {
	*wire.Client
	cfg    Config
	agent  *Agent
	cancel context.CancelFunc
	done   chan error
}

// startHost starts an agent on loopback with free ports. Its directories are
// short, because socket paths are.
func startHost(t *testing.T, name string, edit func(*Config)) *host {
	t.Helper()
	tiertest.Slow(t, "starts real agents")
	dir, err := os.MkdirTemp("", "gan")
	if err != nil {
		t.Fatal(err)
	}
	os.Chmod(dir, 0o755)
	t.Cleanup(func() {
		endCopies(t, dir)
		os.RemoveAll(dir)
	})
	cfg := Config{
		Name: name, DataDir: filepath.Join(dir, "data"), Socket: filepath.Join(dir, "s"),
		Bind: "127.0.0.1", Advertise: "127.0.0.1", Driver: "process",
		Logger: slog.New(slog.NewTextHandler(testWriter{t}, &slog.HandlerOptions{Level: slog.LevelInfo})).With("host", name),
	}
	if edit != nil {
		edit(&cfg)
	}
	h := &host{cfg: cfg}
	h.run(t)
	return h
}

// endCopies kills the copies of a host, which outlive its agent by design.
func endCopies(t *testing.T, dir string) {
	t.Helper()
	mark := []byte("STATE_DIR=" + dir + "/")
	environs, err := filepath.Glob("/proc/[0-9]*/environ")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range environs {
		env, err := os.ReadFile(file)
		if pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(file))); err == nil && pid > 1 && bytes.Contains(env, mark) {
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
	}
}

// run starts the agent of h, again if it has ended.
func (h *host) run(t *testing.T) {
	t.Helper()
	a, err := New(h.cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	h.agent, h.cancel, h.done = a, cancel, make(chan error, 1)
	go func() { h.done <- a.Run(ctx) }()
	<-a.Ready()
	if h.Client, err = wire.Dial("unix:"+h.cfg.Socket, nil); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { h.stop(t) })
}

func (h *host) stop(t *testing.T) {
	h.CloseIdle()
	h.cancel()
	select {
	case err := <-h.done:
		h.done <- err
		if err != nil && !errors.Is(err, ErrLeft) {
			t.Errorf("agent %s ended: %v", h.cfg.Name, err)
		}
	case <-time.After(waittest.Timeout):
		t.Fatalf("agent %s does not end", h.cfg.Name)
	}
}

type testWriter struct{ t *testing.T }

func (w testWriter) Write(b []byte) (int, error) {
	if w.t.Context().Err() == nil {
		w.t.Log(strings.TrimSpace(string(b)))
	}
	return len(b), nil
}

func (h *host) init(t *testing.T) string {
	t.Helper()
	var r api.InitResponse
	if err := h.Post(t.Context(), "/v1/init", nil, api.InitRequest{Name: "test"}, &r); err != nil {
		t.Fatal(err)
	}
	return r.Token
}

// Commands such as leave take a version without a mesh for a host without one.
func TestVersionResponseIncludesTheMeshRightAfterStart(t *testing.T) {
	h := startHost(t, "a", func(c *Config) { c.Init = true })
	for range 2 {
		var v api.Version
		if err := h.Get(t.Context(), "/v1/version", nil, &v); err != nil || v.Mesh != "main" {
			t.Errorf("%+v, %v", v, err)
		}
		h.stop(t)
		h.run(t)
	}
}

func sleeper(name string, count int) intent.App {
	return intent.App{Name: name, Count: &count, Run: intent.Run{Command: []string{"sleep", "1000"}}}
}

func (h *host) apply(t *testing.T, apps ...intent.App) api.ApplyResponse {
	t.Helper()
	var r api.ApplyResponse
	if err := h.Post(t.Context(), "/v1/apply", nil, api.ApplyRequest{Intents: intent.Intents{Apps: apps}}, &r); err != nil {
		t.Fatal(err)
	}
	return r
}

func (h *host) awaitReady(t *testing.T, app string, ready int) topology.AppStatus {
	t.Helper()
	var st topology.AppStatus
	waittest.For(t, app+" ready", func() error {
		if err := h.Get(t.Context(), "/v1/status", url.Values{"app": {app}}, &st); err != nil {
			return err
		}
		if st.Ready != ready {
			return fmt.Errorf("%d of %d ready: %+v", st.Ready, ready, st)
		}
		return nil
	})
	return st
}

// TestApplyThatOnlyChangesTheOwnerOfAppsIsCommitted: an apply that only names the set must be committed. Otherwise a
// later prune would keep apps that the set has dropped.
func TestApplyThatOnlyChangesTheOwnerOfAppsIsCommitted(t *testing.T) {
	h := startHost(t, "h1", nil)
	h.init(t)
	apply := func(req api.ApplyRequest, names ...string) (r api.ApplyResponse) {
		t.Helper()
		for _, name := range names {
			req.Intents.Apps = append(req.Intents.Apps, sleeper(name, 1))
		}
		if err := h.Post(t.Context(), "/v1/apply", nil, req, &r); err != nil {
			t.Fatal(err)
		}
		return r
	}
	apply(api.ApplyRequest{}, "old", "web")
	apply(api.ApplyRequest{Set: "infra"}, "old", "web")
	if pruned := apply(api.ApplyRequest{Set: "infra", Prune: true}, "web"); len(pruned.Changes) != 1 || pruned.Changes[0].Name != "old" {
		t.Errorf("pruned: %+v", pruned.Changes)
	}
}

func TestOneHostRunsAnApp(t *testing.T) {
	version := "v1.2.3+" + strings.Repeat("x", 600) // more than the gossip tags can hold
	h := startHost(t, "h1", func(c *Config) { c.Version = version })
	h.init(t)
	h.apply(t, sleeper("web", 3))
	before := h.awaitReady(t, "web", 3)
	for _, path := range []string{"/v1/hosts", "/v1/local/hosts"} {
		waittest.For(t, "the version in "+path, func() error {
			var hosts []api.Host
			if err := h.Get(t.Context(), path, nil, &hosts); err != nil || len(hosts) != 1 || hosts[0].Version != version[:48] {
				return errors.Join(err, errors.New("the version is missing"))
			}
			return nil
		})
	}

	h.stop(t)
	h.run(t)
	after := h.awaitReady(t, "web", 3)
	for i, c := range before.Copies {
		if after.Copies[i].Pid != c.Pid || c.Pid == 0 {
			t.Errorf("copy %s: pid %d before the agent's restart, %d after", c.ID, c.Pid, after.Copies[i].Pid)
		}
	}
	if err := h.Delete(t.Context(), "/v1/apps/web", nil); err != nil {
		t.Fatal(err)
	}
	waittest.For(t, "web gone", func() error {
		err := h.Get(t.Context(), "/v1/status", url.Values{"app": {"web"}}, nil)
		if err == nil {
			return errors.New("still there")
		}
		if api.CodeOf(err) != api.CodeNotFound {
			return err
		}
		return nil
	})
}

// A restarted agent can get a request before it is a member again. It answers as a member, and
// does not claim to have no mesh.
func TestRequestWaitsUntilRestartedAgentHasRejoined(t *testing.T) {
	h := startHost(t, "h1", nil)
	h.init(t)
	for range 3 {
		h.stop(t)
		h.run(t)
		var st api.FreezeState
		if err := h.Get(t.Context(), "/v1/local/freeze", nil, &st); err != nil {
			t.Fatal(err)
		}
	}
}
