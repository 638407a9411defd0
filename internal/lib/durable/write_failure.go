package durable

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
)

// SpareDir is the name of a subdirectory of preallocated files, which reserve disk space. Files in the parent directory's
// tree can use that space when the disk is full; see ReserveDiskSpace.
const SpareDir = "spare"

// The reasons why a file system refuses writes.
const (
	Full      = "disk full"
	OverQuota = "disk quota exceeded"
	ReadOnly  = "file system read-only"
	Broken    = "I/O errors"
	NoInodes  = "disk out of inodes"
	Hangs     = "disk hangs" // no error reports this; only a caller with a timeout can detect it
)

// WriteFailureReason returns in a few words why a file system refused a write, or "" if err is of another kind. Such a refusal
// ends once space is freed or the disk is repaired, so it is no reason for a process to exit.
func WriteFailureReason(err error) string {
	switch {
	case errors.Is(err, syscall.ENOSPC):
		return Full
	case errors.Is(err, syscall.EDQUOT):
		return OverQuota
	case errors.Is(err, syscall.EROFS):
		return ReadOnly
	case errors.Is(err, syscall.EIO):
		return Broken
	}
	return ""
}

// LacksSpace reports whether a reason returned by WriteFailureReason can be fixed by removing files.
func LacksSpace(reason string) bool {
	return reason == Full || reason == OverQuota || reason == NoInodes
}

// isOutOfSpace reports whether a write failed only for lack of blocks or inodes.
func isOutOfSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// CheckWritable makes a test write in dir and returns its error. It blocks on a hung disk.
func CheckWritable(dir string) error {
	path := filepath.Join(dir, "try")
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(make([]byte, 4<<10))
	return errors.Join(err, f.Sync(), f.Close(), os.Remove(path))
}
