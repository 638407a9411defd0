//go:build linux

package restic

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// DumpName is the name of the only file in the snapshot of a dump.
const DumpName = "dump"

const dumpTag = "dump"

// feedStdin runs writeInput in a goroutine, to produce the standard input of cmd. Call it before starting cmd. If producing
// the input fails, the error is passed to abortRestic. The caller must call the returned function after cmd has exited.
//
// restic saves a snapshot as soon as it reads EOF. A pipe would give EOF if this process died, and restic would save a
// truncated dump. So the input is a socket pair, and restic inherits the writing end too. That keeps the socket open, so
// only an explicit shutdown(2) causes EOF.
func feedStdin(ctx context.Context, cmd *exec.Cmd, writeInput func(context.Context, io.Writer) error, abortRestic func(error)) (cleanup func(), err error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	_ = unix.SetNonblock(fds[1], true) // so that a deadline ends a write; it cannot fail on an open socket
	theirs, ours := os.NewFile(uintptr(fds[0]), "dump"), os.NewFile(uintptr(fds[1]), "restic")
	cmd.Stdin, cmd.ExtraFiles = theirs, append(cmd.ExtraFiles, ours)

	ctx, cancel := context.WithCancel(ctx)
	var writing sync.WaitGroup
	writing.Go(func() {
		defer context.AfterFunc(ctx, func() { _ = ours.SetWriteDeadline(time.Now()) })()
		w := &countingWriter{w: ours}
		err := writeInput(ctx, w)
		if ctx.Err() != nil {
			return // restic has exited or is being stopped, so it needs neither the end of its input nor a signal
		}

		if err == nil && w.n == 0 {
			err = errors.New("the command has written nothing")
		}
		if err == nil {
			err = unix.Shutdown(fds[1], unix.SHUT_WR)
		}
		if err != nil {
			awaitResticReadingStdin(ours, fds[1])
			abortRestic(&Error{Cause: "dump: " + err.Error(), Remedy: "try the command with ganglion exec"})
		}
	})

	return func() {
		cancel()
		writing.Wait()
		ours.Close()
		theirs.Close()
	}, nil
}

// awaitResticReadingStdin blocks until restic has begun to read its input, or the socket's deadline passes. From then on it
// is safe to interrupt restic. Earlier, restic may still be locking the repository, and an interrupt would leave a stale
// lock.
//
// It blocks by writing more zeros than the socket can buffer. They are never saved, because restic is interrupted without
// seeing EOF.
func awaitResticReadingStdin(socket *os.File, fd int) {
	if size, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF); err == nil {
		_, _ = socket.Write(make([]byte, 2*size))
	}
}

// countingWriter counts the bytes that it passes on.
type countingWriter struct {
	w io.Writer
	n int64
}

func (c *countingWriter) Write(p []byte) (int, error) {
	n, err := c.w.Write(p)
	c.n += int64(n)
	return n, err
}
