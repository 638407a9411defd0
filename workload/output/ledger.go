package output

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/workload"
)

// The files beside the streams of a copy: the order in which it wrote, and its starts.
// Releases that do not know them leave them alone.
const (
	orderFile = "order.log"
	runsFile  = "starts.log"
)

const (
	lumped     = 100 * time.Millisecond // output of one stream within this time is one mark
	turnBytes  = 64 << 10               // most new output that is read to order its lines
	heldMarks  = 1 << 14                // that are kept in memory before they are written
	justEnded  = 5 * time.Second
	orderBytes = 1 << 20   // of orderFile, before old parts of it become coarser
	runsBytes  = 256 << 10 // of runsFile, before all but keptRuns starts are dropped
	keptRuns   = 1000
	sizeReads  = 4 // most reads of the sizes in one update
)

// ledger notes in which order the streams of one copy grow, and where its starts
// lie. The only I/O under mu is reading the sizes of the two files, so that a
// restart can note where it begins. disk is held while the files of the ledger are
// used; it is taken before mu.
type ledger struct {
	id      workload.CopyID
	dir     string // absolute
	streams [len(names)]*stream
	watches [len(names)]int32 // of inotify; guarded by ledgerSet.mu, like the next two
	watched bool
	rush    int // consecutive checks that found much new output

	disk sync.Mutex
	size int64 // of orderFile

	mu      sync.Mutex
	known   bool // last and run are those of the files
	last    mark
	grew    int       // the stream that grew in last; -1: both, or last is on disk
	since   time.Time // when that began
	marks   []mark    // to be written
	runs    []run     // to be written
	run     run       // the last start
	fence   mark      // where the next start begins, if fenced
	fenced  bool
	over    Cursor // end of the last run that has ended
	overAt  time.Time
	overRun Cursor // start of that run
}

func newLedger(s *Store, id workload.CopyID) *ledger {
	l := &ledger{id: id, dir: s.Dir(id), grew: -1}
	for i, name := range names {
		l.streams[i] = s.stream(id, name)
	}
	return l
}

// ends returns how far both streams are now, and when each was last written. A
// stream that is rotating keeps its position from was.
func ends(streams [len(names)]*stream, was Cursor) (to Cursor, wrote [len(names)]time.Time) {
	to = was
	for i, st := range streams {
		pos, at, err := st.grown()
		if err == nil {
			to.set(i, pos)
			wrote[i] = at
		}
	}
	return to, wrote
}

// load reads the ends of the files once.
func (l *ledger) load() {
	l.mu.Lock()
	known := l.known
	l.mu.Unlock()
	if known {
		return
	}
	l.disk.Lock()
	defer l.disk.Unlock()
	marks, size := readTail(filepath.Join(l.dir, orderFile))
	runs, _ := readTail(filepath.Join(l.dir, runsFile))
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.known {
		return
	}
	l.known, l.size = true, size
	if n := len(marks); n > 0 && len(l.marks) == 0 {
		l.last = marks[n-1].mark
	}
	if n := len(runs); n > 0 && l.run.start == 0 {
		l.run = runs[n-1]
	}
}

// update records the growth of the streams, and returns it in bytes.
func (l *ledger) update() (grown int64) {
	return l.updateInTurns(nil, func() []int { return nil })
}

// updateInTurns is update for streams that were written in the order of turns. The copy may
// write while the sizes are read, so they are read again if latest returns more turns.
func (l *ledger) updateInTurns(turns []int, latest func() []int) (grown int64) {
	l.load()
	var from, to Cursor
	var wrote [len(names)]time.Time
	for range sizeReads {
		l.mu.Lock()
		from = l.last.at
		to, wrote = ends(l.streams, from)
		l.mu.Unlock()
		before := len(turns)
		if turns = latest(); len(turns) == before {
			break
		}
	}
	now := time.Now()
	if to.within(from) != from { // the copy has truncated its own file
		l.forget(to.within(from))
		from = from.within(to)
	}
	if to == from {
		return 0
	}
	g := growth{from: from, to: to, wrote: wrote, turns: turns}
	if len(turns) > 2 && to.sum()-from.sum() <= turnBytes {
		for i, st := range l.streams {
			g.text[i] = make([]byte, to.of(i)-from.of(i))
			if n, at := st.fill(g.text[i], from.of(i)); n < len(g.text[i]) || at != from.of(i) {
				g.text = [len(names)][]byte{}
				break
			}
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.last.at != from {
		return 0 // another goroutine has recorded the growth meanwhile
	}
	for _, m := range g.marks(now) {
		l.add(m)
	}
	return to.sum() - from.sum()
}

// add notes one mark. It is called with mu held.
func (l *ledger) add(m mark) {
	if m.when.Before(l.last.when) {
		m.when = l.last.when
	}
	grew := -1
	switch {
	case m.at.Stdout == l.last.at.Stdout:
		grew = 1
	case m.at.Stderr == l.last.at.Stderr:
		grew = 0
	}
	if n := len(l.marks); n > 0 && grew >= 0 && grew == l.grew && m.when.Sub(l.since) < lumped {
		l.marks[n-1].at, l.last.at = m.at, m.at
		return
	}
	l.grew, l.since, l.last = grew, m.when, m
	if len(l.marks) < heldMarks {
		l.marks = append(l.marks, m)
		return
	}
	l.marks[len(l.marks)-1] = m // the disk does not keep up
}

// forget drops the marks of output that is gone because the copy has truncated its
// file.
func (l *ledger) forget(to Cursor) {
	l.disk.Lock()
	defer l.disk.Unlock()
	_ = os.Remove(filepath.Join(l.dir, orderFile)) // a missing file is fine
	_ = l.cutRuns(to)                              // at worst output counts as that of an earlier start
	l.mu.Lock()
	defer l.mu.Unlock()
	l.size, l.marks, l.last.at, l.grew = 0, nil, to, -1
	l.run.at, l.over, l.overRun = l.run.at.within(to), l.over.within(to), l.overRun.within(to)
	l.fence.at = l.fence.at.within(to)
}

// opened notes that a start may follow: later output belongs to that start.
func (l *ledger) opened() {
	l.load()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.fenced {
		l.cut()
	}
}

// ended notes that the copy has ended. It is called between an end and a restart.
func (l *ledger) ended(exit string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cut()
	l.over, l.overAt, l.overRun = l.fence.at, l.fence.when, l.run.at
	if l.run.start > 0 && l.run.Exit == "" {
		l.run.End = End{Exit: exit, Ended: l.fence.when}
		l.runs = append(l.runs, l.run)
	}
}

// cut is called with mu held.
func (l *ledger) cut() {
	to, _ := ends(l.streams, l.last.at)
	l.fence, l.fenced = mark{to, time.Now()}, true
}

// began notes a start of the copy.
func (l *ledger) began(start int, version string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.fenced {
		l.cut()
	}
	r := run{mark: mark{l.fence.at.beyond(l.run.at), time.Now()}, start: start, version: version}
	l.fenced, l.run, l.runs = false, r, append(l.runs, r)
}

// lastRun returns the range of the output of the run that has just ended, or else
// of the current run.
func (l *ledger) lastRun() (from, to Cursor) {
	l.load()
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.overAt) < justEnded {
		return l.overRun, l.over
	}
	to, _ = ends(l.streams, l.last.at)
	return l.run.at, to
}

// flush writes the pending marks and starts. A full disk loses the order, not the
// output.
func (l *ledger) flush() error {
	l.disk.Lock()
	defer l.disk.Unlock()
	l.mu.Lock()
	marks, runs := l.marks, l.runs
	l.marks, l.runs, l.grew = nil, nil, -1
	l.mu.Unlock()
	var err error
	if len(runs) > 0 {
		var b []byte
		for _, r := range runs {
			b = r.appendTo(b)
		}
		var size int64
		if size, err = appendLines(filepath.Join(l.dir, runsFile), b); size > runsBytes {
			err = errors.Join(err, l.dropRuns())
		}
	}
	if len(marks) == 0 {
		return err
	}
	var b []byte
	for _, m := range marks {
		b = m.appendTo(b)
	}
	size, orderErr := appendLines(filepath.Join(l.dir, orderFile), b)
	if l.size = size; l.size > orderBytes {
		orderErr = errors.Join(orderErr, l.thin())
	}
	if errors.Is(orderErr, fs.ErrNotExist) { // the copy has just been purged
		orderErr = nil
	}
	return errors.Join(err, orderErr)
}
