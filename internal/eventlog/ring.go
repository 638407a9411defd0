package eventlog

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
)

const (
	segmentSuffix   = ".events"
	segmentCount    = 8        // number of segment files that the ring's size is divided among
	indexInterval   = 16 << 10 // bytes between two marks of the sparse index
	minReserveBytes = 64 << 10 // bytes to reserve for a segment when the disk is nearly full
)

// ringFile is the open segment: an *os.File, or a failing file in tests.
type ringFile interface {
	Write(b []byte) (int, error)
	Truncate(size int64) error
	Sync() error
	Close() error
}

// segmentRing stores opaque records in the segment files of one directory, and evicts the oldest segment first. It supports one
// writer and any number of readers. Readers hold the lock only to copy the list of segments.
type segmentRing struct {
	dir      string
	maxBytes int64
	segBytes int64
	log      *slog.Logger
	create   func(path string) (ringFile, error)

	mu          sync.RWMutex
	segs        []*segment // oldest first
	last        uint64     // seq of the newest record; higher seqs are ignored
	active      ringFile   // open file of the last segment; nil until the next append opens one
	sealed      []ringFile // written and full, still to be fsynced and closed
	dirUnsynced bool       // the directory has entries that are not fsynced
	buf         []byte     // one record, reused
	bufs        sync.Pool  // *bufio.Reader for scanners
}

// segment is one file of the ring, which holds a consecutive range of records.
type segment struct {
	path  string
	first uint64       // smallest seq that the segment may hold; also the file's name
	size  int64        // bytes that readers may read; the next record starts here
	full  bool         // never to be appended to again
	index []indexEntry // sparse index from seq to offset, ascending; empty for segments of an earlier process

	search searchIndex
}

// indexEntry is an entry of a segment's sparse index: the offset at which the record with a seq starts.
type indexEntry struct {
	seq    uint64
	offset int64
}

func segmentPath(dir string, first uint64) string {
	return filepath.Join(dir, fmt.Sprintf("%020d%s", first, segmentSuffix))
}

// append writes one record with one write call. Seq must rise from call to
// call. After an error the record is not in the ring.
func (r *segmentRing) append(seq uint64, unixNS int64, payload []byte) error {
	if len(payload) > maxRecord-recordHeader {
		return fmt.Errorf("record of %d bytes is above %d", len(payload), maxRecord-recordHeader)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.buf = appendRecord(r.buf[:0], seq, unixNS, payload)
	err := r.write(seq)
	if errors.Is(err, syscall.ENOSPC) && len(r.segs) > segmentCount/2 && r.evictOldest() {
		// The disk was full, and the oldest segment has been deleted to make space, so try again. At most half of the
		// segments are sacrificed this way, so that a full disk cannot wipe out the event history.
		err = r.write(seq)
	}
	if err == nil {
		r.last = seq
	}
	return err
}

// write puts r.buf at the end of the active segment.
func (r *segmentRing) write(seq uint64) error {
	if r.active == nil || !r.fitsInLastSegment() {
		if err := r.rotate(seq); err != nil {
			return err
		}
	}
	seg := r.segs[len(r.segs)-1]
	n, err := r.active.Write(r.buf)
	if err != nil {
		if n > 0 && r.active.Truncate(seg.size) != nil {
			r.sealActiveSegment() // a torn record stays behind; readers step over it
		}
		return err
	}
	seg.add(seq, len(r.buf))
	return nil
}

// fitsInLastSegment reports whether the last segment has enough space for r.buf.
func (r *segmentRing) fitsInLastSegment() bool {
	if len(r.segs) == 0 {
		return false
	}
	last := r.segs[len(r.segs)-1]
	return !last.full && last.size+int64(len(r.buf)) <= r.segBytes
}

// add notes a record at the end of the segment.
func (s *segment) add(seq uint64, size int) {
	if n := len(s.index); n == 0 || s.size-s.index[n-1].offset >= indexInterval {
		s.index = append(s.index, indexEntry{seq: seq, offset: s.size})
	}
	s.size += int64(size)
}

// rotate opens a segment for appending. It reopens the last segment if that is closed and has space. Otherwise it evicts old
// segments as needed and creates a new one whose first record is seq.
func (r *segmentRing) rotate(seq uint64) error {
	if r.active == nil && r.fitsInLastSegment() {
		f, err := r.create(r.segs[len(r.segs)-1].path)
		if err == nil {
			r.active = f
		}
		return err
	}

	r.sealActiveSegment()
	if n := len(r.segs); n > 0 && r.segs[n-1].first == seq {
		// The last segment was created for this same seq, so it holds no valid record.
		if err := os.Remove(r.segs[n-1].path); err != nil {
			return err
		}
		r.segs = r.segs[:n-1]
	}

	for r.totalBytes()+r.segBytes > r.maxBytes && r.evictOldest() {
	}
	path := segmentPath(r.dir, seq)
	f, err := r.create(path)
	if err != nil {
		return err
	}
	r.active, r.dirUnsynced = f, true
	r.segs = append(r.segs, &segment{path: path, first: seq})
	return nil
}

// sealActiveSegment ends writing to the active segment; the next sync fsyncs and closes it. If too many sealed segments
// pile up, the oldest is closed without an fsync.
func (r *segmentRing) sealActiveSegment() {
	if r.active == nil {
		return
	}
	if len(r.sealed) >= segmentCount {
		r.warnOnError("close segment", r.sealed[0].Close())
		r.sealed = r.sealed[1:]
	}
	r.sealed, r.active = append(r.sealed, r.active), nil
	r.segs[len(r.segs)-1].full = true
}

func (r *segmentRing) totalBytes() (n int64) {
	for _, s := range r.segs {
		n += s.size
	}
	return n
}

// evictOldest removes the oldest segment, never the one being written.
func (r *segmentRing) evictOldest() bool {
	if len(r.segs) == 0 || (len(r.segs) == 1 && r.active != nil) {
		return false
	}
	if err := os.Remove(r.segs[0].path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		r.warnOnError("evict segment", err)
		return false
	}
	r.segs = slices.Delete(r.segs, 0, 1)
	return true
}

// firstSeq is the smallest seq the ring may still hold; 0 if it is empty.
func (r *segmentRing) firstSeq() uint64 {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if len(r.segs) == 0 {
		return 0
	}
	return r.segs[0].first
}

// takeFilesToSync returns the files that may hold unsynced records. The caller must close the sealed files, but not the
// active one. dir reports whether the directory needs an fsync too.
func (r *segmentRing) takeFilesToSync() (sealed []ringFile, active ringFile, dir bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	sealed, r.sealed = r.sealed, nil
	dir, r.dirUnsynced = r.dirUnsynced, false
	return sealed, r.active, dir
}

// closeAfterSyncError closes f after a failed fsync, if it is still the active segment. The kernel's
// state of the file is undefined then.
func (r *segmentRing) closeAfterSyncError(f ringFile) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.active != f {
		return
	}
	r.active = nil
	r.segs[len(r.segs)-1].full = true
	r.warnOnError("close segment", f.Close())
}

// sync makes everything appended before the call durable.
func (r *segmentRing) sync() error {
	sealed, active, dir := r.takeFilesToSync()
	var errs []error
	for _, f := range sealed {
		errs = append(errs, f.Sync(), f.Close())
	}
	if active != nil {
		if err := active.Sync(); err != nil {
			r.closeAfterSyncError(active)
			errs = append(errs, err)
		}
	}
	if dir {
		errs = append(errs, durable.SyncDir(r.dir))
	}
	return errors.Join(errs...)
}

func (r *segmentRing) warnOnError(operation string, err error) {
	if err != nil {
		r.log.Warn("events: "+operation, "dir", r.dir, "err", err)
	}
}

// segmentFileCreator returns a function that opens a segment for appending and reserves its blocks, so that the segment can
// be completed even if the disk fills up.
func segmentFileCreator(segBytes int64) func(path string) (ringFile, error) {
	return func(path string) (ringFile, error) {
		f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
		if err != nil {
			return nil, err
		}
		if err = preallocate(f, segBytes); errors.Is(err, syscall.ENOSPC) {
			err = preallocate(f, minReserveBytes)
		}
		if errors.Is(err, syscall.ENOSPC) {
			return nil, errors.Join(err, f.Close()) // the caller evicts and tries again
		}
		return f, nil // ignore other errors, which mean that the file system cannot preallocate
	}
}
