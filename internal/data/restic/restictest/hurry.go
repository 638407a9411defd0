//go:build linux

package restictest

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// HurriedPath returns a PATH whose restic undoes the low priority that agents give it. Tests fill the
// machine, and virtual time stands still while restic runs.
func HurriedPath(t testing.TB) string {
	t.Helper()
	dir := t.TempDir()
	if path, err := exec.LookPath("restic"); err == nil && os.Getuid() == 0 {
		script := "#!/bin/sh\n" + leaveDumpAlone(path) + "exec setsid -w ionice -c 2 nice -n -19 " + path + " \"$@\"\n"
		if err := os.WriteFile(filepath.Join(dir, "restic"), []byte(script), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	return dir + ":" + os.Getenv("PATH")
}

// leaveDumpAlone returns a line of a script that runs the restic of a dump at once. That restic has normal priority already,
// and must stay the agent's child, so that the agent can interrupt it.
func leaveDumpAlone(path string) string {
	return `case $* in *--stdin*) exec ` + path + ` "$@" ;; esac` + "\n"
}

// Prompt returns a script that runs the restic at path in a new session, at normal priority.
func Prompt(path string) string {
	return "#!/bin/sh\n" + leaveDumpAlone(path) +
		`exec setsid --wait sh -c '{ renice 0 -p $$; ionice -c 0 -p $$; } >/dev/null 2>&1; exec "$0" "$@"' ` + path + ` "$@"
`
}
