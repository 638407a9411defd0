package output

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// pipeFileName returns the file name of the named pipe for stdout or stderr. The leading dot keeps shell globs from matching it.
// Otherwise `cat *` in the log directory would hang on the pipe and consume the copy's output.
func pipeFileName(streamName string) string { return "." + streamName + ".pipe" }

// openPipe makes a named pipe in dir if it is missing, and opens it. Its mode lets a copy open
// /dev/stdout under any user, also after the copy has dropped privileges. Nobody else reaches it:
// the directory is the agent's.
func openPipe(dir *os.File, name string, flag int) (*os.File, error) {
	if err := unix.Mkfifoat(int(dir.Fd()), name, 0o600); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, &fs.PathError{Op: "mkfifo", Path: filepath.Join(dir.Name(), name), Err: err}
	}
	f, err := openExpectingType(dir, name, flag, fs.ModeNamedPipe)
	if err != nil {
		return nil, err
	}
	if err := f.Chmod(0o666); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// openReadEnd opens the pipe at a path below dir for non-blocking reads.
func openReadEnd(dir int, path string) (fd int, err error) {
	return unix.Openat(dir, path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
}

// withFD calls do with the descriptor of f, and reports whether f is still open.
func withFD(f *os.File, do func(fd int)) bool {
	raw, err := f.SyscallConn()
	return err == nil && raw.Control(func(fd uintptr) { do(int(fd)) }) == nil
}

// unreadBytes returns the number of bytes in a pipe.
func unreadBytes(fd int) int64 {
	n, _ := unix.IoctlGetUint32(fd, unix.TIOCINQ) // yields 0 if fd is not a pipe
	return int64(n)
}

// peekPipe returns the first bytes of a pipe, and leaves them in it.
func peekPipe(fd int) []byte {
	var scratch [2]int
	if unix.Pipe2(scratch[:], unix.O_CLOEXEC|unix.O_NONBLOCK) != nil {
		return nil
	}
	defer unix.Close(scratch[0])
	defer unix.Close(scratch[1])
	size, err := unix.Tee(fd, scratch[1], chunkBytes, unix.SPLICE_F_NONBLOCK)
	if err != nil {
		return nil
	}
	buf := make([]byte, size)
	n, _ := unix.Read(scratch[0], buf)
	return buf[:max(n, 0)]
}
