//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/cmd/ganglion/internal/demo"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// missionApp runs the demo's web server. After a request to /jam, that logs a line and fails all requests but its check,
// so only the rule can heal it.
const missionApp = `
app %q {
  per_host = true
  run { command = [%q, "demo-copy"] }
  port "http" {}
  check "http" {
    path    = "/healthz"
    timeout = "1m"
    grace   = "2m"
  }
  update { healthy_for = "200ms" }
  reflex "jammed" {
    output = "too many open files"
    when   = "output.matches_1m > 0"
    act    = [restart()]
  }
}`

// TestMission does what the product exists for, with the commands of a user, on three real agents without root.
func TestMission(t *testing.T) {
	if os.Geteuid() == 0 && ranAsNobody(t) {
		return
	}
	m := startMission(t)

	// Two hosts join the first by its seed address.
	join := regexp.MustCompile(`ganglion (join \S+ --token \S+)`).FindStringSubmatch(m.must(m.alive[0], "init"))
	if join == nil {
		t.Fatal("init prints no command to join")
	}
	for _, h := range m.alive[1:] {
		m.must(h, strings.Fields(join[1])...)
	}

	// A follower passes the app on to the leader.
	leader := m.awaitLeader()
	follower := m.alive[slices.IndexFunc(m.alive, func(h demo.Host) bool { return h.Name != leader.Name })]
	m.apply(follower, "web")
	for _, h := range m.alive {
		m.awaitCopy(h, "web")
	}

	// The other two elect a new leader, which takes a second app.
	m.kill(leader)
	leader = m.awaitLeader()
	m.apply(leader, "second")
	for _, h := range m.alive {
		m.awaitCopy(h, "second")
	}

	// The last host cannot have a leader.
	m.kill(leader)
	alone := m.alive[0]
	waittest.Until(t, "the last host knows that it has no leader", func() bool {
		reads := alone.Client.Stale()
		_, err := reads.Mesh(t.Context())
		return err == nil && reads.Leaderless != nil
	})
	fired := subscribe(t, alone, "ganglion.main.reflex.jammed.*.fired")

	// Its rule heals a copy, and a NATS client gets the event.
	url, jammedPid := m.awaitCopy(alone, "web")
	if _, err := askPid(url + "/jam"); err == nil {
		t.Fatal("the copy still serves after /jam")
	}
	waittest.For(t, "the rule heals the copy", func() error {
		pid, err := askPid(url + "/healthz")
		if err == nil && pid == jammedPid {
			return errors.New("the jammed process still runs")
		}
		return err
	})
	if _, err := askPid(url); err != nil {
		t.Errorf("the new process does not serve: %v", err)
	}

	message, err := fired.NextMsg(waittest.Timeout)
	if err != nil {
		t.Fatalf("the NATS client gets no event: %v", err)
	}
	var event struct{ Data events.ReflexFired }
	if err := json.Unmarshal(message.Data, &event); err != nil ||
		!strings.HasPrefix(event.Data.Action, "restart") || !strings.HasPrefix(event.Data.Target, "copy:web/") {
		t.Errorf("want the restart of a copy of web, got %s (%v)", message.Data, err)
	}
}

// ranAsNobody runs the test again in a process without privileges. It reports false if this root cannot change its user,
// as in a user namespace, where it has no privileges either.
func ranAsNobody(t *testing.T) bool {
	empty, err := demo.NewMesh("nobody", 0) // for its copy of this binary, which every user can run
	if err != nil {
		t.Fatal(err)
	}
	defer empty.Close()

	cmd := exec.CommandContext(t.Context(), empty.Program(), "-test.run=^"+t.Name()+"$")
	cmd.Dir, cmd.Env = "/", []string{"PATH=" + os.Getenv("PATH")}
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	out, err := cmd.CombinedOutput()
	if errors.Is(err, syscall.EPERM) || errors.Is(err, syscall.EINVAL) {
		return false
	}
	if err != nil {
		t.Errorf("as nobody: %v\n%s", err, out)
	}
	return true
}

// mission is three agents. They and the commands are processes of this test binary, for which TestMain calls main.
type mission struct {
	t       *testing.T
	program string
	alive   []demo.Host
}

func startMission(t *testing.T) *mission {
	mesh, err := demo.NewMesh("mission", 3)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			mesh.PrintLogTail(t.Output(), nil)
		}
		if err := mesh.Close(); err != nil {
			t.Error(err)
		}
	})
	if err := mesh.StartAgents(t.Context()); err != nil {
		t.Fatal(err)
	}
	return &mission{t: t, program: mesh.Program(), alive: mesh.Hosts()}
}

// must runs a command on a host, once, and returns its output.
func (m *mission) must(h demo.Host, args ...string) string {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), waittest.Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, m.program, args...)
	cmd.Env = []string{"GANGLION_ADDR=unix://" + h.Socket, "HOME=" + m.t.TempDir()}
	out, err := cmd.CombinedOutput()
	if err != nil {
		m.t.Fatalf("ganglion %s on %s: %v\n%s", args[0], h.Name, err, out)
	}
	return string(out)
}

// apply declares an app. It does not wait, because a host whose agent is dead cannot start its copy.
func (m *mission) apply(h demo.Host, app string) {
	m.t.Helper()
	file := filepath.Join(m.t.TempDir(), app+".hcl")
	if err := os.WriteFile(file, fmt.Appendf(nil, missionApp, app, m.program), 0o600); err != nil {
		m.t.Fatal(err)
	}
	m.must(h, "apply", "--detach", file)
}

func (m *mission) kill(h demo.Host) {
	m.t.Helper()
	if err := h.KillAgent(); err != nil {
		m.t.Fatal(err)
	}
	m.alive = slices.DeleteFunc(m.alive, func(other demo.Host) bool { return other.Name == h.Name })
}

// awaitLeader waits until three hosts vote, and one whose agent runs leads them.
func (m *mission) awaitLeader() (leader demo.Host) {
	m.t.Helper()
	waittest.For(m.t, "a leader", func() error {
		mesh, err := m.alive[0].Client.Mesh(m.t.Context())
		if err != nil {
			return err
		}
		i := slices.IndexFunc(m.alive, func(h demo.Host) bool { return h.Name == mesh.Leader })
		if i < 0 || len(mesh.Voters) != 3 {
			return fmt.Errorf("%q leads, and %v vote", mesh.Leader, mesh.Voters)
		}
		leader = m.alive[i]
		return nil
	})
	return leader
}

// awaitCopy waits until the host's copy of an app is ready and answers a request. It needs no leader.
func (m *mission) awaitCopy(h demo.Host, app string) (url string, pid int) {
	m.t.Helper()
	waittest.For(m.t, fmt.Sprintf("%s answers on %s", app, h.Name), func() error {
		apps, err := h.Client.Local().Apps(m.t.Context(), app)
		if err != nil {
			return err
		}
		if len(apps) != 1 || len(apps[0].Copies) != 1 || !apps[0].Copies[0].Ready {
			return fmt.Errorf("want one ready copy, got %+v", apps)
		}
		url = fmt.Sprint("http://127.0.0.1:", apps[0].Copies[0].Ports["http"])
		pid, err = askPid(url)
		return err
	})
	return url, pid
}

// askPid makes a request to a copy, and returns the pid of the process that has served it.
func askPid(url string) (int, error) {
	client := http.Client{Timeout: waittest.Timeout, Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Get(url)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return 0, errors.New(resp.Status)
	}
	var reply struct{ Pid int }
	err = json.NewDecoder(resp.Body).Decode(&reply)
	return reply.Pid, err
}

func subscribe(t *testing.T, h demo.Host, subject string) *nats.Subscription {
	t.Helper()
	conn, err := nats.Connect(fmt.Sprint("nats://127.0.0.1:", h.NATS), nats.Timeout(waittest.Timeout))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	subscription, err := conn.SubscribeSync(subject)
	if err := errors.Join(err, conn.FlushTimeout(waittest.Timeout)); err != nil {
		t.Fatal(err)
	}
	return subscription
}
