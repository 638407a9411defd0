//go:build linux

package restic

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// maxRuns limits the attempts of a backup of files in use. If each of them is spoiled, the backup fails.
const maxRuns = 5

// VanishedFiles describes the entries that were removed or renamed during a backup, and so are not in it.
type VanishedFiles struct {
	Count     int
	Example   string // path of one vanished entry, relative to Backup.Dir
	Directory bool   // whether Example names a directory; a backup that lacks one fails
}

// String describes what the backup lacks. It returns "" if nothing has vanished.
func (v VanishedFiles) String() string {
	switch v.Count {
	case 0:
		return ""
	case 1:
		return "it lacks " + v.Example + ", which was removed meanwhile"
	}
	return fmt.Sprintf("it lacks %d files that were removed meanwhile, such as %s", v.Count, v.Example)
}

// backUpFilesInUse makes a snapshot of files that a program writes to, and compares it with a listing from before. If the
// snapshot lacks a directory, it is forgotten and the backup begins again, because the directory may have been renamed. It
// also begins again if the files have got another owner, because a restore hands over only the files of the recorded one.
func (r Repository) backUpFilesInUse(ctx context.Context, b Backup) (Snapshot, *Error) {
	root, openErr := os.OpenRoot(b.Dir)
	if openErr != nil {
		return Snapshot{}, &Error{Cause: openErr.Error(), Remedy: remedySource}
	}
	defer root.Close()

	var incomplete []Snapshot // the snapshots of this call that are still to be forgotten
	for run := 1; ; run++ {
		expected := listFiles(ctx, root, b.Paths)
		b.UID, b.GID = ownerOf(root)
		s, err := r.backupOnce(ctx, b)
		if err == nil {
			err = r.listEntries(ctx, s.ID, "", true, false, func(f File) { expected.markSaved(f.Path) })
		}
		if err == nil {
			s.Vanished = expected.missing()
		}

		uid, _ := ownerOf(root)
		accepted := err == nil && !s.Vanished.Directory && uid == b.UID
		if err == nil && !accepted && run == maxRuns {
			err = spoiledRunsError(s.Vanished)
		}
		if !accepted && s.ID != "" {
			incomplete = append(incomplete, s)
		}
		forgetErr := r.forgetIncomplete(ctx, incomplete)
		if forgetErr == nil {
			incomplete = nil
		}

		switch {
		case accepted: // an incomplete snapshot that remains needs no warning, because this one is later
			return s, nil
		case err != nil:
			if forgetErr != nil {
				r.warnOfIncompleteSnapshot(err, incomplete[len(incomplete)-1], forgetErr)
			}
			return Snapshot{}, err
		}
	}
}

// spoiledRunsError is the error of a backup whose runs were all spoiled, given what the last one lacks.
func spoiledRunsError(last VanishedFiles) *Error {
	cause := "the files got another owner"
	if last.Directory {
		cause = "the directory " + last.Example + " was renamed or removed"
	}
	return &Error{
		Cause:  fmt.Sprintf("the files changed too much in each of %d runs: in the last, %s", maxRuns, cause),
		Remedy: "remove backup.files to back up a mirror instead",
	}
}

// ownerOf returns the owner of an open directory.
func ownerOf(root *os.Root) (uid, gid int) {
	info, err := root.Stat(".")
	if err != nil { // the directory is gone, which fails the backup
		return 0, 0
	}
	owner := info.Sys().(*syscall.Stat_t)
	return int(owner.Uid), int(owner.Gid)
}

// isAboutVanishedEntry reports whether a line is restic's error about an entry that was removed after the given start time.
// restic 0.14 names no cause, so the file system is checked.
func isAboutVanishedEntry(line []byte, dir string, backupStart time.Time) bool {
	var m jsonMessage
	if json.Unmarshal(line, &m) != nil || m.Type != "error" || m.During != "archival" || m.Item == "" {
		return false
	}
	// The item is a path of this host, a path relative to dir, or a path in the snapshot, which also begins with a slash.
	return isGone(filepath.Join(dir, m.Item), backupStart) && (!filepath.IsAbs(m.Item) || isGone(m.Item, backupStart))
}

// isGone reports whether a path is missing, or was created after the given time.
func isGone(path string, since time.Time) bool {
	var st unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, path, unix.AT_SYMLINK_NOFOLLOW, unix.STATX_BTIME, &st); err != nil {
		return errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR)
	}
	return st.Mask&unix.STATX_BTIME != 0 && time.Unix(st.Btime.Sec, int64(st.Btime.Nsec)).After(since)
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
