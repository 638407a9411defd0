package agent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

func socketClient(t *testing.T, h *host) *http.Client {
	tr := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "unix", h.cfg.Socket)
	}}
	t.Cleanup(tr.CloseIdleConnections)
	return &http.Client{Transport: tr}
}

// TestConcurrentInitRequestsCreateOnlyOneMesh: each init makes an identity, and the one on disk must
// be that of the mesh that runs.
func TestConcurrentInitRequestsCreateOnlyOneMesh(t *testing.T) {
	h := startHost(t, "h1", func(c *Config) { c.Init = true })
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			err := h.Post(t.Context(), "/v1/init", nil, api.InitRequest{Name: "other"}, nil)
			if err != nil && api.CodeOf(err) != api.CodeRejected {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	m := awaitMesh(t, h)
	id, err := trust.LoadIdentity(filepath.Join(h.cfg.DataDir, dirIdentity))
	if err != nil || id.Peer().MeshID != m.ID {
		t.Errorf("mesh %s runs, on disk is %v, %v", m.ID, id.Peer(), err)
	}
	h.stop(t)
	h.run(t)
	if again := awaitMesh(t, h); again.ID != m.ID {
		t.Errorf("mesh %s before a restart, %s after", m.ID, again.ID)
	}
}

func awaitMesh(t *testing.T, h *host) api.Mesh {
	t.Helper()
	var m api.Mesh
	waittest.For(t, "the mesh is founded", func() (err error) {
		if m, err = h.mesh(t); err == nil && m.ID == "" {
			err = errors.New("not yet")
		}
		return err
	})
	return m
}

// TestInterruptedLeaveOrInitLeavesNoState: the files of an earlier mesh must have no effect in the
// next one.
func TestInterruptedLeaveOrInitLeavesNoState(t *testing.T) {
	seed := startHost(t, "h1", nil)
	token := seed.init(t)

	h := startHost(t, "h2", nil)
	h.init(t)
	h.stop(t)
	// Simulate a crash in the middle of leave, and one in the middle of found.
	if err := os.Rename(filepath.Join(h.cfg.DataDir, dirIdentity), filepath.Join(h.cfg.DataDir, dirLeft)); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(h.cfg.DataDir, fileFounding), []byte(`[{"found":{"mesh_id":"x","name":"x"}}]`), 0o600); err != nil {
		t.Fatal(err)
	}
	h.run(t)
	if err := h.Post(t.Context(), "/v1/join", nil, api.JoinRequest{Seeds: []string{seed.addr()}, Token: token}, nil); err != nil {
		t.Fatal(err)
	}
	for range 2 { // and after the next start
		waittest.For(t, "the second host follows the log of its new mesh", func() error {
			n := memberOf(h.agent).raft.Node()
			if n == nil {
				return errors.New("it runs no raft server")
			}
			if id := n.State().MeshID(); id != memberOf(seed.agent).self.Identity.Peer().MeshID {
				return fmt.Errorf("its raft server is of mesh %q", id)
			}
			return nil
		})
		waittest.For(t, "sees all", func() error { return h.sees(t, 2) })
		if _, err := os.Stat(filepath.Join(h.cfg.DataDir, fileFounding)); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("founding file: %v", err)
		}
		h.stop(t)
		h.run(t)
		waittest.For(t, "is a member", func() error {
			if memberOf(h.agent) == nil {
				return errors.New("no")
			}
			return nil
		})
	}
}

// TestJoinInterruptedByACrashCanBeRepeatedWithTheSameKey: the mesh may have enrolled a host that crashed
// before it had its certificate.
func TestJoinInterruptedByACrashCanBeRepeatedWithTheSameKey(t *testing.T) {
	seed := startHost(t, "h1", nil)
	token := seed.init(t)
	h := startHost(t, "h2", nil)
	key, err := h.agent.joinKey()
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := enrol(t.Context(), &h.cfg, key, []string{seed.addr()}, token); err != nil {
		t.Fatal(err)
	}
	h.stop(t)
	h.run(t)
	if err := h.Post(t.Context(), "/v1/join", nil, api.JoinRequest{Seeds: []string{seed.addr()}, Token: token}, nil); err != nil {
		t.Errorf("join again: %v", err)
	}
	if _, err := os.Stat(filepath.Join(h.cfg.DataDir, fileJoinKey)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the key lies about: %v", err)
	}
}

func TestInitSucceedsWhileTheAgentIsStarting(t *testing.T) {
	h := startHost(t, "h1", nil)
	h.stop(t)
	a, err := New(h.cfg)
	if err != nil {
		t.Fatal(err)
	}
	// The socket is served before the rest of the agent has started.
	made := make(chan error, 1)
	_, err = a.createMesh("early", made)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- a.Run(ctx) }()
	if _, err := awaitMember(ctx, a, made); err != nil {
		t.Errorf("become a member: %v", err)
	}
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// TestRequestsWaitUntilTheMeshIsBootstrapped: an agent with Init answers before the mesh has its level and
// its first host. A request that needs them must wait, and not be refused.
func TestRequestsWaitUntilTheMeshIsBootstrapped(t *testing.T) {
	for range 2 {
		h := startHost(t, "h1", func(c *Config) { c.Init = true })
		var asking sync.WaitGroup
		for range 4 {
			asking.Go(func() {
				var hosts []api.Host
				if err := h.Get(t.Context(), "/v1/hosts", nil, &hosts); err != nil || len(hosts) != 1 {
					t.Errorf("hosts: %v, %v", hosts, err)
				}
			})
		}
		if err := h.Post(t.Context(), "/v1/secrets/key", nil, api.SetSecretRequest{Generate: true}, new(api.SetSecretResponse)); err != nil {
			t.Error(err)
		}
		asking.Wait()
		h.stop(t)
	}
}
