package durable

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
)

// SpareDir is the directory of spare files, in a directory above the files that they
// stand in for: see Provide.
const SpareDir = "spare"

// The reasons why a file system refuses writes.
const (
	Full      = "disk full"
	OverQuota = "disk quota exceeded"
	ReadOnly  = "file system read-only"
	Broken    = "I/O errors"
	NoInodes  = "disk out of inodes"
	Hangs     = "disk hangs" // no error says so: only a caller that waits can know
)

// Refusal returns in a few words why a file system refused a write, empty if err is of
// another kind. Such a refusal ends by itself once there is room or the disk is
// repaired: it is no reason for a process to end.
func Refusal(err error) string {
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

// LacksSpace reports whether a reason of Refusal ends once files are removed.
func LacksSpace(why string) bool { return why == Full || why == OverQuota || why == NoInodes }

// noRoom reports whether a write failed only for want of blocks or inodes.
func noRoom(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// Try makes a test write in dir and returns its error. It blocks on a hung disk.
func Try(dir string) error {
	path := filepath.Join(dir, "try")
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(make([]byte, 4<<10))
	return errors.Join(err, f.Sync(), f.Close(), os.Remove(path))
}
