package output

import (
	"bytes"
	"context"

	"github.com/ganglion-mesh/ganglion/workload"
)

// everything is a cursor that no copy reaches, and whose sum does not overflow.
var everything = Cursor{1 << 60, 1 << 60}

// reader puts the two streams of a copy together by the marks between which they were
// written.
type reader struct {
	store   *Store
	id      workload.CopyID
	order   *order
	fn      func(Chunk) error
	at      Cursor
	until   Cursor
	run     int // the start whose output is read, as an index of order.runs; -1: from before the first
	version string
	follow  bool
	feeds   [len(names)]feed
	mid     int               // the stream in the middle of a long line; -1: none
	held    [len(names)]int64 // end of an unfinished line that was held back once
}

func (s *Store) newReader(id workload.CopyID, opt ReadOptions, fn func(Chunk) error) *reader {
	return &reader{store: s, id: id, fn: fn, at: opt.From, until: everything, version: opt.Version, follow: opt.Follow, mid: -1}
}

// refresh refreshes the reader's streams and order.
func (r *reader) refresh() {
	var streams [len(names)]*stream
	for i, name := range names {
		streams[i] = r.store.peek(r.id, name)
		r.feeds[i].stream = streams[i]
	}
	r.order, r.run = r.store.orderOf(r.id, streams), -1
}

// begin goes to where reading is to begin and reads the last lines, if only these are
// asked for.
func (r *reader) begin(opt ReadOptions) error {
	if !opt.Since.IsZero() {
		r.at = r.at.beyond(r.order.since(opt.Since))
	}
	if opt.Tail <= 0 {
		return nil
	}
	for i, st := range r.order.streams {
		end, err := st.end()
		if err != nil {
			return err
		}
		if opt.Version == "" { // else its last lines may lie anywhere
			r.at.set(i, max(r.at.of(i), st.tail(min(end, r.until.of(i)), opt.Tail)))
		}
	}
	last, fn, follow := lastLines{most: opt.Tail}, r.fn, r.follow
	r.fn, r.follow = last.take, false
	err := r.pass(context.Background())
	r.fn, r.follow = fn, follow
	if err != nil {
		return err
	}
	return last.each(fn)
}

// pass reads all available output.
func (r *reader) pass(ctx context.Context) error {
	var done [len(names)]bool // streams that are exhausted, whatever the marks say
	for i := range r.feeds {
		if _, err := r.order.streams[i].end(); err != nil {
			return err
		}
		r.feeds[i].ended = false
	}
	for ctx.Err() == nil {
		to, m, ok := r.bound(done)
		if !ok {
			return nil
		}
		i := r.pick(to, done)
		if i < 0 {
			return nil
		}
		data, at, err := r.feeds[i].from(r.at.of(i))
		if err != nil {
			return err
		}
		if was := r.at.of(i); at != was { // the output was rotated away, or the copy has truncated its file
			r.at.set(i, at)
			done[i] = at < was
			continue
		}
		n := r.cut(i, data, to.of(i), r.runEnd().of(i))
		if n == 0 {
			done[i] = true
			continue
		}
		r.mid = -1
		if data[n-1] != '\n' {
			r.mid = i
		}
		r.at.set(i, at+int64(n))
		if err := r.give(Chunk{Stream: names[i], Data: data[:n], Next: r.at, Time: m.when}); err != nil {
			return err
		}
	}
	return nil
}

func (r *reader) give(c Chunk) error {
	if r.run >= 0 {
		run := r.order.runs[r.run]
		c.Start, c.Version, c.Began, c.End = run.start, run.version, run.when, run.End
	}
	if r.version != "" && r.version != c.Version {
		return nil
	}
	return r.fn(c)
}

// runEnd is where the run that is read ends.
func (r *reader) runEnd() Cursor {
	if next := r.run + 1; next < len(r.order.runs) {
		return r.order.runs[next].at.within(r.until)
	}
	return r.until
}

// bound returns how far the reader may go before the stream or the run changes.
func (r *reader) bound(done [len(names)]bool) (to Cursor, m mark, ok bool) {
	reached := func(c Cursor) bool {
		for i := range names {
			if r.at.of(i) < c.of(i) && !done[i] {
				return false
			}
		}
		return true
	}
	for reached(r.runEnd()) {
		if r.run+1 >= len(r.order.runs) || reached(r.until) {
			return to, m, false
		}
		if i := r.mid; i >= 0 && r.at.of(i) == r.runEnd().of(i) {
			r.mid = -1 // the following output belongs to another start
		}
		r.run++
	}
	for at := r.at; ; at = at.beyond(m.at) { // skip marks beyond an exhausted stream
		if m, ok = r.order.next(at, r.follow); !ok {
			return to, m, false
		}
		if !reached(m.at) {
			break
		}
	}
	if to = m.at.within(r.runEnd()); reached(to) {
		to = r.runEnd() // marks and runs that do not agree
	}
	return to, m, true
}

// pick chooses the stream that is read next: the one whose line is not over yet, else
// the first that has not reached the mark.
func (r *reader) pick(to Cursor, done [len(names)]bool) int {
	if i := r.mid; i >= 0 && !done[i] && r.at.of(i) < r.runEnd().of(i) {
		return i
	}
	for i := range names {
		if !done[i] && r.at.of(i) < to.of(i) {
			return i
		}
	}
	return -1
}

// cut is how much of data is given at once: whole lines that begin before to. A line
// without an end is held back for one round if its end may yet come.
func (r *reader) cut(i int, data []byte, to, runEnd int64) int {
	at := r.at.of(i)
	if int64(len(data)) > runEnd-at {
		data = data[:runEnd-at]
	}
	part := data[:min(int64(len(data)), max(to-at, 0))]
	if n := bytes.LastIndexByte(part, '\n') + 1; n > 0 {
		return n
	}
	if n := bytes.IndexByte(data[len(part):], '\n') + 1; n > 0 {
		return len(part) + n
	}
	end := at + int64(len(data))
	if len(data) == 0 || len(data) == chunkBytes || !r.follow || end == runEnd || r.held[i] == end {
		return len(data)
	}
	r.held[i] = end
	return 0
}

// feed reads one stream in large pieces.
type feed struct {
	stream *stream
	buf    []byte
	pos    int64 // of its first byte
	ended  bool  // buf reached the end of the stream
}

// from returns the output at pos, and its actual position. The result is shorter
// than a chunk only at the end.
func (f *feed) from(pos int64) ([]byte, int64, error) {
	if skip := pos - f.pos; skip >= 0 && skip <= int64(len(f.buf)) {
		rest := f.buf[skip:]
		if f.ended || bytes.IndexByte(rest, '\n') >= 0 {
			return rest, pos, nil
		}
	}
	if cap(f.buf) < chunkBytes {
		f.buf = make([]byte, chunkBytes)
	}
	n, at := f.stream.fill(f.buf[:chunkBytes], pos)
	f.buf, f.pos, f.ended = f.buf[:n], at, n < chunkBytes
	if n == 0 {
		_, _, err := f.stream.readAt(nil, pos)
		return nil, at, err
	}
	return f.buf, at, nil
}
