package output

import (
	"path/filepath"
	"time"

	"github.com/ganglion-mesh/ganglion/workload"
)

// order is a reader's view of the order in which a copy wrote.
type order struct {
	path    string // of the file of marks
	ledger  *ledger
	watched bool // inotify events put new output in order
	streams [len(names)]*stream
	marks   []mark // the next ones
	runs    []run  // all
}

// orderOf reads the current order of a copy's output.
func (s *Store) orderOf(id workload.CopyID, streams [len(names)]*stream) *order {
	dir := s.Dir(id)
	o := &order{path: filepath.Join(dir, orderFile), streams: streams}
	o.ledger, o.watched = s.ledgers.lookup(id)
	if l := o.ledger; l != nil {
		s.ledgers.drainEvents(l)
		_ = l.flush() // a full disk costs the order, not the output
	}
	o.runs = readStarts(dir)
	return o
}

// next returns the next mark that a reader at a place has not reached. If none is
// recorded, it derives one from the file sizes, unless waits is set and the
// watcher will record one.
func (o *order) next(at Cursor, waits bool) (m mark, ok bool) {
	for read := false; ; read = true {
		for len(o.marks) > 0 && o.marks[0].at.within(at) == o.marks[0].at {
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
	to, wrote := ends(o.streams, at)
	if to = to.beyond(at); to == at {
		return mark{}, false
	}
	o.marks = growth{from: at, to: to, wrote: wrote}.marks(time.Now())
	return o.marks[0], true
}

// since is the place at which the output of a time begins.
func (o *order) since(t time.Time) (at Cursor) {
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
		at = at.beyond(m.at)
	}
}
