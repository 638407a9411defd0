//go:build linux

package restictest

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// Hurry puts a restic into PATH that undoes the low priority that agents give it. Tests in virtual time
// need that: their time stands still while restic runs, and other tests fill the machine.
func Hurry(t *testing.T) {
	t.Helper()
	path, err := exec.LookPath("restic")
	if err != nil || os.Getuid() != 0 {
		return
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "restic"), []byte("#!/bin/sh\nexec setsid -w ionice -c 2 nice -n -19 "+path+" \"$@\"\n"), 0o755); err != nil { //nolint:gosec // a program
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
}
