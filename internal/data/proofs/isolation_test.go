//go:build linux

package proofs

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestPlainFilesCheckRejectsAMountWithANamedPipe(t *testing.T) {
	mount := t.TempDir()
	if err := os.Mkdir(filepath.Join(mount, "spool"), 0o700); err != nil || !hasOnlyPlainFiles(mount) {
		t.Fatalf("a mount with a directory is not plain: %v", err)
	}
	if err := syscall.Mkfifo(filepath.Join(mount, "spool", "pipe"), 0o600); err != nil || hasOnlyPlainFiles(mount) {
		t.Errorf("a mount with a pipe is plain: %v", err)
	}
}
