// Package laptop_test runs the command on a machine outside of a mesh of real hosts.
package laptop_test

import (
	"bufio"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/websocket"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

func TestMain(m *testing.M) {
	code := m.Run()
	rig.RemoveBinary()
	os.Exit(code)
}

// laptop is a machine without an agent, and with a home of its own.
type laptop struct {
	t    *testing.T
	host *rig.Host
}

func (l laptop) line(args []string) []string {
	return append([]string{"-i", "HOME=" + l.host.Dir, l.host.Binary}, args...)
}

// want runs a command, and checks its success and a part of its output.
func (l laptop) want(succeeds bool, part string, args ...string) string {
	l.t.Helper()
	began := time.Now()
	out, err := l.host.Run("env", l.line(args)...)
	if (err == nil) != succeeds || !strings.Contains(out, part) {
		l.t.Fatalf("ganglion %s: %v; want success %t, and %q in\n%s", args[0], err, succeeds, part, out)
	}
	l.t.Logf("ganglion %s, %s:\n%s", args[0], time.Since(began).Round(time.Millisecond), out)
	return out
}

// follower is a command that goes on.
type follower struct {
	cmd  *exec.Cmd
	path string // of its output
}

func (l laptop) follow(args ...string) follower {
	path := filepath.Join(l.host.Dir, args[0])
	script := []string{"-c", `exec env "$@" 2>"$0"`, path + ".errs"}
	return follower{l.host.Start(nil, args[0], "sh", append(script, l.line(args)...)...), path}
}

// lines returns the whole lines of the output so far.
func (f follower) lines() []string {
	b, _ := os.ReadFile(f.path)
	lines := strings.Split(string(b), "\n")
	return lines[:len(lines)-1]
}

func (f follower) errs() string {
	b, _ := os.ReadFile(f.path + ".errs")
	return string(b)
}

// host returns the host that the command has named last, or else first.
func (f follower) host(all []*rig.Host) *rig.Host {
	text := f.errs()
	for _, h := range all {
		if i := strings.LastIndex(text, "going on with "); i >= 0 && strings.HasPrefix(text[i:], "going on with "+h.Name) {
			return h
		}
	}
	return all[0]
}

// awaitCounter waits for more lines of the app counter, which must count without a gap or a repeat.
func awaitCounter(t *testing.T, logs follower) {
	t.Helper()
	want := logs.counted(t) + 3
	took := waittest.Until(t, "logs -f goes on", func() bool { return logs.counted(t) >= want })
	t.Logf("logs -f went on after %s", took)
}

func (f follower) counted(t *testing.T) int {
	t.Helper()
	lines := f.lines()
	for i, line := range lines {
		if line != strconv.Itoa(i+1) {
			t.Fatalf("line %d of logs -f is %q; stderr:\n%s", i+1, line, f.errs())
		}
	}
	return len(lines)
}

// awaitEvents waits until the follower has printed each event that a host can find now, and none twice.
func awaitEvents(t *testing.T, f follower, h *rig.Host) {
	t.Helper()
	key := func(line string) string {
		var e events.Event
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			t.Fatalf("event %q: %v", line, err)
		}
		return fmt.Sprint(e.Source, " ", e.Seq)
	}
	recorded := h.Must("events", "-o", "json")
	waittest.For(t, "events -f has all events", func() error {
		printed := map[string]bool{}
		for _, line := range f.lines() {
			if printed[key(line)] {
				t.Fatalf("events -f has printed twice: %s", line)
			}
			printed[key(line)] = true
		}
		for line := range strings.Lines(recorded) {
			if !printed[key(line)] {
				return fmt.Errorf("it lacks %s; stderr:\n%s", line, f.errs())
			}
		}
		return nil
	})
}

// openPage opens the page of a ui command as a browser does. It returns a function that waits until
// the page has been sent a text.
func (l laptop) openPage(ui follower) (await func(text string)) {
	t := l.t
	waittest.Until(t, "ui prints its address", func() bool { return len(ui.lines()) > 0 })
	origin, code, _ := strings.Cut(ui.lines()[0], "/#")
	browser := &http.Client{Transport: &http.Transport{DialContext: l.host.Dial, DisableKeepAlives: true}}
	req, _ := http.NewRequestWithContext(t.Context(), "POST", origin+"/session", strings.NewReader(`{"code": "`+code+`"}`))
	req.Header.Set("Origin", origin)
	resp, err := browser.Do(req)
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("open a session: %v, %v", resp, err)
	}
	defer resp.Body.Close()
	var session struct{ Key string }
	json.NewDecoder(resp.Body).Decode(&session)

	config, _ := websocket.NewConfig("ws://"+req.Host+"/live", origin)
	config.Header, config.Protocol = http.Header{"Cookie": resp.Header["Set-Cookie"]}, []string{session.Key}
	conn, err := l.host.Dial(t.Context(), "tcp", req.Host)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	socket, err := websocket.NewClient(config, conn)
	if err != nil {
		t.Fatal(err)
	}
	live, err := gzip.NewReader(socket)
	if err != nil {
		t.Fatal(err)
	}

	updates := bufio.NewReader(live)
	return func(text string) {
		t.Helper()
		conn.SetDeadline(time.Now().Add(waittest.Timeout))
		for line := ""; !strings.Contains(line, text); {
			var err error
			if line, err = updates.ReadString('\n'); err != nil {
				t.Fatalf("the page was not sent %s: %v; stderr:\n%s", text, err, ui.errs())
			}
		}
	}
}

func awaitVoters(t *testing.T, h *rig.Host) {
	t.Helper()
	waittest.For(t, "three healthy voters", func() error {
		var peers []api.Peer
		err := h.Get("/v1/peers", &peers)
		for _, p := range peers {
			if !p.Voter || !p.Healthy {
				err = errors.Join(err, fmt.Errorf("%+v", p))
			}
		}
		if len(peers) < 3 {
			err = errors.Join(err, fmt.Errorf("%d peers", len(peers)))
		}
		return err
	})
}

const counter = `app "counter" {
  run {
    command = ["/bin/sh", "-c", "i=0; while :; do i=$((i+1)); echo $i; sleep 0.2; done"]
  }
  place {
    hosts = ["h3"]
  }
  disconnect {
    grace = "10m"
  }
}
`

const packaged = `app "packaged" {
  run {
    artifact = "./serve"
    command  = ["./serve"]
  }
  place {
    hosts = ["h2"]
  }
  update {
    healthy_for = "1s"
  }
}
`

const slow = `app "slow" {
  run {
    command = ["/bin/sleep", "1000"]
  }
  place {
    hosts = ["h2"]
  }
  update {
    healthy_for = "5s"
  }
}
`

func TestCLIFailsOverToAnotherHost(t *testing.T) {
	r := rig.New(t, 4)
	hosts, l := r.Hosts[:3], laptop{t, r.Hosts[3]}
	h1, h2, h3 := hosts[0], hosts[1], hosts[2]
	for _, h := range hosts {
		h.StartAgent()
	}
	h1.Must("init", "--name", "shop")
	token := strings.TrimSpace(h1.Must("token", "create", "--role", "operator", "--can", "write", "--name", "ann"))
	l.want(true, "may write", "login", h1.Addr, "--token", token)
	l.want(true, "use the login shop", "logins", "use", "shop") // the machine of the test may be a host

	// The login learns of hosts that join later.
	h2.Must("join", h1.Addr, "--token", r.Token())
	h3.Must("join", h1.Addr, "--token", r.Token())
	r.AwaitHosts(3)
	awaitVoters(t, h2)
	l.want(true, "", "apply", "--detach", l.host.File("counter.hcl", counter))
	waittest.Until(t, "the login lists all hosts", func() bool {
		l.want(true, "counter", "status")
		return strings.Contains(l.want(true, "shop*", "logins"), "h1,h2,h3")
	})
	l.want(true, "this is about host h1", "status", "--local")
	l.want(true, "may write", "login", h1.Addr, "--as", "shop") // the next command begins at h1, or says that it does not
	stream := l.follow("events", "-f", "--since", "1h", "-o", "json")
	awaitEvents(t, stream, h2)
	logs := l.follow("logs", "-f", "counter")
	awaitCounter(t, logs)
	awaitPage := l.openPage(l.follow("ui", "--no-browser"))
	awaitPage(`"counter"`)
	waiting := l.follow("apply", l.host.File("slow.hcl", slow))
	waittest.Until(t, "apply has committed", func() bool { return len(waiting.lines()) > 0 })

	// The host of the login loses its power: it neither answers nor refuses.
	h1.Isolate()
	h1.Kill()
	l.host.File("serve", "#!/bin/sh\nexec sleep 1000\n")
	l.want(true, "packaged", "apply", l.host.File("packaged.hcl", packaged))
	awaitCounter(t, logs)
	awaitPage(`"packaged"`)
	if err := waiting.cmd.Wait(); err != nil {
		t.Errorf("the apply that waited: %v; stderr:\n%s", err, waiting.errs())
	}
	t.Logf("stderr of the apply that waited:\n%s", waiting.errs())
	if out := l.want(true, "packaged", "status"); strings.Contains(out, "h1 ("+h1.Addr) {
		t.Errorf("the command has tried the lost host first:\n%s", out)
	}
	l.want(false, "no other was tried", "status", "--local")
	h1.Rejoin()
	h1.StartAgent()
	awaitVoters(t, h2)
	awaitEvents(t, stream, h2)

	// The next host still answers the laptop, but is cut off from the others.
	cut := stream.host(hosts)
	var rest []*rig.Host
	for _, h := range hosts {
		if h != cut {
			rest = append(rest, h)
		}
	}
	r.Partition([]*rig.Host{cut}, rest)
	t.Logf("events -f has left %s after %s", cut.Name, waittest.Until(t, "events -f leaves its host", func() bool { return stream.host(hosts) != cut }))
	l.want(true, "", "scale", "--detach", "slow", "2")
	r.Heal()
	awaitVoters(t, h2)
	awaitCounter(t, logs)
	awaitEvents(t, stream, h2)

	// The next host shuts down in order.
	stopped := stream.host(hosts)
	stopped.StopAgent()
	l.want(true, "", "scale", "--detach", "slow", "3")
	stopped.StartAgent()
	awaitVoters(t, h2)
	awaitCounter(t, logs)
	awaitEvents(t, stream, h2)

	h2.Must("token", "revoke", token)
	for _, f := range []follower{logs, stream} {
		waittest.Until(t, "the follower ends", func() bool { return strings.Contains(f.errs(), "was revoked") })
		if err := f.cmd.Wait(); err == nil {
			t.Error("a follower has ended with success")
		}
		t.Logf("stderr of %s:\n%s", filepath.Base(f.path), f.errs())
	}
	l.want(false, "was revoked", "status")
}
