package output

import (
	"bytes"
	"context"
	"sync"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// maxCursor is a position beyond all output, used to mean "no limit". Its two offsets are small enough to be added without
// overflow.
var maxCursor = Cursor{1 << 60, 1 << 60}

// reader merges a copy's stdout and stderr into the order in which they were written, using the copy's output index.
type reader struct {
	store    *Store
	id       workload.CopyID
	order    *writeOrder
	fn       func(Chunk) error
	lines    lineFilter // unused without a filter
	position Cursor
	until    Cursor
	// Index in order.runs of the process whose output is being read. It is -1 for output that precedes all recorded
	// processes.
	run           int
	version       string
	follow        bool
	resumes       bool // see writeOrder.resumes
	buffers       [len(streamNames)]streamBuffer
	midLineStream int                     // index of the stream whose last chunk ended in mid-line; -1 if none
	held          [len(streamNames)]int64 // by stream: end position of an unfinished line that has already waited one poll
}

func (s *Store) newReader(id workload.CopyID, opt ReadOptions, fn func(Chunk) error) *reader {
	return &reader{
		store: s, id: id, fn: fn, lines: lineFilter{filter: opt.Filter},
		position: opt.From, until: maxCursor, version: opt.Version, follow: opt.Follow, resumes: opt.From != Cursor{}, midLineStream: -1,
	}
}

// refresh reloads the reader's streams and their write order, so that it sees new output.
func (r *reader) refresh() {
	var streams [len(streamNames)]*stream
	for i, name := range streamNames {
		streams[i] = r.store.streamForReading(r.id, name)
		r.buffers[i].stream, r.buffers[i].blocks = streams[i], &r.store.readBlocks
	}
	r.order, r.run = r.store.orderOf(r.id, streams), -1
	r.order.resumes = r.resumes
}

// begin moves the reader to the position that opt.Since asks for. If opt.Tail is set, it also delivers the last lines.
func (r *reader) begin(ctx context.Context, opt ReadOptions) error {
	if !opt.Since.IsZero() {
		r.position = r.position.maxPerStream(r.positionOfTime(opt.Since))
	}
	r.keepSecretsUncut(opt.HasSecret)
	if opt.Tail <= 0 {
		return nil
	}

	for i, st := range r.order.streams {
		end, err := st.end()
		if err != nil {
			return err
		}
		// Without a filter, skip ahead to the last lines. With a filter, matching lines could be anywhere, so all
		// output must be scanned.
		if opt.Version == "" && opt.Filter == nil {
			r.position.setOffset(i, max(r.position.offset(i), st.tailPosition(min(end, r.until.offset(i)), opt.Tail)))
		}
	}

	r.keepSecretsUncut(opt.HasSecret) // the search for the last lines ends after maxTailBytes, wherever that is

	last, fn, follow := lastLines{maxLines: opt.Tail}, r.fn, r.follow
	if opt.Filter != nil {
		last.maxBytes = maxFilteredTail
	}
	r.fn, r.follow = last.add, false
	err := r.readAvailable(ctx)
	if err == nil && !follow {
		err = r.lines.flush(last.add)
	}
	r.fn, r.follow = fn, follow
	if err != nil {
		return err
	}
	return last.each(fn)
}

// readAvailable passes all available output to the callback.
func (r *reader) readAvailable(ctx context.Context) error {
	var exhausted [len(streamNames)]bool // streams with nothing left to read, even if the index lists more output
	for i := range r.buffers {
		if _, err := r.order.streams[i].end(); err != nil {
			return err
		}
		defer r.buffers[i].release()
	}

	for ctx.Err() == nil {
		to, entry, ok := r.nextReadBoundary(exhausted)
		if !ok {
			return nil
		}
		i := r.pickStream(to, exhausted)
		if i < 0 {
			return nil
		}

		data, at, err := r.buffers[i].readFrom(r.position.offset(i))
		if err != nil {
			return err
		}
		if was := r.position.offset(i); at != was { // the output was rotated away, or the copy has truncated its file
			r.position.setOffset(i, at)
			exhausted[i] = at < was
			continue
		}

		n := r.chunkLength(i, data, to.offset(i), r.endOfCurrentRun().offset(i))
		if n == 0 {
			exhausted[i] = true
			continue
		}

		r.midLineStream = -1
		if data[n-1] != '\n' {
			r.midLineStream = i
		}
		r.position.setOffset(i, at+int64(n))
		if err := r.deliver(Chunk{Stream: streamNames[i], Data: data[:n], Next: r.position, Time: entry.timestamp}); err != nil {
			return err
		}
	}
	return nil
}

func (r *reader) deliver(c Chunk) error {
	if r.run >= 0 {
		run := r.order.runs[r.run]
		c.Start, c.Version, c.Began, c.ProcessExit = run.start, run.version, run.timestamp, run.ProcessExit
	}
	if r.version != "" && r.version != c.Version {
		return nil
	}
	if r.lines.filter != nil {
		return r.lines.add(c, r.fn)
	}
	return r.fn(c)
}

// endOfCurrentRun returns the position at which the output being read ends: the copy's next start, or the reader's limit if that
// comes first.
func (r *reader) endOfCurrentRun() Cursor {
	if next := r.run + 1; next < len(r.order.runs) {
		return r.order.runs[next].position.minPerStream(r.until)
	}
	return r.until
}

// nextReadBoundary returns how far the reader can read in one go: up to the next switch between stdout and stderr, or the next
// restart of the copy. It also returns the index entry that holds the timestamp of that output.
func (r *reader) nextReadBoundary(exhausted [len(streamNames)]bool) (boundary Cursor, entry indexEntry, ok bool) {
	reached := func(c Cursor) bool {
		for i := range streamNames {
			if r.position.offset(i) < c.offset(i) && !exhausted[i] {
				return false
			}
		}
		return true
	}

	for reached(r.endOfCurrentRun()) {
		if r.run+1 >= len(r.order.runs) || reached(r.until) {
			return boundary, entry, false
		}
		if i := r.midLineStream; i >= 0 && r.position.offset(i) == r.endOfCurrentRun().offset(i) {
			r.midLineStream = -1 // the following output belongs to another start
		}
		r.run++
	}

	for at := r.position; ; at = at.maxPerStream(entry.position) { // skip index entries that cover no readable output
		if entry, ok = r.order.entryAfter(at, r.follow); !ok {
			return boundary, entry, false
		}
		if !reached(entry.position) {
			break
		}
	}

	if boundary = entry.position.minPerStream(r.endOfCurrentRun()); reached(boundary) {
		boundary = r.endOfCurrentRun() // the two index files disagree: read up to the copy's next restart
	}
	return boundary, entry, true
}

// pickStream returns the index of the stream to read next: the one in the middle of a line, or else the first that has not
// reached the given cursor. It returns -1 if there is none.
func (r *reader) pickStream(to Cursor, exhausted [len(streamNames)]bool) int {
	if i := r.midLineStream; i >= 0 && !exhausted[i] && r.position.offset(i) < r.endOfCurrentRun().offset(i) {
		return i
	}
	for i := range streamNames {
		if !exhausted[i] && r.position.offset(i) < to.offset(i) {
			return i
		}
	}
	return -1
}

// chunkLength returns how many bytes of the buffered data to deliver as the next chunk. A chunk normally consists of whole
// lines that begin before stopOffset. In follow mode, an unfinished line is held back for one poll, in case the rest of it
// arrives.
func (r *reader) chunkLength(i int, data []byte, stopOffset, runEnd int64) int {
	at := r.position.offset(i)
	if int64(len(data)) > runEnd-at {
		data = data[:runEnd-at]
	}

	part := data[:min(int64(len(data)), max(stopOffset-at, 0))]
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

// streamBuffer reads one output stream in large blocks.
type streamBuffer struct {
	stream *stream
	blocks *sync.Pool // see Store.readBlocks
	buf    []byte
	pos    int64 // position of the first byte of buf
	ended  bool  // buf reached the end of the stream
}

// release gives up the buffer, so that a follower holds none while it waits.
func (b *streamBuffer) release() {
	if b.buf != nil {
		b.blocks.Put((*[chunkBytes]byte)(b.buf[:chunkBytes]))
	}
	b.buf, b.ended = nil, false
}

// readFrom returns the output at pos, and its actual position. The result is shorter
// than a chunk only at the end.
func (b *streamBuffer) readFrom(pos int64) ([]byte, int64, error) {
	if skip := pos - b.pos; skip >= 0 && skip <= int64(len(b.buf)) {
		rest := b.buf[skip:]
		if b.ended || bytes.IndexByte(rest, '\n') >= 0 {
			return rest, pos, nil
		}
	}
	if b.buf == nil {
		block, ok := b.blocks.Get().(*[chunkBytes]byte)
		if !ok {
			block = new([chunkBytes]byte)
		}
		b.buf = block[:0]
	}
	n, at := b.stream.readFullAt(b.buf[:chunkBytes], pos)
	b.buf, b.pos, b.ended = b.buf[:n], at, n < chunkBytes
	if n == 0 {
		_, _, err := b.stream.readAt(nil, pos)
		return nil, at, err
	}
	return b.buf, at, nil
}
