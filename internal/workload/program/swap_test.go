//go:build linux

package program

import (
	"os"
	"path/filepath"
	"testing"
)

// group makes a directory that stands for a control group with these files.
func group(t *testing.T, files ...string) string {
	t.Helper()
	dir := t.TempDir()
	for _, f := range files {
		if err := os.WriteFile(filepath.Join(dir, f), []byte("max"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func holds(t *testing.T, dir, file, want string) {
	t.Helper()
	if b, err := os.ReadFile(filepath.Join(dir, file)); err != nil || string(b) != want {
		t.Errorf("%s is %q, %v; want %q", file, b, err, want)
	}
}

// TestSwapIsLimited: a memory limit holds for swap too, whatever version of control
// groups the host has and whether or not its kernel accounts swap.
func TestSwapIsLimited(t *testing.T) {
	v1 := group(t, "memory.limit_in_bytes", "memory.memsw.limit_in_bytes", "memory.swappiness")
	if err := LimitMemoryV1(v1, 4096); err != nil {
		t.Error(err)
	}
	holds(t, v1, "memory.limit_in_bytes", "4096")
	holds(t, v1, "memory.memsw.limit_in_bytes", "4096")
	holds(t, v1, "memory.swappiness", "max")

	unaccounted := group(t, "memory.limit_in_bytes", "memory.swappiness")
	if err := LimitMemoryV1(unaccounted, 4096); err != nil {
		t.Error(err)
	}
	holds(t, unaccounted, "memory.limit_in_bytes", "4096")
	holds(t, unaccounted, "memory.swappiness", "0")

	v2 := group(t, "memory.swap.max")
	if err := DenySwap(v2); err != nil {
		t.Error(err)
	}
	holds(t, v2, "memory.swap.max", "0")
	if err := DenySwap(group(t)); err != nil {
		t.Errorf("a kernel without swap: %v", err)
	}
}
