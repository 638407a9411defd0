package durable

import (
	"os"

	"golang.org/x/sys/unix"
)

const zfsMagic = 0x2fc12fc1

// OnNativeFileSystem reports whether f is on one of the usual file systems of this kernel. Those record each change of a
// file in its ctime, by this machine's clock, and can be flushed as a whole. NFS, FUSE and FAT promise less.
func OnNativeFileSystem(f *os.File) bool {
	var st unix.Statfs_t
	if unix.Fstatfs(int(f.Fd()), &st) != nil {
		return false
	}
	switch uint32(st.Type) {
	case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, unix.F2FS_SUPER_MAGIC, zfsMagic, unix.TMPFS_MAGIC, unix.OVERLAYFS_SUPER_MAGIC:
		return true
	}
	return false
}

// SyncFileSystem flushes the file system that f is on, including the writes of all other programs. It reports the write
// errors since f was opened.
func SyncFileSystem(f *os.File) error { return os.NewSyscallError("syncfs", unix.Syncfs(int(f.Fd()))) }
