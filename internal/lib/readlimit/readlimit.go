// Package readlimit reads input that a user has named, and refuses it above a limit. So a wrong path, such as that of a
// disk image or of /dev/zero, cannot exhaust the memory.
package readlimit

import (
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
)

// Credentials is the limit for a file with a token, a password, a key or certificates.
const Credentials = 4 << 20

// File is like os.ReadFile. It refuses a larger regular file unread, and a pipe or a device once it has passed the limit.
func File(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if info, err := f.Stat(); err == nil && info.Mode().IsRegular() && info.Size() > limit {
		return nil, tooLarge(path, limit)
	}
	return All(f, path, limit)
}

// All is like io.ReadAll, and fails once r has passed the limit. name stands for r in that error.
func All(r io.Reader, name string, limit int64) ([]byte, error) {
	b, err := io.ReadAll(io.LimitReader(r, limit+1))
	if int64(len(b)) > limit {
		return nil, tooLarge(name, limit)
	}
	return b, err
}

func tooLarge(name string, limit int64) error {
	return &fs.PathError{Op: "read", Path: name, Err: fmt.Errorf("it has more than %s; check that it is the right file", bytesize.Binary(limit))}
}
