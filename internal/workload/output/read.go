package output

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Limits of reads: the size of a chunk, and the initial and maximum number of bytes that are searched for the last lines.
const (
	chunkBytes     = 64 << 10
	firstTailBytes = 8 << 10
	maxTailBytes   = 1 << 20
	lastRunBytes   = 32 << 10 // bytes read from the end of each stream to find out why a copy has exited
	followEvery    = 100 * time.Millisecond
)

// Cursor is a position in a copy's output: for each stream, the number of bytes written before it. It stays valid when
// files rotate. If the position is no longer kept, reading begins at the oldest byte that is.
type Cursor struct {
	Stdout int64 `json:"stdout"`
	Stderr int64 `json:"stderr"`
}

// Chunk is a piece of one stream: whole lines, unless a line is longer than a
// chunk or is unfinished.
type Chunk struct {
	Stream      string
	Data        []byte // valid until the callback returns
	Next        Cursor // the position after this chunk, at which to continue
	Time        time.Time
	Start       int       // the copy's start number: 1 when placed, then counting restarts; 0 if unknown
	Version     string    // version of the copy that wrote the chunk; empty if unknown
	Began       time.Time // when the process that wrote the chunk was started
	ProcessExit           // how and when the process that wrote the chunk ended
}

// ReadOptions selects the output that Read returns. Without Tail and Since, reading begins at From; the zero From is the
// oldest byte kept.
type ReadOptions struct {
	From    Cursor
	Until   *Cursor   // position at which to stop; nil means the end of the output
	Since   time.Time // only output from this time on
	Before  time.Time // only output from before this time; not with Follow
	Version string    // only output of this version of the copy
	Tail    int       // only the last lines (within the last MiB of each stream)
	Follow  bool      // go on until ctx ends; wait for a copy that has no output yet
	// Filter gets chunks of whole lines, and returns the data to deliver in their place, or none. Tail then counts the
	// delivered lines, in all output that is kept.
	Filter func(Chunk) []byte
	// HasSecret reports whether the caller masks a part of a line. The read neither begins nor ends inside such a line.
	HasSecret func(line []byte) bool
}

// Read calls fn with the output of a copy in the order in which it was written (see DESIGN.md for the precision). It
// returns at the end of the output, or with Follow when ctx ends. It stops at the first error of fn. If the copy has no
// output on this host, the error is fs.ErrNotExist.
func (s *Store) Read(ctx context.Context, id workload.CopyID, opt ReadOptions, fn func(Chunk) error) error {
	r := s.newReader(id, opt, fn)
	r.refresh()
	// Stop at the present end of the output. Otherwise the read might never catch up with a copy that writes fast.
	r.until, _ = streamEnds(r.order.streams, opt.From)
	if opt.Until != nil {
		r.until = r.until.minPerStream(*opt.Until)
	}

	if !opt.Before.IsZero() {
		r.until = r.until.minPerStream(r.positionOfTime(opt.Before))
	}

	for err := r.begin(ctx, opt); ; err = nil {
		if opt.Follow && opt.Until == nil {
			r.until = maxCursor
		}
		if err == nil {
			err = r.readAvailable(ctx)
		}
		if runs := r.order.runs; err == nil && (!opt.Follow || len(runs) > 0 && runs[len(runs)-1].Exit != "") { // no line will be continued
			err = r.lines.flush(fn)
		}
		if err != nil && !(opt.Follow && errors.Is(err, fs.ErrNotExist)) {
			return fmt.Errorf("read output of %s: %w", id, err)
		}
		if !opt.Follow || !sleep.For(ctx, followEvery) {
			return nil
		}
		r.refresh()
	}
}

// LastRun returns the last output of the copy's process that has just exited, or else of its current process.
func (s *Store) LastRun(id workload.CopyID) (string, error) {
	var last []byte
	r := s.newReader(id, ReadOptions{}, func(c Chunk) error {
		last = append(last, c.Data...)
		return nil
	})
	r.refresh()
	if l := r.order.index; l != nil {
		r.position, r.until = l.lastRunOutputRange()
	}

	for i, st := range r.order.streams {
		end, err := st.end()
		if err != nil {
			return "", fmt.Errorf("read output of %s: %w", id, err)
		}
		r.position.setOffset(i, max(r.position.offset(i), min(end, r.until.offset(i))-lastRunBytes))
	}
	if err := r.readAvailable(context.Background()); err != nil {
		return "", fmt.Errorf("read output of %s: %w", id, err)
	}
	return string(last), nil
}

// tailPosition returns the position that lies the given number of lines before the position end. It reads a small window
// first and widens it only if needed, because it runs right after a restart and must be cheap.
func (s *stream) tailPosition(end int64, lines int) int64 {
	for look := int64(firstTailBytes); ; look = min(8*look, maxTailBytes) {
		from := max(0, end-look)
		buf := make([]byte, end-from)
		bytesRead, at := s.readFullAt(buf, from)
		start := tailStart(buf[:bytesRead], lines)
		if start > 0 || from == 0 || at > from || look == maxTailBytes {
			return at + int64(start)
		}
	}
}

// readFullAt reads the stream into the buffer, starting at the given offset. It returns the number of bytes read and the offset of
// the first one. That offset is later than requested if log rotation has deleted the requested output.
func (s *stream) readFullAt(buf []byte, pos int64) (bytesRead int, actualPos int64) {
	actualPos = pos
	for bytesRead < len(buf) {
		n, got, err := s.readAt(buf[bytesRead:], actualPos+int64(bytesRead))
		if err != nil || n == 0 {
			break
		}
		if bytesRead == 0 {
			actualPos = got // the oldest byte kept may lie later
		}
		bytesRead += n
	}
	return bytesRead, actualPos
}

func tailStart(b []byte, lines int) int {
	i := len(b)
	if i > 0 && b[i-1] == '\n' {
		i--
	}
	for ; lines > 0; lines-- {
		if i = bytes.LastIndexByte(b[:i], '\n'); i < 0 {
			return 0
		}
	}
	return i + 1
}

// streamForReading returns the store's stream if the copy is tracked, so that its lock is shared. Otherwise it returns a
// temporary stream, so that reading leaves no state behind.
func (s *Store) streamForReading(id workload.CopyID, name string) *stream {
	s.mu.Lock()
	defer s.mu.Unlock()
	if st := s.streams[streamKey{id, name}]; st != nil {
		return st
	}
	return s.newStream(id, name)
}
