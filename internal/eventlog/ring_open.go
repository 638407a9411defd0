package eventlog

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// lastRecord is a ring's last record.
type lastRecord struct {
	seq     uint64 // largest seq known to have been used; 0 for a new ring
	unixNS  int64
	payload []byte // nil if no record is left
}

// openRing opens the segments of a directory and removes the torn end that a
// crash may have left. It writes nothing else, so that it works on a full disk.
func openRing(dir string, maxBytes int64, log *slog.Logger) (*segmentRing, lastRecord, error) {
	r := &segmentRing{dir: dir, maxBytes: maxBytes, segBytes: maxBytes / segmentCount, log: log, last: maxSeq - 1}
	r.create = segmentFileCreator(r.segBytes)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, lastRecord{}, err
	}
	for _, e := range entries {
		if s := segmentOf(dir, e); s != nil {
			r.segs = append(r.segs, s)
		}
	}
	slices.SortFunc(r.segs, func(a, b *segment) int { return cmp.Compare(a.first, b.first) })
	t, err := r.recoverLastRecord()
	r.last = t.seq
	return r, t, err
}

// segmentOf returns the segment for a directory entry, or nil if the entry is not a segment file.
func segmentOf(dir string, e fs.DirEntry) *segment {
	digits, ok := strings.CutSuffix(e.Name(), segmentSuffix)
	if !ok || len(digits) != 20 || !e.Type().IsRegular() {
		return nil
	}
	first, err := strconv.ParseUint(digits, 10, 64)
	if err != nil || first == 0 || first >= maxSeq {
		return nil
	}
	info, err := e.Info()
	if err != nil {
		return nil
	}
	return &segment{path: filepath.Join(dir, e.Name()), first: first, size: info.Size(), full: true}
}

// recoverLastRecord finds the last record and makes the last segment ready to append to.
func (r *segmentRing) recoverLastRecord() (lastRecord, error) {
	var t lastRecord
	for i := len(r.segs) - 1; i >= 0; i-- {
		found, end, err := r.indexAndFindLastRecord(i)
		if err != nil {
			return lastRecord{}, fmt.Errorf("read %s: %w", r.segs[i].path, err)
		}
		if i == len(r.segs)-1 {
			t.seq = r.segs[i].first - 1 // the segment's name proves that all earlier seqs were used
			r.truncateTornTail(r.segs[i], end)
		}
		if found.payload != nil {
			found.seq = max(found.seq, t.seq)
			return found, nil
		}
	}
	return t, nil
}

// indexAndFindLastRecord reads a whole segment and builds its sparse index. It returns the segment's last valid record, and the offset
// at which that record ends.
func (r *segmentRing) indexAndFindLastRecord(i int) (t lastRecord, end int64, err error) {
	seg := r.segs[i]
	seg.index = nil
	err = r.scan(r.viewOf(i, 0), func(rec ringRecord) bool {
		if n := len(seg.index); n == 0 || rec.offset-seg.index[n-1].offset >= indexInterval {
			seg.index = append(seg.index, indexEntry{seq: rec.seq, offset: rec.offset})
		}
		t.seq, t.unixNS, t.payload = rec.seq, rec.unixNS, append(t.payload[:0], rec.payload...)
		end = rec.offset + int64(rec.size)
		return true
	})
	return t, end, err
}

// truncateTornTail lets the last segment continue after its last valid record. It cuts off a tail
// that is short enough to be one torn write. A longer tail is damage or a newer format: it
// stays, and new records follow it.
func (r *segmentRing) truncateTornTail(seg *segment, end int64) {
	seg.full = false
	torn := seg.size - end
	if torn == 0 {
		return
	}
	r.log.Warn("events: the last segment has a bad end", "file", seg.path, "bytes", torn)
	if torn > maxRecord {
		return
	}
	if err := os.Truncate(seg.path, end); err != nil {
		r.warnOnError("cut torn record", err)
		return
	}
	seg.size = end
}

// close fsyncs and closes all open segments.
func (r *segmentRing) close() error {
	r.mu.Lock()
	r.sealActiveSegment()
	r.mu.Unlock()
	return r.sync()
}

// isEvictedSegmentError reports whether err means that a segment was evicted while a reader was about to read it.
func isEvictedSegmentError(err error) bool { return errors.Is(err, fs.ErrNotExist) }

// ignoreEOF turns the end of a scan into success.
func ignoreEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}
