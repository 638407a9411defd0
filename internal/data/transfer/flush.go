//go:build linux

package transfer

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// flushDirtyPages writes a file's dirty pages to disk, and reports whether that worked. It waits for no journal, except on
// overlayfs, where sync_file_range succeeds without reaching the pages.
func flushDirtyPages(fd int) bool {
	var vol unix.Statfs_t
	if unix.Fstatfs(fd, &vol) != nil || vol.Type == unix.OVERLAYFS_SUPER_MAGIC {
		return unix.Fdatasync(fd) == nil
	}

	// sync_file_range marks a write error as seen, so an app that opens the file later would not get it from fsync. The flush
	// before a request for extents leaves the error alone.
	req := fiemapHeader{length: 1, flags: fiemapSync}
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), ioctlFiemap, uintptr(unsafe.Pointer(&req))); errno != unix.EOPNOTSUPP {
		return errno == 0
	}
	return unix.SyncFileRange(fd, 0, 0, unix.SYNC_FILE_RANGE_WAIT_BEFORE|unix.SYNC_FILE_RANGE_WRITE|unix.SYNC_FILE_RANGE_WAIT_AFTER) == nil
}
