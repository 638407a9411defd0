package output

import (
	"path/filepath"
	"time"

	"github.com/ganglion-mesh/ganglion/workload"
)

// writeOrder reads a copy's output index, to give a log reader the order in which the copy wrote to stdout and stderr.
type writeOrder struct {
	path    string // path of the copy's orderFile
	ledger  *ledger
	watched bool // inotify watches the copy, so the order of new output will be recorded
	streams [len(streamNames)]*stream
	marks   []mark        // loaded index entries that the reader has not passed yet
	runs    []startRecord // all recorded starts
}

// orderOf reads the current order of a copy's output.
func (s *Store) orderOf(id workload.CopyID, streams [len(streamNames)]*stream) *writeOrder {
	dir := s.Dir(id)
	o := &writeOrder{path: filepath.Join(dir, orderFile), streams: streams}
	o.ledger, o.watched = s.ledgers.lookup(id)
	if l := o.ledger; l != nil {
		s.ledgers.drainEvents(l)
		_ = l.flush() // on failure, no output is lost, only the interleaving of stdout and stderr
	}
	o.runs = readStarts(dir)
	return o
}

// next returns the first index entry after the given position. For output that is not indexed yet, it normally estimates an
// entry from the file sizes. But if the caller can wait and inotify watches the copy, it returns false, because an exact
// entry will be written soon.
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
