package output

import (
	"path/filepath"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// writeOrder reads a copy's output index, to give a log reader the order in which the copy wrote to stdout and stderr.
type writeOrder struct {
	path    string // path of the copy's orderFile
	index   *outputIndex
	watched bool // inotify watches the copy, so the order of new output will be recorded
	resumes bool // the read continues another one, which may have run ahead in one stream to end a line
	streams [len(streamNames)]*stream
	entries []indexEntry  // loaded index entries that the reader has not passed yet
	runs    []startRecord // all recorded starts
}

// orderOf reads the current order of a copy's output.
func (s *Store) orderOf(id workload.CopyID, streams [len(streamNames)]*stream) *writeOrder {
	dir := s.Dir(id)
	o := &writeOrder{path: filepath.Join(dir, orderFile), streams: streams}
	o.index, o.watched = s.indexes.lookup(id)
	if l := o.index; l != nil {
		s.indexes.processInotifyEvents(l)
		_ = l.flush() // on failure, no output is lost, only the interleaving of stdout and stderr
	}
	o.runs = readStarts(dir)
	return o
}

// entryAfter returns the first index entry after the given position. For output that is not indexed yet, it normally estimates an
// entry from the file sizes. But if the caller can wait and inotify watches the copy, it returns false, because an exact
// entry will be written soon.
func (o *writeOrder) entryAfter(pos Cursor, callerCanWait bool) (entry indexEntry, ok bool) {
	for read := false; ; read = true {
		for len(o.entries) > 0 && o.entries[0].position.minPerStream(pos) == o.entries[0].position {
			o.entries = o.entries[1:]
		}
		if len(o.entries) > 0 {
			return o.entries[0], true
		}
		if read {
			break
		}
		o.entries = searchIndexFile(o.path, func(m indexEntry) bool {
			return m.position.totalBytes() <= pos.totalBytes() && (!o.resumes || m.position.minPerStream(pos) == m.position)
		})
	}

	if callerCanWait && o.watched {
		return indexEntry{}, false
	}
	to, wrote := streamEnds(o.streams, pos)
	if to = to.maxPerStream(pos); to == pos {
		return indexEntry{}, false
	}
	o.entries = outputDelta{from: pos, to: to, writtenAt: wrote}.indexEntries(time.Now())
	return o.entries[0], true
}

// positionAt returns the position of the first output that was written at or after t.
func (o *writeOrder) positionAt(t time.Time) (at Cursor) {
	var last indexEntry
	searchIndexFile(o.path, func(m indexEntry) bool {
		before := m.timestamp.Before(t)
		if before && m.position.totalBytes() >= last.position.totalBytes() {
			last = m
		}
		return before
	})
	for at = last.position; ; {
		m, more := o.entryAfter(at, false)
		if !more || !m.timestamp.Before(t) {
			return at
		}
		at = at.maxPerStream(m.position)
	}
}
