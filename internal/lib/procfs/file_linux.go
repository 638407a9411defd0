package procfs

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"golang.org/x/sys/unix"
)

// maxFileSize is the size limit, in bytes, for a file that File reads.
const maxFileSize = 1 << 20

// File reads one kernel file repeatedly with one descriptor and one buffer. A read costs one system call, and no
// allocation once the buffer has grown. It is not safe for concurrent use.
//
// A File of a process or a cgroup stays bound to that process or cgroup. If another one takes over its PID or name,
// reads fail with ESRCH or ENODEV.
type File struct {
	path string
	fd   int
	buf  []byte
}

// Open opens a file of about size bytes. The kernel must return the whole file in one read, which it does for small
// files, but not for mountinfo and vmstat.
func Open(path string, size int) (*File, error) {
	fd, err := open(path)
	if err != nil {
		return nil, err
	}
	return &File{path: path, fd: fd, buf: make([]byte, max(size, 64))}, nil
}

func open(path string) (int, error) {
	for {
		fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return -1, &fs.PathError{Op: "open", Path: path, Err: err}
		}
		return fd, nil
	}
}

// Read returns the current content. The bytes are valid until the next Read.
func (f *File) Read() ([]byte, error) {
	for {
		n, err := unix.Pread(f.fd, f.buf, 0)
		switch {
		case errors.Is(err, unix.EINTR):
		case err != nil:
			return nil, &fs.PathError{Op: "read", Path: f.path, Err: err}
		case n < len(f.buf):
			return f.buf[:n], nil
		case len(f.buf) >= maxFileSize:
			return nil, fmt.Errorf("read %s: more than %d bytes", f.path, maxFileSize)
		default:
			f.buf = make([]byte, min(2*len(f.buf), maxFileSize))
		}
	}
}

// Inode returns the inode number, which distinguishes a recreated file from the old one.
func (f *File) Inode() (uint64, error) {
	var st unix.Stat_t
	if err := unix.Fstat(f.fd, &st); err != nil {
		return 0, &fs.PathError{Op: "stat", Path: f.path, Err: err}
	}
	return st.Ino, nil
}

// Path returns the path that was passed to Open.
func (f *File) Path() string { return f.path }

// Close closes the file. It may be called on nil.
func (f *File) Close() error {
	if f == nil {
		return nil
	}
	return unix.Close(f.fd)
}

// ReadFile reads a file of any length once. It needs half as many system calls as os.ReadFile, which tries to register
// each file with the Go runtime's poller.
func ReadFile(path string) ([]byte, error) {
	fd, err := open(path)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)
	for buf := []byte(nil); ; {
		buf = slices.Grow(buf, 512)
		n, err := unix.Read(fd, buf[len(buf):cap(buf)])
		switch {
		case errors.Is(err, unix.EINTR):
		case err != nil:
			return nil, &fs.PathError{Op: "read", Path: path, Err: err}
		case n == 0:
			return buf, nil
		default:
			buf = buf[:len(buf)+n]
		}
	}
}
