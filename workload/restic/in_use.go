//go:build linux

package restic

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/maphash"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// maxRuns limits the attempts of a backup of files in use. Such a backup starts again whenever a directory vanishes during
// it.
const maxRuns = 5

// VanishedFiles describes the entries that were removed or renamed during a backup, and so are not in it.
type VanishedFiles struct {
	Count     int
	Example   string // path of one vanished entry, relative to Backup.Dir
	Directory bool   // whether Example names a directory; true only after all retries were used up
}

// String describes what the backup lacks. It returns "" if nothing has vanished.
func (v VanishedFiles) String() string {
	switch {
	case v.Count == 0:
		return ""
	case v.Directory:
		return fmt.Sprintf("it lacks the directory %s: one was renamed or removed in each of %d runs; back up a mirror instead", v.Example, maxRuns)
	case v.Count == 1:
		return "it lacks " + v.Example + ", which was removed meanwhile"
	}
	return fmt.Sprintf("it lacks %d files that were removed meanwhile, such as %s", v.Count, v.Example)
}

// vanishedFileTracker tracks the files and directories that a running app deletes or renames while restic is backing them
// up.
type vanishedFileTracker struct {
	dir       string
	mayRepeat bool
	vanished  VanishedFiles

	// Hash seed for the set of directories below. The set shows whether a vanished path was a directory, which restic does
	// not report.
	seed        maphash.Seed
	directories map[uint64]bool // directories that existed before the run, by the hash of their path
}

func newVanishedFileTracker(ctx context.Context, dir string, paths []string, mayRepeat bool) *vanishedFileTracker {
	t := &vanishedFileTracker{dir: dir, mayRepeat: mayRepeat, seed: maphash.MakeSeed(), directories: map[uint64]bool{}}
	for _, top := range paths {
		_ = filepath.WalkDir(filepath.Join(dir, top), func(path string, e fs.DirEntry, err error) error { // ignore errors: restic will hit the same ones and report them
			if err == nil && e.IsDir() {
				t.directories[maphash.String(t.seed, path)] = true
			}
			return ctx.Err()
		})
	}
	return t
}

// recordVanished records an entry that has vanished during the run of restic that started at the given time. It returns an
// error if the backup has to begin again.
func (t *vanishedFileTracker) recordVanished(path string, backupStart time.Time) *Error {
	t.vanished.Count++
	if t.vanished.Directory {
		return nil
	}

	directory, found := t.vanishedDirectory(path, backupStart)
	if found && t.mayRepeat {
		return &Error{Cause: "a directory has vanished", incomplete: true, repeat: true}
	}
	if found {
		path = directory
	}
	if found || t.vanished.Example == "" {
		t.vanished.Example, _ = filepath.Rel(t.dir, path)
		t.vanished.Directory = found
	}
	return nil
}

// vanishedDirectory reports whether a path vanished because a whole directory was removed or renamed. It returns that
// directory, which is either the path itself or its parent.
func (t *vanishedFileTracker) vanishedDirectory(path string, backupStart time.Time) (directory string, found bool) {
	parent := filepath.Dir(path)
	if _, err := os.Lstat(parent); err != nil {
		return parent, true
	}
	return path, t.directories[maphash.String(t.seed, path)] || hasRenamedDirectory(parent, backupStart)
}

// hasRenamedDirectory reports whether a subdirectory of dir has been renamed since the given time. It checks the ctime,
// because a rename does not change the mtime.
func hasRenamedDirectory(dir string, since time.Time) bool {
	const mostEntries = 4096 // a spool directory may have millions of entries, and many of them vanish
	f, err := os.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return false
	}
	defer f.Close()
	entries, _ := f.ReadDir(mostEntries) // the error is ignored: an empty directory returns io.EOF
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		var st unix.Stat_t
		return e.IsDir() && (unix.Lstat(filepath.Join(dir, e.Name()), &st) != nil || st.Ctim != st.Mtim && time.Unix(st.Ctim.Unix()).After(since))
	})
}

// vanishedPath returns the path that an error line of restic names, and reports whether that entry was removed after the
// given start time. restic 0.14 names no cause, so the file system is checked: the entry must be missing or newly created.
func vanishedPath(line []byte, dir string, backupStart time.Time) (path string, gone bool) {
	var m jsonMessage
	if json.Unmarshal(line, &m) != nil || m.Type != "error" || m.During != "archival" || m.Item == "" {
		return "", false
	}
	if path = m.Item; !filepath.IsAbs(path) {
		path = filepath.Join(dir, path)
	}
	var st unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, path, unix.AT_SYMLINK_NOFOLLOW, unix.STATX_BTIME, &st); err != nil {
		return path, errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR)
	}
	return path, st.Mask&unix.STATX_BTIME != 0 && time.Unix(st.Btime.Sec, int64(st.Btime.Nsec)).After(backupStart)
}

// remountNoSymlinkFollow gives this thread a mount of dir in which no symbolic link can be followed. A program could otherwise
// replace a directory by a link while restic is in it, and get files of the host into its backup. It needs root and Linux
// 5.14, and otherwise does nothing.
func remountNoSymlinkFollow(dir string) {
	if unix.Unshare(unix.CLONE_NEWNS) == nil && unix.Mount("", "/", "", unix.MS_REC|unix.MS_SLAVE, "") == nil &&
		unix.Mount(dir, dir, "", unix.MS_BIND|unix.MS_REC, "") == nil {
		_ = unix.MountSetattr(unix.AT_FDCWD, dir, unix.AT_RECURSIVE, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_NOSYMFOLLOW})
	}
}
