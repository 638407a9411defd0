//go:build linux

package transfer

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// touch names an inode that may have changed, or an entry of a directory if name is set.
type touch struct {
	ino  uint64
	name string
}

// watch collects the changes on a file system, for a part of one round. One goroutine uses it. A nil
// watch is one in doubt: it may have missed a change.
//
// The events name inodes, so a write through any hard link shows. Writes to mapped memory and by AIO
// have no event until the file is closed and unmapped; see inUse.
type watch struct {
	fd      int
	dev     uint64
	buf     []byte
	drained time.Time
	doubt   bool
	touched map[touch]struct{}
	left    []string // the paths that a live pass has left to the next one, with all below them
}

const (
	// maxTouched bounds touched and left.
	maxTouched = 1 << 16
	// drainEvery is long enough for the kernel to merge the events of a busy file.
	drainEvery = 20 * time.Millisecond
)

// newWatch returns nil without CAP_SYS_ADMIN, before Linux 5.9, and on a file system of another type.
func newWatch(top *os.File) *watch {
	var vol unix.Statfs_t
	var st unix.Stat_t
	if unix.Fstatfs(int(top.Fd()), &vol) != nil || unix.Fstat(int(top.Fd()), &st) != nil {
		return nil
	}
	switch uint32(vol.Type) {
	case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC:
	default:
		return nil
	}
	fd, err := unix.FanotifyInit(unix.FAN_CLOEXEC|unix.FAN_NONBLOCK|unix.FAN_REPORT_FID|unix.FAN_REPORT_DFID_NAME, unix.O_RDONLY)
	if err != nil {
		return nil
	}
	const events = unix.FAN_MODIFY | unix.FAN_ATTRIB | unix.FAN_CLOSE_WRITE | unix.FAN_CREATE | unix.FAN_DELETE | unix.FAN_MOVE | unix.FAN_ONDIR
	if unix.FanotifyMark(fd, unix.FAN_MARK_ADD|unix.FAN_MARK_FILESYSTEM, events, int(top.Fd()), ".") != nil {
		unix.Close(fd)
		return nil
	}
	return &watch{fd: fd, dev: st.Dev, buf: make([]byte, 64<<10), touched: map[touch]struct{}{}}
}

func (w *watch) close() {
	if w != nil {
		unix.Close(w.fd)
	}
}

// sure reports whether no change was missed so far.
func (w *watch) sure() bool { return w != nil && !w.doubt }

// meet is called with each entry of the tree. One on another file system is not watched.
func (w *watch) meet(a attr) {
	if w.sure() {
		w.doubt = a.Dev != w.dev
	}
}

// leave makes the next pass visit a path.
func (w *watch) leave(path string) {
	if w.sure() {
		w.left = append(w.left, path)
		w.doubt = len(w.left) > maxTouched || path == "."
	}
}

func (w *watch) add(t touch) {
	if w.sure() {
		w.touched[t] = struct{}{}
		w.doubt = len(w.touched) > maxTouched
	}
}

// keepUp keeps the kernel's queue from overflowing during a pass.
func (w *watch) keepUp() {
	if w.sure() && time.Since(w.drained) >= drainEvery {
		w.drain()
	}
}

// drain takes all events from before the call.
func (w *watch) drain() {
	for w.sure() {
		n, err := unix.Read(w.fd, w.buf)
		switch {
		case errors.Is(err, unix.EINTR):
			continue
		case errors.Is(err, unix.EAGAIN):
		case err != nil || !parseEvents(w.buf[:n], w.add):
			w.doubt = true
		case n > len(w.buf)/2: // less means that the queue was empty
			continue
		}
		w.drained = time.Now()
		return
	}
}

// parseEvents calls f with all that some events of fanotify name. It reports false if events were
// lost, or if one is not understood.
func parseEvents(b []byte, f func(touch)) bool {
	const header = unix.FAN_EVENT_METADATA_LEN
	for len(b) >= header {
		size, mask := int(binary.NativeEndian.Uint32(b)), binary.NativeEndian.Uint64(b[8:])
		if b[4] != unix.FANOTIFY_METADATA_VERSION || mask&unix.FAN_Q_OVERFLOW != 0 || size <= header || size > len(b) {
			return false
		}
		for records := b[header:size]; len(records) > 0; {
			t, n := parseRecord(records)
			if n == 0 {
				return false
			}
			f(t)
			records = records[n:]
		}
		b = b[size:]
	}
	return len(b) == 0
}

// parseRecord decodes a fanotify_event_info_fid, and returns its size; 0: it is not understood.
func parseRecord(b []byte) (t touch, size int) {
	const header = 20 // its own, the fsid, and that of file_handle
	if len(b) < header {
		return t, 0
	}
	size, n := int(binary.NativeEndian.Uint16(b[2:])), int(binary.NativeEndian.Uint32(b[12:]))
	if size > len(b) || n < 8 || n > size-header {
		return t, 0
	}
	switch binary.NativeEndian.Uint32(b[16:]) { // the kernel's enum fid_type
	case 0x01: // ext4, and XFS with inode32
		t.ino = uint64(binary.NativeEndian.Uint32(b[header:]))
	case 0x81, 0x4d: // XFS, Btrfs
		t.ino = binary.NativeEndian.Uint64(b[header:])
	default:
		return t, 0
	}
	if name, _, _ := bytes.Cut(b[header+n:size], []byte{0}); b[0] == unix.FAN_EVENT_INFO_TYPE_DFID_NAME && string(name) != "." {
		t.name = string(name)
	}
	return t, size
}
