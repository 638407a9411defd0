package durable

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestReplaceWritesTheNewFileContent(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	for _, content := range []string{"one", strings.Repeat("two", 10_000), ""} {
		if err := Replace(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if b, err := os.ReadFile(path); err != nil || string(b) != content {
			t.Errorf("%q, %v, want %q", b, err, content)
		}
	}
	if info, err := os.Stat(path); err != nil || info.Mode() != 0o600 {
		t.Errorf("%v, %v", info.Mode(), err)
	}
	only(t, filepath.Dir(path), "file")
}

// A failed Replace keeps the target and leaves no temporary file.
func TestFailedReplaceKeepsTheTargetAndLeavesNoTempFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "taken")
	if err := os.MkdirAll(filepath.Join(path, "by a directory"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := Replace(path, []byte("x"), 0o600); err == nil {
		t.Error("a directory was replaced")
	}
	only(t, dir, "taken")
	if err := Replace(filepath.Join(dir, "none", "file"), nil, 0o600); err == nil {
		t.Error("written to no directory")
	}
}

// Where the disk is full, the old content stays.
func TestReplaceOnAFullDisk(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "file")
	if err := Replace(path, []byte("old"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("/dev/full", path+".new"); err != nil { // each write fails with ENOSPC
		t.Fatal(err)
	}
	if err := Replace(path, []byte("new"), 0o600); err == nil || !strings.Contains(err.Error(), "no space") {
		t.Errorf("error %v", err)
	}
	if b, _ := os.ReadFile(path); string(b) != "old" {
		t.Errorf("%q is left", b)
	}
	only(t, dir, "file")
}

func only(t *testing.T, dir, name string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil || len(entries) != 1 || entries[0].Name() != name {
		t.Errorf("%v, %v: want %s alone", entries, err, name)
	}
}

func TestReplaceNoSyncReplacesTheWholeFileContent(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	for _, content := range []string{strings.Repeat("one", 10_000), "two", ""} {
		if err := ReplaceNoSync(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if b, err := os.ReadFile(path); err != nil || string(b) != content {
			t.Errorf("%q, %v, want %q", b, err, content)
		}
	}
	if err := ReplaceNoSync(filepath.Join(path, "below"), nil, 0o600); err == nil {
		t.Error("below a file")
	}
}
