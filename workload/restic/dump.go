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

// DumpName is the only file in the snapshot of a dump.
const DumpName = "dump"

const dumpTag = "dump"

// feed has input write the standard input of cmd, which has yet to start. If input fails, feed calls
// stop. end must follow the end of cmd.
//
// restic saves a snapshot at the end of its input, and a pipe would end when this process dies. So the
// input is a socket, and restic inherits both ends: only a shutdown ends it.
func feed(ctx context.Context, cmd *exec.Cmd, input func(context.Context, io.Writer) error, stop func(error)) (end func(), err error) {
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
		w := &counter{w: ours}
		err := input(ctx, w)
		if err == nil && w.n == 0 {
			err = errors.New("the command has written nothing")
		}
		if err == nil && ctx.Err() == nil {
			err = unix.Shutdown(fds[1], unix.SHUT_WR)
		}
		if err != nil {
			stop(&Error{Cause: "dump: " + err.Error(), Remedy: "try the command with ganglion exec"})
		}
	})
	return func() {
		cancel()
		writing.Wait()
		ours.Close()
		theirs.Close()
	}, nil
}

// counter counts the bytes that it passes on.
type counter struct {
	w io.Writer
	n int64
}

func (c *counter) Write(p []byte) (int, error) {
	n, err := c.w.Write(p)
	c.n += int64(n)
	return n, err
}
