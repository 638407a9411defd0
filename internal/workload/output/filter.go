package output

import (
	"bytes"
	"errors"
	"time"
)

const (
	// maxFilteredLine is the length at which a filter gets a line in pieces.
	maxFilteredLine = 512 << 10
	// maxFilteredTail bounds the memory for the last lines that pass a filter.
	maxFilteredTail = 4 << 20
)

// ErrTailTooLarge is the error of a Read with Filter and Tail, if the lines do not fit into maxFilteredTail.
var ErrTailTooLarge = errors.New("the last matching lines exceed 4 MiB; ask for fewer, or leave out --tail to get all")

// lineFilter joins the pieces of lines, and passes whole lines through ReadOptions.Filter.
type lineFilter struct {
	filter     func(Chunk) []byte
	unfinished [len(streamNames)]Chunk // by stream: the beginning of a line
	position   Cursor                  // behind the last chunk that was added
}

// add takes the next chunk of the copy, and calls fn with the lines that are now complete and pass the filter.
func (f *lineFilter) add(c Chunk, fn func(Chunk) error) error {
	for i, held := range f.unfinished {
		if !held.Began.Equal(c.Began) || held.Start != c.Start { // a line ends with its process
			if err := f.release(i, fn); err != nil {
				return err
			}
		}
	}

	i := 0
	if c.Stream == Stderr {
		i = 1
	}
	f.position = c.Next
	held := &f.unfinished[i]
	complete := c.Data[len(c.Data)-1] == '\n'
	switch {
	case len(held.Data) > 0:
		held.Data = append(held.Data, c.Data...)
	case complete:
		return f.pass(c, fn)
	default:
		*held = c
		held.Data = bytes.Clone(c.Data)
	}
	if complete || len(held.Data) >= maxFilteredLine {
		return f.release(i, fn)
	}
	return nil
}

// flush treats the unfinished lines as complete.
func (f *lineFilter) flush(fn func(Chunk) error) error {
	if err := f.release(0, fn); err != nil {
		return err
	}
	return f.release(1, fn)
}

// release passes on the text that is held for one stream.
func (f *lineFilter) release(i int, fn func(Chunk) error) error {
	held := f.unfinished[i]
	if f.unfinished[i] = (Chunk{}); len(held.Data) == 0 {
		return nil
	}
	return f.pass(held, fn)
}

func (f *lineFilter) pass(c Chunk, fn func(Chunk) error) error {
	if c.Data = f.filter(c); len(c.Data) == 0 {
		return nil
	}
	// A reader that resumes must get the unfinished lines from their beginning.
	for i, held := range f.unfinished {
		c.Next.setOffset(i, f.position.offset(i)-int64(len(held.Data)))
	}
	return fn(c)
}

// positionOfTime returns the position of the first line that was begun at or after t. A buffered program writes blocks that end
// within a line, and the rest of such a line would neither match a pattern nor be masked.
func (r *reader) positionOfTime(t time.Time) Cursor {
	at := r.order.positionAt(t)
	r.order.entries = nil // positionAt has passed entries that the reader may still need

	runEnd := maxCursor
	for _, run := range r.order.runs {
		if run.position.minPerStream(at) != run.position || run.position == at {
			runEnd = run.position
			break
		}
	}

	buf := make([]byte, chunkBytes)
	for i, st := range r.order.streams {
		last := at.offset(i) - 1
		if last < 0 {
			continue
		}
		if n, got := st.readFullAt(buf, last); got == last {
			lineEnd := last + int64(bytes.IndexByte(buf[:n], '\n')) + 1
			at.setOffset(i, max(at.offset(i), min(lineEnd, runEnd.offset(i))))
		}
	}
	return at
}
