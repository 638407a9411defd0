package senses

import (
	"errors"
	"fmt"
	"io/fs"
	"sync"

	"golang.org/x/sys/unix"
)

// pressureTriggers waits for the kernel's pressure (PSI) triggers. It blocks a thread in poll(2), because the Go runtime's
// poller does not wait for POLLPRI. Nesting another poller inside Go's would not help, because that would consume the event.
type pressureTriggers struct {
	files []int
	stop  int // eventfd that ends the wait; -1 before start
	wake  chan struct{}
	wg    sync.WaitGroup
}

// add sets a trigger on a pressure file. For example, "some 10000 500000" fires at 10 ms of waiting within 500 ms.
func (t *pressureTriggers) add(path, trigger string) error {
	fd, err := unix.Open(path, unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return &fs.PathError{Op: "open", Path: path, Err: err}
	}
	t.files = append(t.files, fd)
	if _, err := unix.Write(fd, append([]byte(trigger), 0)); err != nil {
		return fmt.Errorf("set trigger %q on %s: %w", trigger, path, err)
	}
	return nil
}

// start begins to wait for the triggers. t.wake signals each event, and is closed when the wait ends.
func (t *pressureTriggers) start() (err error) {
	if t.stop, err = unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK); err != nil {
		return fmt.Errorf("make eventfd: %w", err)
	}
	t.wake = make(chan struct{}, 1)
	t.wg.Go(t.wait)
	return nil
}

func (t *pressureTriggers) wait() {
	defer close(t.wake)
	fds := make([]unix.PollFd, 0, len(t.files)+1)
	for _, fd := range t.files {
		fds = append(fds, unix.PollFd{Fd: int32(fd), Events: unix.POLLPRI})
	}
	fds = append(fds, unix.PollFd{Fd: int32(t.stop), Events: unix.POLLIN})
	for {
		if _, err := unix.Poll(fds, -1); err != nil && !errors.Is(err, unix.EINTR) {
			return
		}
		for i := range fds {
			switch re := fds[i].Revents; {
			case re == 0:
			case i == len(fds)-1, re&unix.POLLPRI == 0: // close was called, or the file has failed
				return
			default:
				select {
				case t.wake <- struct{}{}:
				default:
				}
			}
			fds[i].Revents = 0
		}
	}
}

// close stops the wait and removes the triggers. It may be called at any time, but only once.
func (t *pressureTriggers) close() {
	if t.stop >= 0 {
		_, _ = unix.Write(t.stop, []byte{1, 0, 0, 0, 0, 0, 0, 0}) // wake the eventfd; this value is non-zero in either byte order
		t.wg.Wait()
		unix.Close(t.stop)
	}
	for _, fd := range t.files {
		unix.Close(fd)
	}
}
