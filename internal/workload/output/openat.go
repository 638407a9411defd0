package output

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// openat opens name in dir and never follows a symlink. (os.Root would follow one that stays inside the root.)
func openat(dir *os.File, name string, flag int, perm uint32) (*os.File, error) {
	path := filepath.Join(dir.Name(), name)
	fd, err := unix.Openat(int(dir.Fd()), name, flag|unix.O_NOFOLLOW|unix.O_CLOEXEC|unix.O_NONBLOCK, perm)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	// O_NONBLOCK keeps a planted FIFO from hanging the open. Clear it again, because a copy expects a blocking descriptor.
	if err := unix.SetNonblock(fd, false); err != nil {
		unix.Close(fd)
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}

// openDir opens a directory below root. O_NONBLOCK saves system calls: without it, package os sets that flag, finds that a
// directory cannot be polled, and clears the flag again.
func openDir(root *os.Root, name string) (*os.File, error) {
	return root.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NONBLOCK, 0)
}

// openExpectingType opens name in dir as openat does, and fails unless the file has the given type: regular (0) or named pipe.
func openExpectingType(dir *os.File, name string, flag int, kind fs.FileMode) (*os.File, error) {
	f, err := openat(dir, name, flag, 0o600)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err == nil && info.Mode().Type() != kind {
		err = &fs.PathError{Op: "open", Path: f.Name(), Err: errors.New("another kind of file has this name; remove it")}
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}
