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

// changeEvent identifies something that may have changed: the inode ino or, if name is set, the entry of that name in the
// directory ino.
type changeEvent struct {
	ino  uint64
	name string
}

// changeWatch uses fanotify to track which files change while a round is running, so that repeated scans can skip
// the others. It is not safe for concurrent use. A nil changeWatch is valid, and always reports that it may have missed
// changes.
//
// Changes are tracked by inode, so a write is detected whichever hard link it goes through. Writes through mmap or AIO cause
// no event until the file is closed and unmapped; eachInodeInUse finds those files.
type changeWatch struct {
	fd            int
	dev           uint64
	buf           []byte
	drainedAt     time.Time
	missedChanges bool
	touched       map[changeEvent]struct{}
	deferredPaths []string // paths that the next pass must visit, with everything below them
}

const (
	// maxTouched bounds the changed inodes and the deferred paths of a changeWatch. Beyond it the watch is incomplete.
	maxTouched = 1 << 16
	// drainEvery is the time between two reads of fanotify events. It is long enough for the kernel to merge the events of a
	// busy file.
	drainEvery = 20 * time.Millisecond
)

// newChangeWatch starts a fanotify watch on the file system of top. It returns nil without CAP_SYS_ADMIN, before Linux 5.9,
// and on file systems other than ext4, XFS and Btrfs.
func newChangeWatch(top *os.File) *changeWatch {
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
	return &changeWatch{fd: fd, dev: st.Dev, buf: make([]byte, 64<<10), touched: map[changeEvent]struct{}{}}
}

func (w *changeWatch) close() {
	if w != nil {
		unix.Close(w.fd)
	}
}

// sawAllChanges reports whether no change was missed so far.
func (w *changeWatch) sawAllChanges() bool { return w != nil && !w.missedChanges }

// checkDevice marks the watch as incomplete if an entry of the tree is on another file system, which is not watched.
func (w *changeWatch) checkDevice(a attr) {
	if w.sawAllChanges() {
		w.missedChanges = a.Dev != w.dev
	}
}

// revisit makes the next pass visit a path and everything below it.
func (w *changeWatch) revisit(path string) {
	if w.sawAllChanges() {
		w.deferredPaths = append(w.deferredPaths, path)
		w.missedChanges = len(w.deferredPaths) > maxTouched || path == "."
	}
}

func (w *changeWatch) add(t changeEvent) {
	if w.sawAllChanges() {
		w.touched[t] = struct{}{}
		w.missedChanges = len(w.touched) > maxTouched
	}
}

// drainIfDue reads the pending events at intervals, so that the kernel's queue does not overflow during a pass.
func (w *changeWatch) drainIfDue() {
	if w.sawAllChanges() && time.Since(w.drainedAt) >= drainEvery {
		w.drain()
	}
}

// drain reads all events that the kernel has queued before the call.
func (w *changeWatch) drain() {
	for w.sawAllChanges() {
		n, err := unix.Read(w.fd, w.buf)
		switch {
		case errors.Is(err, unix.EINTR):
			continue
		case errors.Is(err, unix.EAGAIN):
		case err != nil || !parseEvents(w.buf[:n], w.add):
			w.missedChanges = true
		case n > len(w.buf)/2: // more events may be queued; a shorter read means that the queue is empty
			continue
		}
		w.drainedAt = time.Now()
		return
	}
}

// parseEvents calls f with each inode or entry that the fanotify events in b name. It reports false if events were lost, or
// if an event is not understood.
func parseEvents(b []byte, f func(changeEvent)) bool {
	const header = unix.FAN_EVENT_METADATA_LEN
	for len(b) >= header {
		size, mask := int(binary.NativeEndian.Uint32(b)), binary.NativeEndian.Uint64(b[8:])
		if b[4] != unix.FANOTIFY_METADATA_VERSION || mask&unix.FAN_Q_OVERFLOW != 0 || size <= header || size > len(b) {
			return false
		}
		for records := b[header:size]; len(records) > 0; {
			t, n := parseFanotifyRecord(records)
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

// parseFanotifyRecord decodes a fanotify_event_info_fid and returns its size, or 0 if the record is not understood.
func parseFanotifyRecord(b []byte) (t changeEvent, size int) {
	const header = 20 // the record's header, the fsid, and the header of file_handle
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
