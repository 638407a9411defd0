//go:build linux

package restic

import (
	"encoding/json"
	"errors"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// vanished reports whether a line of restic's standard error is about a file that was removed after
// began. restic 0.14 names no cause, so the file decides: it is gone, or it is a new one.
func vanished(line []byte, dir string, began time.Time) bool {
	var m message
	if json.Unmarshal(line, &m) != nil || m.Type != "error" || m.During != "archival" || m.Item == "" {
		return false
	}
	if !filepath.IsAbs(m.Item) {
		m.Item = filepath.Join(dir, m.Item)
	}
	var st unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, m.Item, unix.AT_SYMLINK_NOFOLLOW, unix.STATX_BTIME, &st); err != nil {
		return errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR)
	}
	return st.Mask&unix.STATX_BTIME != 0 && time.Unix(st.Btime.Sec, int64(st.Btime.Nsec)).After(began)
}

// followNoLinks gives this thread a view of dir in which no symbolic link can be followed. A program
// could otherwise replace a directory by a link while restic is in it, and get files of the host into
// its backup. It needs root and Linux 5.14, and else does nothing.
func followNoLinks(dir string) {
	if unix.Unshare(unix.CLONE_NEWNS) == nil && unix.Mount("", "/", "", unix.MS_REC|unix.MS_SLAVE, "") == nil &&
		unix.Mount(dir, dir, "", unix.MS_BIND|unix.MS_REC, "") == nil {
		_ = unix.MountSetattr(unix.AT_FDCWD, dir, unix.AT_RECURSIVE, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_NOSYMFOLLOW})
	}
}
