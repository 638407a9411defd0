//go:build linux

package projects

import (
	"bufio"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/creack/pty"

	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

const oneOffApps = `
app "db" {
  run {
    image   = "redis"
    network = "own"
  }
  update { healthy_for = "100ms" }
}

app "tool" {
  count = 0
  run {
    image   = "redis"
    network = "own"
    env     = { A = "declared", B = "declared" }
  }
  secret "token" { env = "TOKEN" }
  file "/etc/tool.conf" { content = "copy ${copy.n}" }
}

app "idle" {
  run { command = ["/bin/sleep", "1000"] }
  secret "token" { env = "TOKEN" }
  update { healthy_for = "100ms" }
}

app "plain" {
  count = 0
  run { command = ["/bin/sh", "-c", "cat /mnt/note; exit 3"] }
  volume "data" { path = "/mnt" }
  secret "token" {}
}
`

func TestOneOffTasksRunWithBothDrivers(t *testing.T) {
	archive := images.Archive(t, "redis")
	for driver, start := range map[string]func(*testing.T) *mesh{"systemd": systemdMesh, "process": func(t *testing.T) *mesh { return processMesh(t, 1) }} {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			m := start(t)
			m.push("redis", archive)
			m.feed(strings.NewReader("sesame"), "", "secret", "set", "token")
			m.feed(strings.NewReader(oneOffApps), "", "apply", "-", "--set", "demo")
			checkSetting(m)
			checkExec(m)
			checkUndeclared(m)
			checkStates(m)
			checkTerminal(m)
			checkEnds(m)
			checkRootOff(m)
		})
	}
}

// checkSetting uses an app that has never had a copy.
func checkSetting(m *mesh) {
	m.feed(strings.NewReader("input"), "declared ${copy.n} sesame copy 0 input", "run", "-e", "B=${copy.n}", "tool", "--",
		"sh", "-c", `echo $A $B $TOKEN $(cat /etc/tool.conf) $(cat) | tee /data/kept /scratch >/dev/stdout`)
	m.must("input\n999\n", "run", "-u", "redis", "--entrypoint", "sh", "tool", "--", "-c", "cat /data/kept; test ! -e /scratch && id -u")
	m.await("PONG", "exec", "db", "redis-cli", "-h", "db", "ping") // db has no check
	m.must("OK", "run", "tool", "redis-cli", "-h", "db", "set", "key", "value")
	m.must("one_off", "events", "--json")
	if out, code := m.try(nil, "run", "tool", "sh", "-c", "exit 7"); code != 7 || out != "" {
		m.t.Errorf("exit %d, want 7: %s", code, out)
	}
	if out, code := m.try(nil, "run", "--entrypoint", "", "tool", "missing"); code != 125 || !strings.Contains(out, "no such program") {
		m.t.Errorf("exit %d, want 125: %s", code, out)
	}
	m.must("", "scale", "tool", "1")
	m.must("input", "exec", "tool", "cat", "/data/kept")
}

// checkExec changes the user and the environment of a command beside a copy.
func checkExec(m *mesh) {
	const byName = `echo $(id -u) $A $B $TOKEN $(cat /dev/stdin) >/dev/stdout`
	m.feed(strings.NewReader("input"), "999 declared b own input", "exec", "-T", "-u", "redis", "-e", "B=b", "-e", "TOKEN=own", "tool", "sh", "-c", byName)
	m.feed(strings.NewReader("input"), " $a own input", "exec", "-T", "-e", "A=$a", "-e", "TOKEN=own", "idle", "sh", "-c", byName)
	m.feed(strings.NewReader("input"), " sesame input", "run", "idle", "sh", "-c", byName)
	m.must("0 declared declared sesame", "exec", "tool", "sh", "-c", byName)
	for range 5 { // the end of a command arrives, also while the client still sends
		m.feed(rand.Reader, "early", "exec", "-T", "idle", "echo", "early")
	}
	for line, want := range map[string]string{
		"-u root idle": "--user is for an app with an image", "-u nobody-here tool": "nobody-here", "-e GANGLION_APP=x tool": "cannot be set",
	} {
		if out, code := m.try(rand.Reader, strings.Fields("exec -T "+line+" true")...); code != 125 || !strings.Contains(out, want) {
			m.t.Errorf("exec %s: exit %d, want 125 and %q: %s", line, code, want, out)
		}
	}
}

// checkUndeclared runs a service of an inactive profile, in a project that was never applied.
func checkUndeclared(m *mesh) {
	dir := m.t.TempDir()
	write(m.t, dir, "compose.yaml", "name: shop\nservices:\n  web: {image: absent}\n  seed: {image: redis, profiles: [tools], environment: {A: seeded}}\n")
	m.feed(strings.NewReader("input"), "seeded input", "run", "-f", dir, "shop/seed", "sh", "-c", "echo $A $(cat)")
	m.must("", "delete", "shop/", "--yes")
}

// checkRootOff: exec gives no root once the mesh forbids it, also beside a copy that started earlier.
func checkRootOff(m *mesh) {
	m.feed(strings.NewReader(`app "user" {
  run {
    image   = "redis"
    network = "host"
    user    = "redis"
    command = ["sleep", "1000"]
  }
  check "process" {}
  stop { grace = "1ms" }
  update { healthy_for = "100ms" }
}`), "", "apply", "-")
	m.must("uid=0", "exec", "-u", "root", "user", "id")
	m.must("", "delete", "tool", "--yes")
	m.must("", "mesh", "set", "image_root=off")
	m.await("this mesh has image_root=off", "exec", "-u", "root", "user", "id")
	m.must("uid=33", "exec", "-u", "33", "user", "id")
}

// checkStates runs commands of an app that is stopped, and of one that keeps failing.
func checkStates(m *mesh) {
	m.must("", "stop", "tool")
	m.must("input", "run", "tool", "cat", "/data/kept")
	m.must("", "run", "plain", "sh", "-c", "cp $CREDENTIALS_DIRECTORY/token /mnt/note")
	m.must("", "scale", "plain", "1", "--detach")
	if out, code := m.try(nil, "run", "plain"); code != 3 || !strings.Contains(out, "sesame") {
		m.t.Errorf("exit %d, want 3 and the note: %s", code, out)
	}
	m.await("3", "logs", "--runs", "plain")
	m.must("sesame", "run", "plain", "cat", "/mnt/note")
}

func checkTerminal(m *mesh) {
	for _, app := range []string{"tool", "plain"} {
		cmd := m.command(m.t.Context(), "run", app, "sh", "-c", "test -t 0 && echo on $(tty); exec sleep 1000")
		terminal, err := pty.Start(cmd)
		if err != nil {
			m.t.Fatal(err)
		}
		line, _ := bufio.NewReader(terminal).ReadString('\n')
		terminal.WriteString("\x03")
		rest, _ := io.ReadAll(terminal)
		if cmd.Wait(); !strings.Contains(line, "on /dev/") || cmd.ProcessState.ExitCode() != 130 {
			m.t.Errorf("%s: exit %d after Ctrl-C: %s%s", app, cmd.ProcessState.ExitCode(), line, rest)
		}
		terminal.Close()
	}
}

// checkEnds: a command outlives a restart of the copy, and nothing outlives its client, its agent or its app.
func checkEnds(m *mesh) {
	mark := fmt.Sprintf("%d.%d", 100000+os.Getpid(), len(m.root))
	begin := func() (*exec.Cmd, func() string) {
		cmd := m.command(m.t.Context(), "run", "db", "sh", "-c", "sleep "+mark+" & while read line; do echo $line; done")
		in, _ := cmd.StdinPipe()
		out, _ := cmd.StdoutPipe()
		if err := cmd.Start(); err != nil {
			m.t.Fatal(err)
		}
		echo := func() string {
			fmt.Fprintln(in, "here")
			line, _ := bufio.NewReader(out).ReadString('\n')
			return line
		}
		if echo() != "here\n" || m.traces(mark) == nil {
			m.t.Fatal("the command does not run")
		}
		return cmd, echo
	}
	gone := func(after string, cmd *exec.Cmd) {
		if cmd.Wait(); cmd.ProcessState.Success() {
			m.t.Errorf("exit 0 after %s", after)
		}
		waittest.For(m.t, "no trace after "+after, func() error { return m.traces(mark) })
	}
	cmd, echo := begin()
	if m.must("", "restart", "db"); echo() != "here\n" {
		m.t.Error("the command has ended with the copy")
	}
	if out := m.must("", "endpoints", "db"); strings.Count(out, "db/") != 1 {
		m.t.Errorf("want one endpoint:\n%s", out)
	}
	cmd.Process.Kill()
	gone("the kill of the client", cmd)

	cmd, _ = begin()
	m.killAgent()
	gone("the kill of the agent", cmd)

	m.must("value", "run", "db", "redis-cli", "-h", "db", "get", "key")
	cmd, _ = begin()
	m.must("", "delete", "db", "--yes")
	gone("the deletion of the app", cmd)
}

// traces returns an error that names the scratch files of a one-off, or a process that sleeps for mark.
func (m *mesh) traces(mark string) error {
	found, _ := filepath.Glob(filepath.Join(m.root, m.dataDir, "scratch", "*.*000000"))
	processes, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, path := range processes {
		if line, _ := os.ReadFile(path); string(line) == "sleep\x00"+mark+"\x00" {
			found = append(found, path)
		}
	}
	if len(found) > 0 {
		return fmt.Errorf("found %v", found)
	}
	return nil
}
