//go:build linux

package main

import (
	"bufio"
	"bytes"
	"context"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/cmd/ganglion/internal/demo"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// TestMain lets the test binary be ganglion, so that TestMission compiles nothing.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && !strings.HasPrefix(os.Args[1], "-") {
		main()
	}
	m.Run()
	rig.RemoveBinary()
}

func TestBuildGanglion(t *testing.T) { rig.Binary(t) }

// result is the outcome of a command.
type result struct {
	code      int
	out, errs string
}

// command runs the real binary to its end.
func command(t *testing.T, env []string, args ...string) result {
	t.Helper()
	return commandWithInput(t, env, "", args...)
}

func commandWithInput(t *testing.T, env []string, input string, args ...string) result {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 90*time.Second)
	defer cancel()
	cmd := exec.CommandContext(ctx, rig.Binary(t), args...)
	var out, errs bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(input), &out, &errs
	cmd.Env = append(demo.EnvWithoutAgentSettings(), env...)
	cmd.Run()
	return result{cmd.ProcessState.ExitCode(), out.String(), errs.String()}
}

// TestDemoRunsAsCurrentAndOrdinaryUser runs the demo as the current user, and as an ordinary user.
func TestDemoRunsAsCurrentAndOrdinaryUser(t *testing.T) {
	users := []*syscall.Credential{nil}
	if os.Getuid() == 0 {
		users = append(users, &syscall.Credential{Uid: 65534, Gid: 65534, Groups: []uint32{}})
	}
	for _, who := range users {
		name := "as " + strconv.Itoa(os.Getuid())
		if who != nil {
			name = "as nobody"
		}
		t.Run(name, func(t *testing.T) {
			cmd := exec.CommandContext(t.Context(), rig.Binary(t), "demo")
			cmd.Dir = "/"
			cmd.Env = append(demo.EnvWithoutAgentSettings(), "HOME=/proc/no-home", "TMPDIR=/tmp") // not even root can create it
			cmd.SysProcAttr = &syscall.SysProcAttr{Credential: who}
			out, err := cmd.CombinedOutput()
			if err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			for _, line := range []string{
				"h2 and h3 joined", "three copies of web", "all three copies of store", "its agent restarted it by itself", "was elected and committed the change",
				"adopted their copies: the same pids", "what it ran runs elsewhere", "web called store", "500 jobs were added, and 5 workers run",
				"ganglion why worker: infra raised the count to 5: jobs_waiting was 500",
				"is alone, and has no leader", "the rule jammed restarted it", "a NATS subscriber got", "no process, no file", "Every step held",
			} {
				if !strings.Contains(string(out), line) {
					t.Errorf("the story lacks %q:\n%s", line, out)
				}
			}
			if bytes.Index(out, []byte("a NATS subscriber got")) > bytes.Index(out, []byte("web finds store")) {
				t.Errorf("the reflex and its event do not come first:\n%s", out)
			}
			checkReadmeQuotesDemo(t, string(out))
			if bytes.Contains(out, []byte("\x1b[")) {
				t.Error("colour where there is no terminal")
			}
			for line := range strings.Lines(string(out)) {
				if _, rest, ok := strings.Cut(line, "Files are in "); ok {
					noTrace(t, strings.Fields(rest)[0])
				}
			}
		})
	}
}

// TestInterruptedDemoLeavesNothingBehind: ^C while copies run also leaves nothing behind.
func TestInterruptedDemoLeavesNothingBehind(t *testing.T) {
	cmd := exec.Command(rig.Binary(t), "demo")
	cmd.Env = demo.EnvWithoutAgentSettings()
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	var errs bytes.Buffer
	cmd.Stderr = &errs
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	story := ""
	for sc := bufio.NewScanner(out); sc.Scan(); {
		story += sc.Text() + "\n"
		if strings.Contains(sc.Text(), "A copy is killed") {
			cmd.Process.Signal(os.Interrupt)
		}
	}
	cmd.Wait()
	if code := cmd.ProcessState.ExitCode(); code != 1 || errs.String() != "demo: interrupted\n" || !strings.Contains(story, "no process, no file") {
		t.Errorf("exit %d\n%s%s", code, story, errs.String())
	}
	if _, rest, ok := strings.Cut(story, "Files are in "); ok {
		noTrace(t, strings.Fields(rest)[0])
	}
}

// noTrace checks that nothing of a local mesh is left.
func noTrace(t *testing.T, dir string) {
	t.Helper()
	if _, err := os.Stat(dir); err == nil {
		t.Errorf("%s is left", dir)
	}
	if left := demo.ProcessesBelow(dir); len(left) > 0 {
		t.Errorf("processes are left: %v", left)
	}
}

// devMesh is a running ganglion dev.
type devMesh struct {
	env       []string
	dir, page string
}

// startDev runs ganglion dev. At the end of the test it interrupts it, with copies running, and
// checks that nothing is left.
func startDev(t *testing.T, hosts int) (m devMesh) {
	t.Helper()
	dev := exec.Command(rig.Binary(t), "dev", "--hosts", strconv.Itoa(hosts))
	var errs bytes.Buffer
	dev.Stderr, dev.Env = &errs, demo.EnvWithoutAgentSettings()
	stdout, err := dev.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := dev.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		dev.Process.Signal(os.Interrupt)
		if err := dev.Wait(); err != nil {
			t.Errorf("dev: %v\n%s", err, errs.String())
		}
		if m.dir != "" {
			noTrace(t, m.dir)
		}
	})
	printed := make([]byte, 0, 4096)
	for !bytes.Contains(printed, []byte("with ^C")) {
		buf := make([]byte, 4096)
		n, err := stdout.Read(buf)
		if err != nil {
			t.Fatalf("dev: %v\n%s", err, printed)
		}
		printed = append(printed, buf[:n]...)
	}
	_, rest, _ := strings.Cut(string(printed), "export ")
	addr := strings.Fields(rest)[0]
	_, rest, _ = strings.Cut(string(printed), "In a browser:")
	return devMesh{[]string{addr}, filepath.Dir(filepath.Dir(strings.TrimPrefix(addr, "GANGLION_ADDR=unix://"))), strings.Fields(rest)[0]}
}

// TestDevMeshWorksWithTheRealCommands runs a mesh as dev does, and uses it by the real commands.
func TestDevMeshWorksWithTheRealCommands(t *testing.T) {
	m := startDev(t, 2)
	if resp, err := http.Get(m.page); err != nil || resp.StatusCode != http.StatusOK {
		t.Errorf("the dashboard: %v, %v", resp, err)
	}
	useDev(t, m.env, m.dir)
}

// useDev goes through the commands against a real mesh of two hosts.
func useDev(t *testing.T, env []string, dir string) {
	t.Helper()
	script := filepath.Join(t.TempDir(), "app.hcl")
	write := func(text string) {
		if err := os.WriteFile(script, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	ok := func(code int, contains string, args ...string) string {
		t.Helper()
		got := command(t, env, args...)
		if got.code != code || !strings.Contains(got.out+got.errs, contains) {
			t.Errorf("ganglion %s: exit %d, want %d, and %q in\n%s%s", strings.Join(args, " "), got.code, code, contains, got.out, got.errs)
		}
		return got.out
	}
	write("app \"nap\" {\n count = 2\n run {\n command = [\"/bin/sh\", \"-c\", \"echo awake; exec sleep 1000\"]\n }\n update {\n healthy_for = \"200ms\"\n }\n}\n")
	ok(2, "+ app nap", "plan", script)
	ok(0, "runs and is ready", "apply", script)
	ok(0, "nothing to change", "plan", script)
	ok(0, "nap/1", "status", "nap")
	ok(0, `"ready": 2`, "status", "nap", "-o", "json")
	ok(0, "nap/0  awake", "logs", "nap")
	ok(0, "app.nap.0.started", "events", "app.nap.>")
	ok(2, "h2    h1", "plan", "--lose", "h2")
	ok(0, "drained", "drain", "h2")
	ok(0, "takes copies again", "undrain", "h2")
	ok(0, "stopped", "stop", "nap/0")
	ok(0, "started", "start", "nap/0")
	ok(0, "restarted", "restart", "nap")
	ok(0, "mesh1.", "token", "create")
	ok(1, "no such app", "status", "nosuch")
	ok(1, "no such app", "endpoints", "nosuch")
	ok(1, "nosuch", "delete", "nosuch", "--yes")
	ok(1, "nosuch", "drain", "nosuch")
	ok(1, "nosuch", "plan", "--lose", "nosuch")
	ok(2, "--yes", "delete", "nap")

	write("app \"bad\" {\n run {\n command = [\"/nonexistent/program\"]\n }\n}\n")
	ok(1, "/nonexistent/program", "apply", script) // at once: command gives up long before the deadline of the update
	ok(0, "held", "status")
	ok(0, "deleted", "delete", "bad", "--yes")

	ruling(t, write, ok, script)
	signing(t, ok)
	afar(t, env, dir)
}

// ruling declares a reflex, inspects it on the host, runs reflex test on it, and removes it.
func ruling(t *testing.T, write func(string), ok func(int, string, ...string) string, script string) {
	t.Helper()
	write("reflex \"r\" {\n when = \"host.cpu.count > 0\"\n act = [emit(\"seen\", \"info\")]\n mode = \"observe\"\n}\n")
	ok(0, "reflex r", "apply", script)
	ok(0, "nothing to change", "apply", script)
	ok(0, "observe", "reflex", "list")
	ok(0, "\"when\": \"host.cpu.count > 0\"", "reflex", "list", "-o", "json")
	// The host loads the rule with its next assignments, and apply does not wait for that.
	waittest.Until(t, "the host has the rule", func() bool {
		return strings.Contains(ok(0, "", "reflex", "list", "--local", "-o", "json"), "host.cpu.count")
	})
	ok(0, "host.cpu.count > 0", "reflex", "show", "r")
	ok(0, "host.cpu.count", "reflex", "vars", "host.cpu.*")
	ok(0, "observed emit(\"seen\")", "reflex", "test", "r", "--fact", "1s host host.cpu.count = 2")
	ok(0, "", "reflex", "history", "r")
	ok(0, "deleted", "delete", "reflex/r", "--yes")
	ok(1, "no such reflex", "delete", "reflex/r", "--yes")
	write("reflex \"r\" {\n when = \"host.cpu.count > 0\"\n act = [emit(\"seen\")]\n}\n")
	ok(2, ".hcl:2", "apply", script) // without observe mode
	write("reflex \"r\" {\n when = \"host.cpu.cont > 0\"\n act = [emit(\"seen\")]\n}\n")
	ok(2, "did you mean host.cpu.count?", "apply", script)
	write("reflex \"r\" {\n scope = \"unit:*.service\"\n when = \"unit.state == 'failed'\"\n" +
		" act = [throttle({ cpu = \"50%\" })]\n cooldown = \"1m\"\n limit = \"3/10m\"\n}\n")
	ok(2, "throttle() of a unit needs its name", "apply", script)
	write("reflex \"r\" {\n when = \"host.memory.available_ratio > 0.05\"\n act = [claim(\"10.0.0.9\")]\n cooldown = \"1m\"\n limit = \"3/10m\"\n}\n")
	ok(2, "want 10.0.0.9/32", "apply", script)
	write("sense \"s\" {\n files = [\"/etc/hosts\"]\n}\n")
	ok(2, "+ sense s", "plan", script)
	ok(0, "sense s", "apply", script)
	ok(0, "sense/s: deleted", "delete", "sense/s", "--yes")
	ok(1, "no such sense", "delete", "sense/s", "--yes")
}

// afar asks over the mesh port with a host's certificate.
func afar(t *testing.T, local []string, dir string) {
	t.Helper()
	id, err := trust.LoadIdentity(filepath.Join(dir, "h2", "data", "identity"))
	if err != nil {
		t.Fatal(err)
	}
	keep := t.TempDir()
	env := []string{}
	for key, pem := range map[string][]byte{"CERT": id.Credentials().CertPEM, "KEY": id.Credentials().KeyPEM, "CA": id.Credentials().CAPEM} {
		path := filepath.Join(keep, key)
		if err := os.WriteFile(path, pem, 0o600); err != nil {
			t.Fatal(err)
		}
		env = append(env, "GANGLION_"+key+"="+path)
	}
	peers := command(t, local, "peers").out
	i := strings.Index(peers, "127.0.0.1:")
	if i < 0 {
		t.Fatalf("no peer in %s", peers)
	}
	https := "GANGLION_ADDR=https://" + strings.Fields(peers[i:])[0]
	// The name localhost is in no certificate: hosts are known by their role.
	for _, addr := range []string{https, strings.Replace(https, "127.0.0.1", "localhost", 1)} {
		if got := command(t, append(slices.Clone(env), addr), "mesh"); got.code != 0 || !strings.Contains(got.out, "dev") {
			t.Errorf("%s: %+v", addr, got)
		}
	}
	if got := command(t, []string{https, "XDG_CONFIG_HOME=" + keep}, "mesh"); got.code != 2 || !strings.Contains(got.errs, "GANGLION_CERT is not set") {
		t.Errorf("without credentials: %+v", got)
	}
	operating(t, local, strings.Fields(peers[i:])[0])
}
