//go:build linux

package demo

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// TestKillProcessesFindsChildrenInOtherSessions: the children of a copy belong to the mesh, even in another
// session. A process that only mentions the directory does not.
func TestKillProcessesFindsChildrenInOtherSessions(t *testing.T) {
	dir := t.TempDir()
	start := func(env string, args ...string) *exec.Cmd {
		cmd := exec.Command(args[0], args[1:]...)
		cmd.Env, cmd.SysProcAttr = []string{env}, &syscall.SysProcAttr{Setpgid: true}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL); cmd.Wait() })
		return cmd
	}
	start("STATE_DIR="+dir+"/h1/data/apps/web/0", "/bin/sh", "-c", "setsid sleep 1000 & exec sleep 1000")
	other := start("STATE_DIR="+dir+"x/h1", "/bin/sleep", "1000")
	reader := start("PWD="+dir, "/bin/sh", "-c", "sleep 1000; : "+dir)
	// During an exec, /proc shows no environment: wait until both have done their last one.
	starting := func(pid int) bool {
		argv, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/cmdline")
		return !strings.HasPrefix(string(argv), "sleep\x00") || !processBelongsToDir(pid, dir)
	}
	waittest.Until(t, "the copy and its child are found", func() bool { return len(slices.DeleteFunc(ProcessesBelow(dir), starting)) >= 2 })
	found := ProcessesBelow(dir)
	if slices.Contains(found, other.Process.Pid) || slices.Contains(found, reader.Process.Pid) {
		t.Errorf("found strangers among %v", found)
	}
	if got := ProcessesBelow(dir + "/h2"); len(got) != 0 {
		t.Errorf("h2 has none, found %v", got)
	}
	if err := killProcesses(dir); err != nil {
		t.Fatal(err)
	}
	for _, cmd := range []*exec.Cmd{other, reader} {
		if _, err := processStartTime(cmd.Process.Pid); err != nil {
			t.Errorf("a stranger was killed: %v", err)
		}
	}
	// A killed process loses its environment a moment before it has ended.
	for _, pid := range found {
		waittest.Until(t, "pid "+strconv.Itoa(pid)+" ends", func() bool {
			_, err := processStartTime(pid)
			return err != nil
		})
	}
}

func TestPortsChosenForDemoHostsAreDistinctAndFree(t *testing.T) {
	ports, err := choosePorts(20)
	if err != nil {
		t.Fatal(err)
	}
	seen := map[int]bool{}
	for i, p := range ports {
		for _, port := range p.agentPorts() {
			if seen[port] || port < agentPortMin || port > agentPortMax || !isPortFree(port) {
				t.Errorf("host %d: port %d", i, port)
			}
			seen[port] = true
		}
		if p.first < copyPortMin || p.last > copyPortMax || p.last-p.first+1 != copyPortsEach || i > 0 && p.first <= ports[i-1].last {
			t.Errorf("host %d: copies' ports %d-%d", i, p.first, p.last)
		}
	}
}

func TestDemoDirectoryFitsSocketPathsAndCanRunTheBinary(t *testing.T) {
	tiertest.Slow(t, "copies and runs its own binary")
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), strings.Repeat("long", 30)))
	if err := os.MkdirAll(os.TempDir(), 0o755); err != nil {
		t.Fatal(err)
	}
	dir, bin, err := makeMeshDir("test")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	if filepath.Dir(dir) == os.TempDir() {
		t.Errorf("%s is too long for a socket", dir)
	}
	if out, err := exec.Command(bin, "version").Output(); err != nil || !strings.HasPrefix(string(out), "ganglion ") {
		t.Errorf("version: %q, %v", out, err)
	}
	if left, _ := os.ReadDir(os.TempDir()); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
	private := t.TempDir()
	if err := os.Chmod(private, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := checkTraversable(filepath.Join(private)); err == nil {
		t.Errorf("other users cannot pass through %s, and it was taken", private)
	}
}

// TestDemoChecksFailOnFalseConditions: the demo's checks must fail when their condition is false.
func TestDemoChecksFailOnFalseConditions(t *testing.T) {
	me := topology.CopyStatus{ID: "web/0", Host: "h1", Pid: os.Getpid(), Ready: true, Ports: map[string]int{"http": 1}}
	st := topology.AppStatus{Copies: []topology.CopyStatus{me}}
	p, err := processesOn(st, "h1")
	if err != nil {
		t.Fatal(err)
	}
	if err := p.checkListedAsReady(st); err != nil {
		t.Errorf("unchanged: %v", err)
	}
	other := me
	other.Pid++
	if p.checkListedAsReady(topology.AppStatus{Copies: []topology.CopyStatus{other}}) == nil {
		t.Error("another pid was taken for the same")
	}
	moved := me
	moved.Host = "h2"
	if p.checkListedAsReady(topology.AppStatus{Copies: []topology.CopyStatus{moved}}) == nil {
		t.Error("another host was taken for the same")
	}
	if err := p.checkStillRunning(t.Context()); err == nil || !strings.Contains(err.Error(), "does not answer") {
		t.Errorf("nobody listens at its port: %v", err)
	}
	p[0].start = "1"
	if err := p.checkStillRunning(t.Context()); err == nil || !strings.Contains(err.Error(), "another process") {
		t.Errorf("a re-used pid: %v", err)
	}
	if _, err := processesOn(st, "h2"); err == nil {
		t.Error("nothing to see, and no error")
	}
	for want, problem := range map[int]string{1: "does not answer", 2: "1 copies instead of 2"} {
		st.Want = want
		if err := checkAllReady(t.Context(), st); err == nil || !strings.Contains(err.Error(), problem) {
			t.Errorf("got %v, want %q", err, problem)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := (&localHost{name: "h1"}).awaitNewProcess(ctx, me); err == nil {
		t.Error("a successor where nobody answers")
	}
}

// TestDemoFailsLoudly: if the mesh cannot start, the error names the host, whose log has the
// cause. Close leaves nothing behind.
func TestDemoFailsLoudly(t *testing.T) {
	tiertest.Slow(t, "copies and runs its own binary")
	m, err := NewMesh("test", 1)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(m.hosts[0].dataDir(), nil, 0o600); err != nil { // no directory can be made there
		t.Fatal(err)
	}
	err = m.Start(t.Context())
	var blamed *hostError
	if !errors.As(err, &blamed) || blamed.host != m.hosts[0] {
		t.Errorf("got %v, want a failure of h1", err)
	}
	var errs strings.Builder
	m.PrintLogTail(&errs, err)
	if !strings.Contains(errs.String(), "data_dir") {
		t.Errorf("the log tells %q", errs.String())
	}
	if err := m.Close(); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(m.dir); err == nil || len(ProcessesBelow(m.dir)) > 0 {
		t.Errorf("%s or one of its processes is left", m.dir)
	}
}

// nginx overwrites its environment, and so do its workers.
func TestClosingTheDemoMeshKillsCopiesThatClearedTheirEnvironment(t *testing.T) {
	tiertest.Slow(t, "copies and runs its own binary")
	m, err := NewMesh("test", 1)
	if err != nil {
		t.Fatal(err)
	}
	closeOnce := sync.OnceValue(m.Close)
	defer closeOnce()
	mark := "100000." + strconv.Itoa(os.Getpid())
	app := intent.App{Name: "web", Run: intent.Run{Command: []string{"/usr/bin/env", "-i", "/bin/sh", "-c", "/bin/sleep " + mark + " & exec /bin/sleep " + mark}}}
	if err = m.Start(t.Context()); err == nil {
		_, err = m.hosts[0].client.Apply(t.Context(), client.Declaration{Intents: intent.Intents{Apps: []intent.App{app}}})
	}
	if err != nil {
		t.Fatal(err)
	}
	sleepers := func() []int {
		return processesWhere(func(pid int) bool {
			argv, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/cmdline")
			return string(argv) == "/bin/sleep\x00"+mark+"\x00"
		})
	}
	waittest.Until(t, "the copy and its child run", func() bool { return len(sleepers()) == 2 })
	if err := closeOnce(); err != nil {
		t.Error(err)
	}
	for _, pid := range sleepers() {
		t.Errorf("process %d is left", pid)
		syscall.Kill(pid, syscall.SIGKILL)
	}
}
