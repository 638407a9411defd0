//go:build linux

package main

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/cmd/ganglion/internal/demo"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// startAgentCommand runs the agent command in a directory of its own.
func startAgentCommand(t *testing.T, dir string, env []string, flags ...string) (*exec.Cmd, *bytes.Buffer) {
	t.Helper()
	args := append([]string{"agent", "--config", os.DevNull, "--name", "solo", "--data-dir", dir + "/data", "--socket", dir + "/s",
		"--bind", "127.0.0.1", "--ports", "gossip=0,mesh=0,nats=0,nats_cluster=0", "--driver", "process"}, flags...)
	cmd := exec.Command(rig.Binary(t), args...)
	var log bytes.Buffer
	cmd.Stdout, cmd.Stderr, cmd.Env = &log, &log, append(demo.EnvWithoutAgentSettings(), env...)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
		t.Logf("the log of the agent:\n%s", &log)
	})
	return cmd, &log
}

// succeeds runs a command once, and wants it to print a text.
func succeeds(t *testing.T, env []string, contains string, args ...string) {
	t.Helper()
	if got := command(t, env, args...); got.code != 0 || !strings.Contains(got.out+got.errs, contains) {
		t.Fatalf("%v: want exit 0 and %q, got %+v", args, contains, got)
	}
}

// await repeats a read until it has an exit code and prints a text.
func await(t *testing.T, env []string, code int, contains string, args ...string) {
	t.Helper()
	waittest.For(t, "ganglion "+strings.Join(args, " "), func() error {
		if got := command(t, env, args...); got.code != code || !strings.Contains(got.out+got.errs, contains) {
			return fmt.Errorf("want exit %d and %q, got %+v", code, contains, got)
		}
		return nil
	})
}

// manager stands in for systemd and receives the agent's notifications.
type manager struct{ sock *net.UnixConn }

func newManager(t *testing.T, dir string) (manager, []string) {
	t.Helper()
	sock, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: dir + "/notify", Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { sock.Close() })
	return manager{sock}, []string{"NOTIFY_SOCKET=" + dir + "/notify", "WATCHDOG_USEC=600000"}
}

// hears waits for the notification want, and fails if one of unwanted comes first.
func (m manager) hears(t *testing.T, want string, unwanted ...string) {
	t.Helper()
	m.sock.SetReadDeadline(time.Now().Add(waittest.Timeout))
	buf := make([]byte, 1024)
	for {
		n, err := m.sock.Read(buf)
		if err != nil {
			t.Fatalf("did not hear %s: %v", want, err)
		}
		got := string(buf[:n])
		if got == want {
			return
		}
		if slices.Contains(unwanted, got) {
			t.Fatalf("heard %s before %s", got, want)
		}
	}
}

// TestAgentNotifiesSystemdAndExitsCleanlyOnSIGTERM: the agent must report readiness, feed the watchdog, and exit with 0
// on SIGTERM.
func TestAgentNotifiesSystemdAndExitsCleanlyOnSIGTERM(t *testing.T) {
	dir := t.TempDir()
	m, env := newManager(t, dir)
	cmd, log := startAgentCommand(t, dir, env)
	m.hears(t, "READY=1")
	if got := command(t, []string{"GANGLION_ADDR=unix:" + dir + "/s"}, "mesh"); got.code != 1 || !strings.Contains(got.errs, "has no mesh yet") {
		t.Errorf("ready, but %+v", got)
	}
	m.hears(t, "WATCHDOG=1")
	m.hears(t, "WATCHDOG=1")
	cmd.Process.Signal(syscall.SIGTERM)
	m.hears(t, "STOPPING=1")
	if err := cmd.Wait(); err != nil {
		t.Errorf("ended with %v\n%s", err, log)
	}
}

// TestLeavingTheMeshDoesNotSendStoppingToSystemd: an agent that leaves its mesh must not send STOPPING, or
// systemd kills it. It waits for another mesh and keeps feeding the watchdog.
func TestLeavingTheMeshDoesNotSendStoppingToSystemd(t *testing.T) {
	dir := t.TempDir()
	m, env := newManager(t, dir)
	cmd, _ := startAgentCommand(t, dir, env, "--init")
	m.hears(t, "READY=1")
	at := []string{"GANGLION_ADDR=unix:" + dir + "/s"}
	succeeds(t, at, "", "leave", "--yes")
	m.hears(t, "READY=1", "STOPPING=1")
	m.hears(t, "WATCHDOG=1", "STOPPING=1")
	cmd.Process.Signal(syscall.SIGTERM)
	m.hears(t, "STOPPING=1")
}

// TestAgentKeepsRunningAfterLeavingItsMesh: the agent keeps running without a mesh, and can start another.
func TestAgentKeepsRunningAfterLeavingItsMesh(t *testing.T) {
	dir := t.TempDir()
	startAgentCommand(t, dir, nil, "--init")
	env := []string{"GANGLION_ADDR=unix:" + dir + "/s"}
	await(t, env, 0, "main", "mesh")
	succeeds(t, env, "has left mesh main", "leave", "--yes")
	await(t, env, 1, "has no mesh yet", "mesh")
	succeeds(t, env, "Mesh second is there", "init", "--name", "second")
	await(t, env, 0, "second", "mesh")
}

// TestAgentThatCannotStartNamesTheCauseAndSetsItsExitCode checks the message and the exit code for each cause.
func TestAgentThatCannotStartNamesTheCauseAndSetsItsExitCode(t *testing.T) {
	busy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer busy.Close()
	port := strconv.Itoa(busy.Addr().(*net.TCPAddr).Port)
	for _, tc := range []struct {
		flags []string
		code  int
		line  string
	}{
		{[]string{"--name", "Not A Name"}, 2, "name"},
		{[]string{"--voter", "always"}, 2, "want auto or never"},
		{[]string{"--bind", "nowhere"}, 2, "want an IP address"},
		{[]string{"--seeds", "h1"}, 2, "seeds without token_file"},
		{[]string{"--init", "--ports", "gossip=0,nats=0,nats_cluster=0,mesh=" + port}, 1, "open mesh port"},
	} {
		dir := t.TempDir()
		cmd, log := startAgentCommand(t, dir, nil, tc.flags...)
		cmd.Wait()
		lines := strings.Split(strings.TrimSpace(log.String()), "\n")
		if code := cmd.ProcessState.ExitCode(); code != tc.code || !strings.Contains(lines[len(lines)-1], tc.line) {
			t.Errorf("%v: exit %d, want %d, with %q in the last of\n%s", tc.flags, code, tc.code, tc.line, log)
		}
	}
}
