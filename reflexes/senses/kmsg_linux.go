package senses

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/procfs"
)

// These limit the rate at which kernel messages are read, to bound the cost of a message storm. The kernel reports if
// its ring buffer overflows meanwhile.
const (
	kmsgBurst = 2000 // the most messages that are read within kmsgPause
	kmsgPause = 100 * time.Millisecond
)

// kmsgReader reads the kernel's log. It resumes where an earlier reader stopped, or else starts at the end.
type kmsgReader struct {
	f       *os.File
	nextSeq uint64 // the sequence number of the first unread message; 0 if none was read yet
}

// openKmsg opens the kernel's log. If next is 0, reading starts at the end of the log; otherwise it starts at the
// message with that sequence number.
func openKmsg(path string, next uint64) (*kmsgReader, error) {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: path, Err: err}
	}
	if next == 0 {
		if _, err := unix.Seek(fd, 0, io.SeekEnd); err != nil {
			unix.Close(fd)
			return nil, fmt.Errorf("seek the end of %s: %w", path, err)
		}
	}
	return &kmsgReader{f: os.NewFile(uintptr(fd), path), nextSeq: next}, nil
}

// follow calls the first callback for each kernel message, and the second when messages were overwritten before they were
// read. It returns nil when the log is closed or ctx ends.
func (k *kmsgReader) follow(ctx context.Context, handle func(text []byte), lost func()) error {
	buf := make([]byte, procfs.MaxRecord)
	began, n := time.Now(), 0
	for {
		size, err := k.f.Read(buf)
		switch {
		case errors.Is(err, os.ErrClosed):
			return nil
		case errors.Is(err, unix.EPIPE):
			lost()
			continue
		case errors.Is(err, unix.EINVAL): // a message that is too long is skipped
		case err != nil:
			return err
		default:
			k.handleRecord(buf[:size], handle)
		}
		if n++; n < kmsgBurst {
			continue
		}
		if left := kmsgPause - time.Since(began); left > 0 {
			select {
			case <-ctx.Done():
				return nil
			case <-time.After(left):
			}
		}
		began, n = time.Now(), 0
	}
}

func (k *kmsgReader) handleRecord(b []byte, handle func(text []byte)) {
	r, err := procfs.ParseRecord(b)
	if err != nil || r.Seq < k.nextSeq {
		return
	}
	k.nextSeq = r.Seq + 1
	if r.FromKernel() {
		handle(r.Text)
	}
}

func (k *kmsgReader) close() { k.f.Close() }
