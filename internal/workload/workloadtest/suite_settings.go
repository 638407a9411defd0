package workloadtest

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// report is a script that prints the attributes of its process, one a line. It reads the
// environment from /proc, because a shell drops names with dots.
const report = `umask; echo "files $(ulimit -Sn) $(ulimit -Hn)"; grep ^Cap /proc/self/status; sh -c 'kill -PIPE $$' || echo "SIGPIPE ends"; tr '\0' '\n' </proc/$$/environ; echo "uid $(id -u)"; echo "groups $(id -G)"`

// runSettings tests the attributes of real processes.
func runSettings(t *testing.T, h Harness) {
	run := func(name string, f func(*testing.T, *bench)) {
		t.Run(name, func(t *testing.T) { f(t, &bench{Harness: h, t: t, d: h.New(t), p: h.Programs}) })
	}
	run("Attributes", testAttributes)
	run("SIGPIPE", testSIGPIPE)
	run("Secrets", testSecrets)
	run("SecretValues", testSecretValues)
	if h.Image != "" { // runImage tests its users and rights, and it has no runtime directory
		return
	}
	run("Login", testLogin)
	run("OwnPath", testOwnPath)
	if os.Geteuid() == 0 {
		run("LowPorts", testLowPorts)
		run("RuntimeDir", testRuntimeDir)
		run("RuntimeDirTaken", testRuntimeDirTaken)
	}
}

// kinds returns a copy that runs script and a singleton that does, with edit applied to both.
func (b *bench) kinds(script string, edit func(*workload.Spec)) []workload.Spec {
	command := []string{"/bin/sh", "-c", script + `; exec sleep 1000`}
	specs := []workload.Spec{b.spec("web", 1, command)}
	if b.Now != nil {
		specs = append(specs, b.leased(command, 10*time.Minute, time.Second))
	}
	for i := range specs {
		edit(&specs[i])
	}
	return specs
}

// sees checks that a copy, a singleton and their checks all report the lines that want returns.
// A wanted line that begins with ! must be the beginning of no line.
func (b *bench) sees(edit func(*workload.Spec), want func(workload.Spec) []string) {
	b.t.Helper()
	for _, s := range b.kinds(`cd "$STATE_DIR"; (`+report+`) >half; mv half seen`, edit) {
		h := b.start(s, 1)
		b.eventually(s, []string{"/bin/sh", "-c", `test -e "$STATE_DIR/seen"`})
		for who, script := range map[string]string{"the copy": `cat "$STATE_DIR/seen" && rm "$STATE_DIR/seen"`, "a check": report} {
			out, err := b.d.Exec(b.ctx(), s, []string{"/bin/sh", "-c", script})
			for _, line := range want(s) {
				text, absent := strings.CutPrefix(line+"\n", "!")
				if absent {
					text = line[1:]
				}
				if err != nil || strings.Contains("\n"+string(out), "\n"+text) == absent {
					b.t.Errorf("%s: %s: want %q in\n%s(%v)", s.ID, who, line, out, err)
				}
			}
		}
		b.stop(h, 0)
	}
}

func lines(l ...string) func(workload.Spec) []string {
	return func(workload.Spec) []string { return l }
}

// testLogin: HOME, USER and LOGNAME are those of the copy's user, unless the app declares them.
func testLogin(t *testing.T, b *bench) {
	b.sees(func(s *workload.Spec) { s.Env = map[string]string{"HOME": "/mine", "USER": ""} }, lines("HOME=/mine", "USER="))
	if os.Geteuid() != 0 {
		return
	}
	b.sees(func(*workload.Spec) {}, func(s workload.Spec) []string {
		return []string{"HOME=" + b.d.(workload.Dirs).CopyDir(s.ID), "USER=gl-" + s.ID.App, "LOGNAME=gl-" + s.ID.App}
	})
	u, err := user.Lookup("nobody")
	if err != nil {
		t.Fatal(err)
	}
	b.sees(func(s *workload.Spec) { s.ID.N, s.User = 2, u.Uid }, lines("HOME="+u.HomeDir, "USER=nobody", "LOGNAME=nobody", "uid "+u.Uid))
}

// testAttributes: umask, open files and variables with dots hold for their copy, and for no later one.
func testAttributes(_ *testing.T, b *bench) {
	b.sees(func(s *workload.Spec) {
		s.Settings = workload.Settings{Umask: "0027", OpenFiles: 777}
		s.Env = map[string]string{"discovery.type": `a b=c '$HOME' "${X}" \n #`, "discovery_type": "other", "x.y": ""}
	}, lines("0027", "files 777 777", `discovery.type=a b=c '$HOME' "${X}" \n #`, "discovery_type=other", "x.y=", "!GANGLION_ENV"))
	umask := "0077"
	if b.Image != "" {
		umask = "0022"
	}
	b.sees(func(*workload.Spec) {}, lines(umask, "!files 777 ", "!discovery"))
}

// testSIGPIPE: the signal has its default action.
func testSIGPIPE(_ *testing.T, b *bench) { b.sees(func(*workload.Spec) {}, lines("SIGPIPE ends")) }

// testOwnPath: the app's PATH comes before the default one.
func testOwnPath(t *testing.T, b *bench) {
	dir, err := os.MkdirTemp(sharedTempDir(), "path")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	if err := errors.Join(os.Chmod(dir, 0o755), os.Symlink("/bin/echo", dir+"/false")); err != nil {
		t.Fatal(err)
	}

	s := b.spec("web", 1, []string{"sleep", "1000"})
	s.Env = map[string]string{"PATH": dir}
	b.start(s, 1)
	if out, err := b.d.Exec(b.ctx(), s, []string{"false", "own"}); err != nil || string(out) != "own\n" {
		t.Errorf("the program of the default PATH has run: %q, %v", out, err)
	}
}

// sharedTempDir returns a directory for temporary files that a copy with a /tmp of its own sees too.
func sharedTempDir() string {
	if os.Geteuid() == 0 {
		return "/var/cache"
	}
	return os.TempDir()
}

// testLowPorts: a copy with a low port has CAP_NET_BIND_SERVICE and no other capability. A copy
// without one has none.
func testLowPorts(_ *testing.T, b *bench) {
	caps := func(set string) func(workload.Spec) []string {
		return lines("CapEff:\t"+set, "CapPrm:\t"+set, "CapBnd:\t"+set, "CapAmb:\t"+set, "!uid 0")
	}
	b.sees(func(s *workload.Spec) { s.Settings.LowPorts = true }, caps("0000000000000400"))
	b.sees(func(*workload.Spec) {}, caps("0000000000000000"))
}

// runtimeDir returns settings with a runtime directory that goes with the test.
func (b *bench) runtimeDir() workload.Settings {
	s := workload.Settings{RuntimeDir: fmt.Sprintf("ganglion-test-%d", os.Getpid())}
	b.t.Cleanup(func() { _ = os.RemoveAll(s.RuntimePath()) })
	return s
}

// testRuntimeDir: a copy and its checks write to the directory, and other users may enter it.
// It outlives a check and the agent, is empty at the next start, and goes with a stop.
func testRuntimeDir(t *testing.T, b *bench) {
	settings := b.runtimeDir()
	path := settings.RuntimePath()
	written := []string{"/bin/sh", "-c", `cd "$RUNTIME_DIRECTORY" && test -e socket && : >checked`}
	for _, s := range b.kinds(`test -e `+path+`/socket && exit 1; : >"$RUNTIME_DIRECTORY/socket"`, func(s *workload.Spec) { s.Settings = settings }) {
		h := b.start(s, 1)
		b.eventually(s, written)
		if s.Lease == nil {
			if err := h.Signal(syscall.SIGKILL); err != nil {
				t.Fatal(err)
			}
			b.exit(h)
			b.start(s, 2)
			b.eventually(s, written)
		}
		b.d = b.Restart(t, b.d)
		found, err := b.d.Adopt(b.ctx())
		if err != nil || len(found) != 1 {
			t.Fatalf("%s: adopted %d copies: %v", s.ID, len(found), err)
		}
		info, err := os.Lstat(path)
		if _, missing := os.Stat(filepath.Join(path, "checked")); err != nil || missing != nil || info.Mode() != fs.ModeDir|0o755 {
			t.Errorf("%s: the host sees %v: %v, %v", s.ID, info, err, missing)
		}
		b.stop(found[0], 0)
		if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: %s is there after the stop: %v", s.ID, path, err)
		}
	}
}

// testRuntimeDirTaken: a driver leaves the directory of another service alone.
func testRuntimeDirTaken(t *testing.T, b *bench) {
	s := b.spec("web", 1, b.p.Sleep)
	s.Settings = b.runtimeDir()
	file := filepath.Join(s.Settings.RuntimePath(), "other.pid")
	if err := errors.Join(os.Mkdir(filepath.Dir(file), 0o755), os.WriteFile(file, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	if _, err := b.d.Start(b.ctx(), s, 1); !errors.As(err, new(*workload.StartError)) || !strings.Contains(err.Error(), "other.pid") {
		t.Errorf("start: %v, want a StartError that names the file", err)
	}
	if err := b.d.Purge(b.ctx(), s.ID); err != nil {
		t.Error(err)
	}
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	b.stop(b.start(s, 1), 0) // an empty directory, as packages make them, is taken over
}
