//go:build linux

package restic

import (
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/lib/waittest"
)

// backUpWhile makes a backup of files in use. A lease holds restic at state/file while change runs.
func backUpWhile(t *testing.T, r Repository, b Backup, change func()) (made Snapshot, files string) {
	b.InUse = true
	first, err := os.Open(b.Dir + "/state/file")
	must(t, err)
	defer first.Close()
	waittest.For(t, "a lease", func() error { // a child of another test may still have the file open
		_, err := unix.FcntlInt(first.Fd(), unix.F_SETLEASE, unix.F_WRLCK)
		return err
	})
	var running sync.WaitGroup
	running.Go(func() { made, err = r.Backup(t.Context(), b) })
	waittest.Until(t, "restic to open the first file", func() bool {
		lease, _ := unix.FcntlInt(first.Fd(), unix.F_GETLEASE, 0)
		return lease != unix.F_WRLCK
	})
	change()
	_, _ = unix.FcntlInt(first.Fd(), unix.F_SETLEASE, unix.F_UNLCK)
	running.Wait()
	must(t, err)
	return made, output(t, byHand(r, "ls", made.ID))
}

func TestFileInUseMayVanish(t *testing.T) {
	r, b := quick(t), source(t, db)
	must(t, os.WriteFile(b.Dir+"/state/later", nil, 0o600))
	made, files := backUpWhile(t, r, b, func() { must(t, os.Remove(b.Dir+"/state/later")) })
	if !strings.Contains(files, "/state/file") || made.Vanished != (VanishedFiles{Count: 1, Example: "state/later"}) {
		t.Errorf("the snapshot has %s; %q", files, made.Vanished)
	}
}

func TestBackupBeginsAgainIfADirectoryIsRenamed(t *testing.T) {
	r, b := quick(t), source(t, db)
	must(t, os.MkdirAll(b.Dir+"/state/albums", 0o700))
	must(t, os.MkdirAll(b.Dir+"/state/incoming/photo", 0o700))
	made, files := backUpWhile(t, r, b, func() { must(t, os.Rename(b.Dir+"/state/incoming", b.Dir+"/state/albums/new")) })
	if !strings.Contains(files, "/state/albums/new/photo") || made.Vanished != (VanishedFiles{}) {
		t.Errorf("the snapshot has %s; %q", files, made.Vanished)
	}
	if list, err := r.Snapshots(t.Context()); len(list) != 1 {
		t.Errorf("the repository has %+v, %v", list, err)
	}
}

func TestLastRunNamesTheDirectoryThatItLacks(t *testing.T) {
	dir, began := t.TempDir(), time.Now().Add(-time.Second)
	tree := newVanishedFileTracker(t.Context(), dir, []string{"."}, false)
	for _, path := range []string{"file", "album/photo", "other"} {
		if err := tree.recordVanished(dir+"/"+path, began); err != nil {
			t.Fatal(err)
		}
	}
	if want := (VanishedFiles{Count: 3, Example: "album", Directory: true}); tree.vanished != want {
		t.Errorf("%+v, want %+v", tree.vanished, want)
	}
}

// A file that is there, and that restic cannot read, fails the backup.
func TestOnlyARemovedFileHasVanished(t *testing.T) {
	dir := source(t, db).Dir
	for item, want := range map[string]bool{"state/file": false, "state/gone": true, dir + "/state/file/below": true} {
		line := `{"message_type":"error","error":{},"during":"archival","item":"` + item + `"}`
		if _, got := vanishedPath([]byte(line), dir, time.Now().Add(time.Second)); got != want {
			t.Errorf("%s has vanished: %t, want %t", item, got, want)
		}
	}
}

// The path stands for a directory that has become a link after restic has entered it.
func TestNoLinkIsFollowedInFilesInUse(t *testing.T) {
	tiertest.NeedRoot(t, "to read the files of other users")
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
