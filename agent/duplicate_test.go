package agent

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/enrolment"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// clone returns a machine with a copy of the data of h, which is stopped meanwhile. It
// is elsewhere on the loopback network.
func (h *host) clone(t *testing.T, ip string) *host {
	t.Helper()
	dir, err := os.MkdirTemp("", "gan")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		endCopies(t, dir)
		os.RemoveAll(dir)
	})
	h.stop(t)
	if out, err := exec.Command("cp", "-a", h.cfg.DataDir, filepath.Join(dir, "data")).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	c := &host{cfg: h.cfg}
	c.cfg.DataDir, c.cfg.Socket, c.cfg.Bind, c.cfg.Advertise = filepath.Join(dir, "data"), filepath.Join(dir, "s"), ip, ip
	return c
}

// changes waits until the agent of h ends because its identity changed, and starts it
// again, as the command does.
func (h *host) changes(t *testing.T) {
	t.Helper()
	select {
	case err := <-h.done:
		if h.done <- nil; !errors.Is(err, ErrIdentity) {
			t.Fatalf("the agent ended with %v", err)
		}
	case <-time.After(20 * time.Second):
		t.Fatal("the agent does not notice that its identity changed")
	}
	h.run(t)
}

// A join whose answer was lost may have enrolled the new name: only the same key can have
// it again.
func TestClonedHostReusesItsKeyWhenRetryingAJoinUnderOneName(t *testing.T) {
	var c clonedHost
	var ids []string
	for _, name := range []string{"h4", "h4", "h5"} {
		key, err := c.joinKey(name)
		if err != nil {
			t.Fatal(err)
		}
		id, err := mesh.CSRID(key.CSR)
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, id)
	}
	if ids[0] != ids[1] || ids[1] == ids[2] {
		t.Errorf("h4, h4 and h5 enrol as %q", ids)
	}
}

// Of two commands that give a cloned machine an identity, only the first is carried out, even if
// the agent is already stopping when the second runs.
func TestCloneGetsOnlyOneNewIdentity(t *testing.T) {
	id, _, err := enrolment.NewMesh("m", "h1", state.Level, trust.HostLife)
	if err != nil {
		t.Fatal(err)
	}
	a := &Agent{cfg: Config{Name: "h1", Logger: slog.New(slog.DiscardHandler)}}
	c := &clonedHost{agent: a, id: id, connections: mesh.NewHostConnections(id, mesh.TCP{}), exitErr: make(chan error, 1)}
	if err := c.stopWithError(errRenamed); err != nil {
		t.Fatal(err)
	}
	if err := c.announceUntilResolved(t.Context()); !errors.Is(err, errRenamed) {
		t.Fatalf("it ended with %v", err)
	}
	if _, err := c.join(t.Context(), api.JoinRequest{Name: "h5"}); !errors.Is(err, errClaimed) {
		t.Errorf("another name after the first: %v", err)
	}
	if _, err := c.handleRequest(httptest.NewRequest(http.MethodPost, "/v1/leave", nil)); !errors.Is(err, errClaimed) {
		t.Errorf("a leave after the first name: %v", err)
	}
}

// TestCloneYieldsToTheOriginalMachine clones a host of a mesh. The clone stops its own copies and none of
// the original. Both sides name the two addresses, and the command that the clone suggests makes
// it a separate host.
func TestCloneYieldsToTheOriginalMachine(t *testing.T) {
	hosts := startMesh(t, 3)
	h1, h3 := hosts[0], hosts[2]
	h1.apply(t, sleeper("web", 3))
	before := h1.awaitReady(t, "web", 3)
	clone := h3.clone(t, "127.0.0.2")
	h3.run(t)
	waittest.For(t, "the original is back", func() error { return h1.sees(t, 3) })

	clone.run(t)
	clone.changes(t)
	var copies []string
	environs, _ := filepath.Glob("/proc/[0-9]*/environ")
	for _, file := range environs {
		if env, err := os.ReadFile(file); err == nil && strings.Contains(string(env), "STATE_DIR="+clone.cfg.DataDir) {
			copies = append(copies, file)
		}
	}
	if len(copies) > 0 {
		t.Errorf("copies run on the clone: %v", copies)
	}
	after := h1.awaitReady(t, "web", 3)
	for i, c := range after.Copies {
		if c.Pid != before.Copies[i].Pid {
			t.Errorf("a copy of the original was touched: %+v, before %+v", c, before.Copies[i])
		}
	}
	for _, path := range []string{"/v1/local/status", "/v1/hosts", "/v1/status"} {
		err := clone.Get(t.Context(), path, nil, nil)
		for _, want := range []string{"127.0.0.1:", "127.0.0.2:", "ganglion join --name"} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s on the clone: %v, want %s in it", path, err, want)
			}
		}
	}
	waittest.For(t, "the mesh names the clone", func() error {
		var all []api.Host
		if err := h1.Get(t.Context(), "/v1/hosts", nil, &all); err != nil {
			return err
		}
		if note := all[2].Note; !strings.Contains(note, "127.0.0.2:") || !strings.Contains(note, "127.0.0.1:") {
			return fmt.Errorf("note %q", note)
		}
		return nil
	})
	told := 0
	for _, e := range h3.told(t, "host.h3.suspect") {
		if strings.Contains(string(e.Data), "127.0.0.2:") {
			told++
		}
	}
	if told != 1 {
		t.Errorf("%d events tell of the clone on the original, want 1", told)
	}

	if err := clone.Post(t.Context(), "/v1/join", nil, api.JoinRequest{Name: "h3"}, nil); err == nil || !strings.Contains(err.Error(), "127.0.0.1:") {
		t.Errorf("the clone takes the identity of the original, which runs: %v", err)
	}
	if err := clone.Post(t.Context(), "/v1/join", nil, api.JoinRequest{Name: "h4"}, nil); err != nil {
		t.Fatal(err)
	}
	clone.changes(t)
	waittest.For(t, "four hosts", func() error { return h1.sees(t, 4) })
	waittest.For(t, "the clone is a member", func() error { return clone.sees(t, 4) })
	clone.stop(t)
	clone.run(t) // with the name of the original in its configuration
	waittest.For(t, "the clone is a member again", func() error { return clone.sees(t, 4) })
}
