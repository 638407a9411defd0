package durable

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// OnNativeFileSystem reports whether f is on APFS, which records each change of a file in its ctime.
func OnNativeFileSystem(f *os.File) bool {
	var st unix.Statfs_t
	return unix.Fstatfs(int(f.Fd()), &st) == nil && unix.ByteSliceToString(st.Fstypename[:]) == "apfs"
}

// CanSyncFileSystem reports false; see SyncFileSystem.
func CanSyncFileSystem(*os.File) bool { return false }

// SyncFileSystem fails: only Linux can flush a file system as a whole.
func SyncFileSystem(*os.File) error { return errors.ErrUnsupported }
