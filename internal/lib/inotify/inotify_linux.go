package inotify

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// Watcher is one inotify instance. It uses the Go runtime's poller, so a waiting reader blocks no thread. The methods Read
// and ReadQueued may each be called by only one goroutine at a time. The other methods are safe for concurrent use.
type Watcher struct {
	f         *os.File
	buf       [16 << 10]byte
	queuedBuf [16 << 10]byte
}

// New returns a Watcher without watches.
func New() (*Watcher, error) {
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if errors.Is(err, unix.EMFILE) {
		return nil, fmt.Errorf("inotify_init1: %w; raise the sysctl fs.inotify.max_user_instances", err)
	}
	if err != nil {
		return nil, os.NewSyscallError("inotify_init1", err)
	}
	return &Watcher{f: os.NewFile(uintptr(fd), "inotify")}, nil
}

// Follow calls step once with a new Watcher and no events, so that it can add watches, and then with each batch of
// events. It returns the first error, or nil when ctx ends.
func Follow(ctx context.Context, step func(*Watcher, []Event) error) error {
	w, err := New()
	if err != nil {
		return err
	}
	defer w.Close()
	defer context.AfterFunc(ctx, w.Close)()
	for events := []Event(nil); err == nil && ctx.Err() == nil; {
		if err = step(w, events); err == nil {
			events, err = w.Read()
		}
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// Add watches a path, and returns the watch descriptor that its events carry in Event.Watch. A path that is already
// watched keeps its descriptor.
func (w *Watcher) Add(path string, mask uint32) (int32, error) {
	wd, err := w.withFD(func(fd int) (int, error) { return unix.InotifyAddWatch(fd, path, mask) })
	if err != nil {
		return 0, &fs.PathError{Op: "watch", Path: path, Err: err}
	}
	return int32(wd), nil
}

// Remove ends a watch. It ignores a watch that has already ended.
func (w *Watcher) Remove(wd int32) {
	_, _ = w.withFD(func(fd int) (int, error) { return unix.InotifyRmWatch(fd, uint32(wd)) })
}

func (w *Watcher) withFD(do func(fd int) (int, error)) (result int, err error) {
	raw, err := w.f.SyscallConn()
	if err != nil {
		return 0, err
	}
	var inner error
	err = raw.Control(func(fd uintptr) { result, inner = do(int(fd)) })
	return result, errors.Join(err, inner)
}

// Read waits for events and returns them. It returns os.ErrClosed after Close.
func (w *Watcher) Read() ([]Event, error) {
	k, err := w.f.Read(w.buf[:])
	if err != nil {
		return nil, err
	}
	return parseEvents(w.buf[:k])
}

// Wait blocks until events are queued, but does not consume them: call Watcher.ReadQueued for that. It fails after Close.
func (w *Watcher) Wait() error {
	raw, err := w.f.SyscallConn()
	if err != nil {
		return err
	}
	return raw.Read(func(fd uintptr) bool {
		queued, err := unix.IoctlGetUint32(int(fd), unix.TIOCINQ)
		return err != nil || queued > 0
	})
}

// ReadQueued returns the queued events without waiting.
func (w *Watcher) ReadQueued() ([]Event, error) {
	k, err := w.withFD(func(fd int) (int, error) { return unix.Read(fd, w.queuedBuf[:]) })
	if errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EINTR) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return parseEvents(w.queuedBuf[:k])
}

// Close removes all watches, and interrupts a Read that is waiting.
func (w *Watcher) Close() { w.f.Close() }

// Event is one event of inotify.
type Event struct {
	Watch int32 // the watch descriptor, as returned by Watcher.Add
	Mask  uint32
	Name  string // name of the affected file, if the watch is on its directory
}

// parseEvents decodes inotify's output: a header of 16 bytes and a padded name for each event.
func parseEvents(b []byte) ([]Event, error) {
	var events []Event
	for len(b) > 0 {
		if len(b) < unix.SizeofInotifyEvent {
			return events, fmt.Errorf("parse inotify: %d bytes are left", len(b))
		}
		e := Event{Watch: int32(binary.NativeEndian.Uint32(b)), Mask: binary.NativeEndian.Uint32(b[4:])}
		size := binary.NativeEndian.Uint32(b[12:])
		b = b[unix.SizeofInotifyEvent:]
		if uint64(size) > uint64(len(b)) {
			return events, fmt.Errorf("parse inotify: a name of %d bytes in %d", size, len(b))
		}
		e.Name, _, _ = strings.Cut(string(b[:size]), "\x00")
		b = b[size:]
		events = append(events, e)
	}
	return events, nil
}

// IsQueueOverflow reports whether the kernel's event queue overflowed.
func (e Event) IsQueueOverflow() bool { return e.Mask&unix.IN_Q_OVERFLOW != 0 }

// IsWatchRemoved reports whether the watch has ended.
func (e Event) IsWatchRemoved() bool { return e.Mask&unix.IN_IGNORED != 0 }
