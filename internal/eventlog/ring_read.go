package eventlog

import (
	"bufio"
	"io"
	"sort"
)

// segmentView is a fixed byte range of a segment. A reader can scan it without the ring's lock, because the file is only
// appended to.
type segmentView struct {
	path          string
	offset, size  int64
	after, before uint64       // exclusive lower and upper bounds of the seqs in the view
	search        *searchIndex // of the whole segment
}

// viewOf returns the part of segment i that holds seqs >= from. The caller holds the lock, or is still opening the ring.
func (r *segmentRing) viewOf(i int, from uint64) segmentView {
	seg := r.segs[i]
	v := segmentView{path: seg.path, size: seg.size, after: seg.first - 1, before: r.last + 1, search: &seg.search}
	if i+1 < len(r.segs) {
		v.before = r.segs[i+1].first
	}
	n := sort.Search(len(seg.index), func(j int) bool { return seg.index[j].seq > from })
	if n > 0 {
		v.offset = seg.index[n-1].offset
	}
	return v
}

// viewsFrom lists the parts of segments that hold seqs >= from, oldest first.
func (r *segmentRing) viewsFrom(from uint64) []segmentView {
	r.mu.RLock()
	defer r.mu.RUnlock()
	// Start at the last segment that begins at or before the requested seq, or else at the oldest one.
	i := max(0, sort.Search(len(r.segs), func(j int) bool { return r.segs[j].first > from })-1)
	var vs []segmentView
	for ; i < len(r.segs); i++ {
		vs = append(vs, r.viewOf(i, from))
	}
	return vs
}

// read calls fn for each record with seq >= from, in order. It stops when fn returns false, or after the record that was
// newest when it was called. Damage and eviction show as gaps. No lock is held while fn runs; the record is valid only until
// fn returns.
func (r *segmentRing) read(from uint64, fn func(ringRecord) bool) error {
	more := true
	for _, v := range r.viewsFrom(from) {
		err := r.scan(v, func(rec ringRecord) bool {
			if rec.seq >= from {
				more = fn(rec)
			}
			return more
		})
		if err != nil && !isEvictedSegmentError(err) {
			return err
		}
		if !more {
			return nil
		}
	}
	return nil
}

// scan calls fn for each good record of a view until fn returns false.
func (r *segmentRing) scan(v segmentView, fn func(ringRecord) bool) error {
	f, err := openNoAtime(v.path)
	if err != nil {
		return err
	}
	defer f.Close()
	return r.scanFile(f, v, fn)
}

// scanFile is scan for a segment that is open.
func (r *segmentRing) scanFile(f io.ReaderAt, v segmentView, fn func(ringRecord) bool) error {
	reader, _ := r.bufs.Get().(*bufio.Reader)
	if reader == nil {
		reader = bufio.NewReaderSize(nil, maxRecord)
	}
	defer func() { reader.Reset(nil); r.bufs.Put(reader) }()
	reader.Reset(io.NewSectionReader(f, v.offset, v.size-v.offset))

	s := newRecordScanner(reader, v.after, v.before)
	for {
		rec, err := s.next()
		if err != nil {
			if s.damaged > 0 {
				r.log.Warn("events: a segment is damaged; its good records were read", "file", v.path, "bytes", s.damaged)
			}
			return ignoreEOF(err)
		}
		rec.offset += v.offset
		if !fn(rec) {
			return nil
		}
	}
}

// firstSeqSince returns the seq of the first record written at or after a wall-clock time. If there is none, it returns
// fallbackSeq. It assumes that the clock mostly ran forward: it finds the newest segment that starts earlier, and scans from
// there.
func (r *segmentRing) firstSeqSince(unixNS int64, fallbackSeq uint64) (uint64, error) {
	vs := r.viewsFrom(0)
	start := 0
	for i := len(vs) - 1; i >= 0; i-- {
		earlier := false
		err := r.scan(vs[i], func(rec ringRecord) bool { earlier = rec.unixNS < unixNS; return false })
		if err != nil && !isEvictedSegmentError(err) {
			return 0, err
		}
		if earlier {
			start = i
			break
		}
	}

	found := fallbackSeq
	for _, v := range vs[start:] {
		err := r.scan(v, func(rec ringRecord) bool {
			if rec.unixNS >= unixNS {
				found = rec.seq
			}
			return found == fallbackSeq
		})
		if err != nil && !isEvictedSegmentError(err) {
			return 0, err
		}
		if found != fallbackSeq {
			return found, nil
		}
	}
	return fallbackSeq, nil
}
