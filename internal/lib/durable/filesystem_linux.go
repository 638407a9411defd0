package durable

import (
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

const zfsMagic = 0x2fc12fc1

// OnNativeFileSystem reports whether f is on one of the usual file systems of this kernel. Those record each change of a
// file in its ctime, by this machine's clock, and can be flushed as a whole. NFS, FUSE, FAT and tmpfs promise less.
func OnNativeFileSystem(f *os.File) bool {
	var st unix.Statfs_t
	if unix.Fstatfs(int(f.Fd()), &st) != nil {
		return false
	}
	switch uint32(st.Type) {
	case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, unix.F2FS_SUPER_MAGIC, zfsMagic, unix.OVERLAYFS_SUPER_MAGIC:
		return true
	}
	return false
}

// CanSyncFileSystem reports whether SyncFileSystem is as safe as a flush of each file. Before Linux 5.8 it reports no errors.
func CanSyncFileSystem(f *os.File) bool { return OnNativeFileSystem(f) && IsLinuxAtLeast(5, 8) }

// IsLinuxAtLeast reports whether the running kernel has the given version or a later one.
func IsLinuxAtLeast(major, minor int) bool {
	var name unix.Utsname
	var have [2]int
	_ = unix.Uname(&name) // an empty release counts as old
	_, _ = fmt.Sscanf(unix.ByteSliceToString(name.Release[:]), "%d.%d", &have[0], &have[1])
	return slices.Compare(have[:], []int{major, minor}) >= 0
}

// SyncFileSystem flushes the file system that f is on, including the writes of all other programs. It reports the write
// errors since f was opened.
func SyncFileSystem(f *os.File) error { return os.NewSyscallError("syncfs", unix.Syncfs(int(f.Fd()))) }
