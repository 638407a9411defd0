package output

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/workload"
)

// Limits of one read: a chunk, and how far back Tail looks, at first and at last.
const (
	chunkBytes  = 64 << 10
	glanceBytes = 8 << 10
	tailBytes   = 1 << 20
	lastBytes   = 32 << 10 // of each stream, to find out why a copy has ended
	followEvery = 100 * time.Millisecond
)

// Cursor is a place in a copy's output, in bytes written before it. It stays
// valid when files rotate; a place that is no longer kept means the oldest byte
// that is.
type Cursor struct {
	Stdout int64 `json:"stdout"`
	Stderr int64 `json:"stderr"`
}

// Chunk is a piece of one stream: whole lines, unless a line is longer than a
// chunk or is unfinished.
type Chunk struct {
	Stream  string
	Data    []byte // valid until the callback returns
	Next    Cursor // to go on after this chunk
	Time    time.Time
	Start   int       // 1, 2, … within a placement; 0: not known
	Version string    // of the copy at that start; empty: not known
	Began   time.Time // of that start
	End               // of that start
}

// ReadOptions says what to read. Without Tail and Since it begins at From; the zero From
// is the oldest byte kept.
type ReadOptions struct {
	From    Cursor
	Until   *Cursor   // nil: the end
	Since   time.Time // only output from this time on
	Version string    // only output of this version of the copy
	Tail    int       // only the last lines (within the last MiB of each stream)
	Follow  bool      // go on until ctx ends; wait for a copy that has no output yet
}

// Read calls fn with the output of a copy in the order in which it was written
// (see DESIGN.md for the precision). It returns at the end, or with Follow when
// ctx ends, and with fn's error as soon as there is one. A copy without output
// here is fs.ErrNotExist.
func (s *Store) Read(ctx context.Context, id workload.CopyID, opt ReadOptions, fn func(Chunk) error) error {
	r := s.newReader(id, opt, fn)
	r.refresh()
	r.until, _ = ends(r.order.streams, opt.From) // a copy may write faster than fn takes it
	if opt.Until != nil {
		r.until = r.until.within(*opt.Until)
	}
	for err := r.begin(opt); ; err = nil {
		if opt.Follow && opt.Until == nil {
			r.until = everything
		}
		if err == nil {
			err = r.pass(ctx)
		}
		if err != nil && !(opt.Follow && errors.Is(err, fs.ErrNotExist)) {
			return fmt.Errorf("read output of %s: %w", id, err)
		}
		if !opt.Follow || !pause.For(ctx, followEvery) {
			return nil
		}
		r.refresh()
	}
}

// LastRun returns the end of a copy's output in the run that has just ended, or
// else in the present one.
func (s *Store) LastRun(id workload.CopyID) (string, error) {
	var last []byte
	r := s.newReader(id, ReadOptions{}, func(c Chunk) error {
		last = append(last, c.Data...)
		return nil
	})
	r.refresh()
	if l := r.order.ledger; l != nil {
		r.at, r.until = l.lastRun()
	}
	for i, st := range r.order.streams {
		end, err := st.end()
		if err != nil {
			return "", fmt.Errorf("read output of %s: %w", id, err)
		}
		r.at.set(i, max(r.at.of(i), min(end, r.until.of(i))-lastBytes))
	}
	if err := r.pass(context.Background()); err != nil {
		return "", fmt.Errorf("read output of %s: %w", id, err)
	}
	return string(last), nil
}

// tail is where the last lines before end begin. It looks further back only where
// lines are long: it runs right after a restart and must be cheap.
func (s *stream) tail(end int64, lines int) int64 {
	for look := int64(glanceBytes); ; look = min(8*look, tailBytes) {
		from := max(0, end-look)
		buf := make([]byte, end-from)
		fill, at := s.fill(buf, from)
		start := tailStart(buf[:fill], lines)
		if start > 0 || from == 0 || at > from || look == tailBytes {
			return at + int64(start)
		}
	}
}

// fill reads the kept output from a position on, and returns where that begins.
func (s *stream) fill(buf []byte, pos int64) (fill int, at int64) {
	at = pos
	for fill < len(buf) {
		n, got, err := s.readAt(buf[fill:], at+int64(fill))
		if err != nil || n == 0 {
			break
		}
		if fill == 0 {
			at = got // the oldest byte kept may lie later
		}
		fill += n
	}
	return fill, at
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

// peek returns a stream to read: a tracked one with its lock, else one of its
// own, so that reading leaves nothing behind.
func (s *Store) peek(id workload.CopyID, name string) *stream {
	s.mu.Lock()
	defer s.mu.Unlock()
	if st := s.streams[key{id, name}]; st != nil {
		return st
	}
	return s.newStream(id, name)
}
