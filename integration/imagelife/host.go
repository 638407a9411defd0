//go:build linux

package imagelife

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload/scratch"
)

// patience bounds each command and each wait. It must hold on a starved machine.
const patience = 3 * time.Minute

// Host is a host with a running agent.
type Host struct {
	Name    string
	Netns   string // the name of its network namespace
	DataDir string
	Dir     string // an existing directory for the files of the test

	// Command prepares a command that runs as root on the host, and finds ganglion and its agent.
	Command func(ctx context.Context, argv ...string) *exec.Cmd
	// Path returns where the test finds a path of the host.
	Path func(inside string) string
	// AgentPid returns the process id of the agent, as the host numbers it.
	AgentPid func() int
}

// run returns the standard output and the error output of a command, in one text.
func (h Host) run(stdin io.Reader, argv ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	cmd := h.Command(ctx, argv...)
	cmd.Stdin = stdin
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s on %s: %w\n%s", strings.Join(argv, " "), h.Name, err, out)
	}
	return string(out), err
}

// write writes a file below Dir, and returns its path on the host.
func (h Host) write(t *testing.T, name string, content []byte) string {
	t.Helper()
	path := filepath.Join(h.Dir, name)
	must(t, os.MkdirAll(filepath.Dir(h.Path(path)), 0o700))
	must(t, os.WriteFile(h.Path(path), content, 0o600))
	return path
}

// scratch returns the beginning of the paths of an app's scratch directories.
func (h Host) scratch(app string) string { return filepath.Join(h.DataDir, scratch.DirName, app+".") }

// traces lists the scratch directories of an app, and the mount tables that name one.
func (h Host) traces(app string) (dirs, tables []string) {
	dirs, _ = filepath.Glob(h.Path(h.scratch(app)) + "*")
	all, _ := filepath.Glob(h.Path("/proc") + "/[0-9]*/mountinfo")
	for _, path := range all {
		table, _ := os.ReadFile(path) // the process may have ended
		if strings.Contains(string(table), h.scratch(app)) {
			tables = append(tables, path)
		}
	}
	return dirs, tables
}

// awaitNoCopies waits until the host's agent has no copy.
func (h Host) awaitNoCopies(t *testing.T) {
	t.Helper()
	waittest.Within(t, patience, "no copy is left", func() error {
		out, err := h.run(nil, "ganglion", "status", "--local")
		if err == nil && localApp.MatchString(out) {
			err = fmt.Errorf("%s has copies:\n%s", h.Name, out)
		}
		return err
	})
}

// localApp matches a row of status --local.
var localApp = regexp.MustCompile(`(?m)^\S+ +replicated `)

// awaitNoTrace waits until the host has no scratch directory and no mount of an app.
func (h Host) awaitNoTrace(t *testing.T, app string) {
	t.Helper()
	waittest.Within(t, patience, "no trace is left", func() error {
		if dirs, tables := h.traces(app); len(dirs)+len(tables) > 0 {
			return fmt.Errorf("%s left %v on %s, and mounts in %v", app, dirs, h.Name, tables)
		}
		return nil
	})
}

// awaitNoNamespace waits until the agent holds no mount namespace open. The mounts of a namespace
// without processes are in no mount table.
func (h Host) awaitNoNamespace(t *testing.T) {
	t.Helper()
	dir := h.Path(fmt.Sprintf("/proc/%d/fd", h.AgentPid()))
	waittest.Within(t, patience, "no namespace is left", func() error {
		files, err := os.ReadDir(dir)
		for _, f := range files {
			if target, _ := os.Readlink(filepath.Join(dir, f.Name())); strings.HasPrefix(target, "mnt:") {
				return fmt.Errorf("the agent of %s holds %s", h.Name, target)
			}
		}
		return err
	})
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// contains ends the test unless the text has all parts.
func contains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Fatalf("want %q in:\n%s", part, text)
		}
	}
}

// family lists a process and its descendants.
func (h Host) family(pid int) []string {
	all := []string{strconv.Itoa(pid)}
	for i := 0; i < len(all); i++ {
		lists, _ := filepath.Glob(h.Path("/proc/"+all[i]) + "/task/*/children")
		for _, list := range lists {
			children, _ := os.ReadFile(list) // the thread may have ended
			all = append(all, strings.Fields(string(children))...)
		}
	}
	return all
}

// Install replaces the file at path by a binary, as a package manager does. A random suffix makes
// it another binary each time, without the cost of another build.
func Install(t *testing.T, binary, path string) {
	t.Helper()
	// A child writes the file. A fork of this process could inherit the descriptor, and make the file busy.
	const script = `{ cat "$0"; echo "$2"; } >"$1.new"; chmod 755 "$1.new"; mv "$1.new" "$1"`
	if out, err := exec.Command("sh", "-ec", script, binary, path, rand.Text()).CombinedOutput(); err != nil {
		t.Fatalf("install %s: %v: %s", path, err, out)
	}
}
