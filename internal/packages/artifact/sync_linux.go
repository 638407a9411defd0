package artifact

import (
	"os"

	"golang.org/x/sys/unix"
)

// freeSpace is how many bytes may still be written below dir.
func freeSpace(dir string) (int64, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return 0, err
	}
	return int64(st.Bavail) * st.Bsize, nil
}

// startWriteback asks the kernel to begin writing a range of f to the disk. It ignores errors, because a later flush
// reports them.
func startWriteback(f *os.File, off, n int64) {
	_ = unix.SyncFileRange(int(f.Fd()), off, n, unix.SYNC_FILE_RANGE_WRITE)
}
