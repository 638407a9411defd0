//go:build linux

package restic

import (
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/waittest"
)

// A lease holds restic at the first file of a directory, while a later one is removed.
func TestFileInUseMayVanish(t *testing.T) {
	r, b := quick(t), source(t, db)
	b.InUse = true
	must(t, os.WriteFile(b.Dir+"/state/later", nil, 0o600))
	first, err := os.Open(b.Dir + "/state/file")
	must(t, err)
	defer first.Close()
	waittest.For(t, "a lease", func() error { // a child of another test may still have the file open
		_, err := unix.FcntlInt(first.Fd(), unix.F_SETLEASE, unix.F_WRLCK)
		return err
	})
	var made Snapshot
	var running sync.WaitGroup
	running.Go(func() { made, err = r.Backup(t.Context(), b) })
	waittest.Until(t, "restic to open the first file", func() bool {
		lease, _ := unix.FcntlInt(first.Fd(), unix.F_GETLEASE, 0)
		return lease != unix.F_WRLCK
	})
	must(t, os.Remove(b.Dir+"/state/later"))
	_, _ = unix.FcntlInt(first.Fd(), unix.F_SETLEASE, unix.F_UNLCK)
	running.Wait()
	must(t, err)
	if files := output(t, byHand(r, "ls", made.ID)); !strings.Contains(files, "/state/file") {
		t.Errorf("the snapshot has %s", files)
	}
}

// A file that is there, and that restic cannot read, fails the backup.
func TestOnlyARemovedFileHasVanished(t *testing.T) {
	dir := source(t, db).Dir
	for item, want := range map[string]bool{"state/file": false, "state/gone": true, dir + "/state/file/below": true} {
		line := `{"message_type":"error","error":{},"during":"archival","item":"` + item + `"}`
		if got := vanished([]byte(line), dir, time.Now().Add(time.Second)); got != want {
			t.Errorf("%s has vanished: %t, want %t", item, got, want)
		}
	}
}

// The path stands for a directory that has become a link after restic has entered it.
func TestNoLinkIsFollowedInFilesInUse(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	r, b, other := quick(t), source(t, db), source(t, db)
	must(t, os.Symlink(other.Dir+"/state", b.Dir+"/state/link"))
	b.InUse = true
	made, err := r.Backup(t.Context(), b)
	must(t, err)
	restored := t.TempDir()
	must(t, r.Restore(t.Context(), made.ID, restored, nil))
	if to, err := os.Readlink(restored + "/state/link"); to != other.Dir+"/state" {
		t.Errorf("the link leads to %q, %v", to, err)
	}
	b.Paths = []string{"state/link/file"}
	if _, err := r.Backup(t.Context(), b); err == nil {
		t.Error("restic has followed the link")
	}
}
