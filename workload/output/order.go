package output

import (
	"path/filepath"
	"time"

	"github.com/ganglion-mesh/ganglion/workload"
)

// writeOrder gives a reader the order in which a copy wrote to stdout and stderr, as a sequence of marks.
type writeOrder struct {
	path    string // path of the copy's orderFile
	ledger  *ledger
	watched bool // inotify watches the copy, so the order of new output will be recorded
	streams [len(streamNames)]*stream
	marks   []mark        // loaded marks that the reader has not passed yet
	runs    []startRecord // all recorded starts
}

// orderOf reads the current order of a copy's output.
func (s *Store) orderOf(id workload.CopyID, streams [len(streamNames)]*stream) *writeOrder {
	dir := s.Dir(id)
	o := &writeOrder{path: filepath.Join(dir, orderFile), streams: streams}
	o.ledger, o.watched = s.ledgers.lookup(id)
	if l := o.ledger; l != nil {
		s.ledgers.drainEvents(l)
		_ = l.flush() // a full disk loses only the order, not the output
	}
	o.runs = readStarts(dir)
	return o
}

// next returns the first mark after the given position. If none is recorded, it derives one from the file sizes. If waits is
// set and inotify watches the copy, it returns false instead, because an exact mark will be recorded.
func (o *writeOrder) next(at Cursor, waits bool) (m mark, ok bool) {
	for read := false; ; read = true {
		for len(o.marks) > 0 && o.marks[0].at.atMost(at) == o.marks[0].at {
			o.marks = o.marks[1:]
		}
		if len(o.marks) > 0 {
			return o.marks[0], true
		}
		if read {
			break
		}
		o.marks = marksAfter(o.path, func(m mark) bool { return m.at.sum() <= at.sum() })
	}

	if waits && o.watched {
		return mark{}, false
	}
	to, wrote := streamEnds(o.streams, at)
	if to = to.atLeast(at); to == at {
		return mark{}, false
	}
	o.marks = streamGrowth{from: at, to: to, wrote: wrote}.marks(time.Now())
	return o.marks[0], true
}

// positionAt returns the position of the first output that was written at or after t.
func (o *writeOrder) positionAt(t time.Time) (at Cursor) {
	var last mark
	marksAfter(o.path, func(m mark) bool {
		before := m.when.Before(t)
		if before && m.at.sum() >= last.at.sum() {
			last = m
		}
		return before
	})
	for at = last.at; ; {
		m, more := o.next(at, false)
		if !more || !m.when.Before(t) {
			return at
		}
		at = at.atLeast(m.at)
	}
}
