//go:build linux

package restic

import (
	"os"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/waittest"
)

// A lease holds restic at the first file of a directory, while a later one is removed.
func TestFileMayVanishOnlyWhileInUse(t *testing.T) {
	r := quick(t)
	for _, inUse := range []bool{false, true} {
		b := source(t, db)
		b.InUse = inUse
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
		if running.Wait(); !inUse {
			wantError(t, err, KindOther, "later")
			continue
		}
		must(t, err)
		if files := output(t, byHand(r, "ls", made.ID)); !strings.HasSuffix(files, "/state/file") {
			t.Errorf("the snapshot has %s", files)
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
