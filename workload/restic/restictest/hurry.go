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
		if err := os.WriteFile(filepath.Join(dir, "restic"), []byte("#!/bin/sh\nexec setsid -w ionice -c 2 nice -n -19 "+path+" \"$@\"\n"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	return dir + ":" + os.Getenv("PATH")
}
