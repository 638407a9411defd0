package eventlog

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// preallocate allocates blocks for the first size bytes of f without changing its length. It fails on file systems without
// fallocate, so callers should ignore every error except "disk full".
func preallocate(f *os.File, size int64) error {
	return unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, 0, size)
}

// openNoAtime opens a file for reads that leave its access time alone. Otherwise each read
// after an append would cost a commit of the file system's journal.
func openNoAtime(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NOATIME, 0)
	if errors.Is(err, unix.EPERM) { // the file has another owner
		return os.Open(path)
	}
	return f, err
}
