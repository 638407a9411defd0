//go:build linux

package restic

import (
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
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

func TestBackupOfLiveDataSucceedsAndReportsAFileDeletedMeanwhile(t *testing.T) {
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

// A copy's first start after a restore gives its files to another user. A restore hands over only the files of the recorded owner.
func TestBackupBeginsAgainIfTheFilesGetAnotherOwner(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	r, b := quick(t), source(t, db)
	made, _ := backUpWhile(t, r, b, func() { must(t, exec.Command("chown", "-R", "4711:4712", b.Dir).Run()) })
	if list, err := r.Snapshots(t.Context()); len(list) != 1 || list[0].UID != 4711 || list[0].GID != 4712 || list[0].ID != made.ID {
		t.Errorf("the repository has %+v, %v", list, err)
	}
}

// No version of restic reports this: the directory is gone before restic reads its parent.
func TestBackupRestartsIfADirectoryMovesDuringTheScan(t *testing.T) {
	r, b := quick(t), source(t, db)
	must(t, os.MkdirAll(b.Dir+"/state/albums", 0o700))
	must(t, os.MkdirAll(b.Dir+"/state/incoming/today/photo", 0o700))
	r.AppendOnly = true // the first snapshot stays
	made, files := backUpWhile(t, r, b, func() { must(t, os.Rename(b.Dir+"/state/incoming/today", b.Dir+"/state/albums/new")) })
	if !strings.Contains(files, "/state/albums/new/photo") || made.Vanished != (VanishedFiles{}) {
		t.Errorf("the snapshot has %s; %q", files, made.Vanished)
	}
	if list, err := r.Snapshots(t.Context()); len(list) != 2 || list[1].ID != made.ID {
		t.Errorf("the repository has %+v, %v; want %s last", list, err, made.ID)
	}
}

func TestBackupDoesNotReportSpecialFilesOrOddNamesAsVanished(t *testing.T) {
	r, b := quick(t), source(t, db)
	for _, dir := range []string{"caf\xe8", "caf\xe9", "line\nbreak ", strings.Repeat(strings.Repeat("<", 250)+"/", 14)} {
		must(t, os.MkdirAll(b.Dir+"/state/"+dir+"/\xff", 0o700))
	}
	must(t, unix.Mknod(b.Dir+"/state/socket", unix.S_IFSOCK|0o600, 0))
	must(t, unix.Mkfifo(b.Dir+"/state/pipe", 0o600))
	must(t, os.Symlink("nowhere", b.Dir+"/state/link"))
	must(t, os.MkdirAll(b.Dir+"/volumes/data/empty", 0o700))
	must(t, os.WriteFile(b.Dir+"/volumes/record", nil, 0o600))
	b.InUse, b.Paths = true, []string{"state", "volumes/data", "volumes/record"}
	if made, err := r.Backup(t.Context(), b); err != nil || made.Vanished != (VanishedFiles{}) {
		t.Errorf("got %+v, %v", made.Vanished, err)
	}
}

func TestFilesThatVanishDuringABackupAreDetected(t *testing.T) {
	for script, want := range map[string]VanishedFiles{
		"rm album/photo":                   {Count: 1, Example: "state/album/photo"},
		"rm album/photo; : >album/photo":   {Count: 1, Example: "state/album/photo"},
		"mv album old":                     {Count: 1, Example: "state/album", Directory: true},
		"mv album old; mkdir album":        {Count: 1, Example: "state/album", Directory: true},
		"mv album elsewhere; mv el* album": {Count: 1, Example: "state/album", Directory: true},
	} {
		dir := source(t, db).Dir
		must(t, os.Mkdir(dir+"/state/album", 0o700))
		must(t, os.WriteFile(dir+"/state/album/photo", nil, 0o600))
		root, err := os.OpenRoot(dir)
		must(t, err)
		defer root.Close()
		l := listFiles(t.Context(), root, []string{"state"})
		waittest.Until(t, "the coarse clock of files to pass the listing", func() bool {
			var now unix.Timespec
			return unix.ClockGettime(unix.CLOCK_REALTIME_COARSE, &now) == nil && time.Unix(now.Unix()).After(l.began)
		})

		output(t, exec.Command("sh", "-ec", `cd "$0/state"; `+script, dir))
		for _, path := range []string{"state", "state/album", "state/file", "state/new"} {
			l.markSaved(path)
		}
		if got := l.missing(); got != want {
			t.Errorf("%s: got %#v, want %#v", script, got, want)
		}
	}
}

// Before each run, a script changes what the listing has just seen.
func TestBackupFailsIfEveryRunIsSpoiled(t *testing.T) {
	for cause, script := range map[string]string{
		"the directory state/album++++ was renamed": `mv state/album* "$(echo state/album*)+"`,
		"the files got another owner":               `chown $(($(stat -c %u .) + 1)) .`,
	} {
		t.Run(cause, func(t *testing.T) {
			if strings.HasPrefix(script, "chown") {
				tiertest.NeedRoot(t, "to change the owner of files")
			}
			r, b := Repository{Location: restictest.Quick(t), Password: restictest.Password}, source(t, db)
			must(t, os.Mkdir(b.Dir+"/state/album", 0o700))
			wrapRestic(t, `case $* in *backup*) `+script+` ;; esac`)
			b.InUse = true
			_, err := r.Backup(t.Context(), b)
			wantError(t, err, KindOther, cause, "back up a mirror")
			if left, _ := os.ReadDir(r.Location + "/snapshots"); len(left) != 0 {
				t.Errorf("the repository has %d snapshots", len(left))
			}
		})
	}
}

func TestResticSnapshotIsRemovedIfItsFileListCannotBeChecked(t *testing.T) {
	r, b := Repository{Location: restictest.Quick(t), Password: restictest.Password}, source(t, db)
	wrapRestic(t, `case $* in *" ls "*) echo Fatal: out of luck >&2; exit 1 ;; esac`)
	b.InUse = true
	_, err := r.Backup(t.Context(), b)
	wantError(t, err, KindOther, "out of luck")
	if left, _ := os.ReadDir(r.Location + "/snapshots"); len(left) != 0 {
		t.Errorf("the repository has %d snapshots", len(left))
	}
}

// A file that is there, and that restic cannot read, fails the backup.
func TestUnreadableFileFailsTheBackup(t *testing.T) {
	dir := source(t, db).Dir
	for item, want := range map[string]bool{"state/file": false, "/state/file": false, "state/gone": true, dir + "/state/file/below": true} {
		line := `{"message_type":"error","error":{},"during":"archival","item":"` + item + `"}`
		if got := isAboutVanishedEntry([]byte(line), dir, time.Now().Add(time.Second)); got != want {
			t.Errorf("%s has vanished: %t, want %t", item, got, want)
		}
	}
}

// The path stands for a directory that has become a link after restic has entered it.
func TestBackupOfLiveFilesFollowsNoSymlinks(t *testing.T) {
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
