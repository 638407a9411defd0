package reflexer

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// TestActionIsRecordedOnAFullDisk: otherwise no rule could free the disk.
func TestActionIsRecordedOnAFullDisk(t *testing.T) {
	tiertest.NeedRoot(t, "to mount a small tmpfs")
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=1m"); err != nil {
		t.Skipf("mount tmpfs: %v", err)
	}
	defer unix.Unmount(dir, unix.MNT_DETACH) //nolint:errcheck // the test is over
	j, err := openActionJournal(filepath.Join(dir, "reflexes"), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	j.precreate()
	if err := os.WriteFile(filepath.Join(dir, "rubbish"), make([]byte, 2<<20), 0o600); err == nil {
		t.Fatal("the disk is not full")
	}
	for act := range 100 {
		file, err := j.append([]reflexes.JournalRecord{{Kind: reflexes.RecordIntent, Act: reflexes.ActionID(act)}})
		if err == nil {
			err = j.sync(file)
		}
		if err != nil {
			t.Fatalf("act %d: %v", act, err)
		}
	}
	if err := j.close(); err != nil {
		t.Error(err)
	}
}
