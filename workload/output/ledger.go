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

// Files in a copy's output directory. orderFile records the order in which the copy wrote to stdout and stderr, and runsFile
// records the copy's starts. Releases that do not know these files leave them alone.
const (
	orderFile = "order.log"
	runsFile  = "starts.log"
)

const (
	markMergeWindow   = 100 * time.Millisecond // writes to one stream within this time are recorded as one position mark
	maxOrderedBytes   = 64 << 10               // limit on the new output that is read to interleave its lines
	maxPendingMarks   = 1 << 14                // marks kept in memory until the next flush
	recentEndWindow   = 5 * time.Second
	maxOrderFileBytes = 1 << 20   // size of orderFile above which old marks are thinned out
	maxRunsFileBytes  = 256 << 10 // size of runsFile above which only keptRuns starts are kept
	keptRuns          = 1000
	maxSizeReads      = 4 // most reads of the streams' sizes in one update
)

// ledger records in which order stdout and stderr of one copy grow, and at which output position each start begins. The
// only I/O under mu is reading the sizes of the two streams, so that a restart can record its position without waiting.
// diskMu is held while the ledger's files are used; it is taken before mu.
type ledger struct {
	id         workload.CopyID
	dir        string // absolute
	streams    [len(streamNames)]*stream
	watches    [len(streamNames)]int32 // inotify watch descriptors; ledgerSet.mu guards them, watched and busyChecks
	watched    bool
	busyChecks int // consecutive checks that found much new output

	diskMu sync.Mutex
	size   int64 // size of orderFile, in bytes

	mu          sync.Mutex
	loaded      bool // the latest mark and the latest start have been read from disk
	last        mark
	grew        int           // index of the stream that grew in the last mark; -1 if both did, or after a flush
	since       time.Time     // when the last mark was added
	marks       []mark        // position marks that are not yet written to disk
	runs        []startRecord // start records that are not yet written to disk
	run         startRecord   // record of the copy's latest start
	boundary    mark          // output position at which the copy's next start begins; valid if hasBoundary
	hasBoundary bool
	endedUntil  Cursor // where the output of the most recently exited run ends
	endedAt     time.Time
	endedFrom   Cursor // where the output of the most recently exited run begins
}

func newLedger(s *Store, id workload.CopyID) *ledger {
	l := &ledger{id: id, dir: s.Dir(id), grew: -1}
	for i, name := range streamNames {
		l.streams[i] = s.stream(id, name)
	}
	return l
}

// streamEnds returns the current end positions of stdout and stderr, and when each was last written. For a stream that is
// being rotated, it returns the position in the given cursor.
func streamEnds(streams [len(streamNames)]*stream, was Cursor) (to Cursor, wrote [len(streamNames)]time.Time) {
	to = was
	for i, st := range streams {
		pos, at, err := st.tryEndPosition()
		if err == nil {
			to.setOffset(i, pos)
			wrote[i] = at
		}
	}
	return to, wrote
}

// load reads the last mark and the last start from the ledger's files, unless that is already done.
func (l *ledger) load() {
	l.mu.Lock()
	known := l.loaded
	l.mu.Unlock()
	if known {
		return
	}

	l.diskMu.Lock()
	defer l.diskMu.Unlock()
	marks, size := readTail(filepath.Join(l.dir, orderFile))
	runs, _ := readTail(filepath.Join(l.dir, runsFile))
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.loaded {
		return
	}

	l.loaded, l.size = true, size
	if n := len(marks); n > 0 && len(l.marks) == 0 {
		l.last = marks[n-1].mark
	}
	if n := len(runs); n > 0 && l.run.start == 0 {
		l.run = runs[n-1]
	}
}

// update records the growth of the streams, and returns it in bytes.
func (l *ledger) update() (grown int64) {
	return l.updateWithWriteOrder(nil, func() []int { return nil })
}

// updateWithWriteOrder records how much stdout and stderr have grown, and returns the total in bytes. turns lists stream indexes in
// the order of the copy's writes, and the function latest returns an up-to-date list. If the list has grown while the sizes
// were read, they are read again.
func (l *ledger) updateWithWriteOrder(turns []int, latest func() []int) (grown int64) {
	l.load()
	var from, to Cursor
	var wrote [len(streamNames)]time.Time
	for range maxSizeReads {
		l.mu.Lock()
		from = l.last.at
		to, wrote = streamEnds(l.streams, from)
		l.mu.Unlock()
		before := len(turns)
		if turns = latest(); len(turns) == before {
			break
		}
	}

	now := time.Now()
	if to.atMost(from) != from { // the copy has truncated its own file
		l.forgetTruncated(to.atMost(from))
		from = from.atMost(to)
	}
	if to == from {
		return 0
	}

	// If the copy alternated between stdout and stderr, the new text is needed to match its lines to those writes.
	g := streamGrowth{from: from, to: to, wrote: wrote, turns: turns}
	if len(turns) > 2 && to.sum()-from.sum() <= maxOrderedBytes {
		for i, st := range l.streams {
			g.text[i] = make([]byte, to.offset(i)-from.offset(i))
			if n, at := st.fill(g.text[i], from.offset(i)); n < len(g.text[i]) || at != from.offset(i) {
				g.text = [len(streamNames)][]byte{}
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

// add appends a mark to the pending ones, or merges it into the last if the same stream grew again shortly after. The
// caller holds mu.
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
	if n := len(l.marks); n > 0 && grew >= 0 && grew == l.grew && m.when.Sub(l.since) < markMergeWindow {
		l.marks[n-1].at, l.last.at = m.at, m.at
		return
	}

	l.grew, l.since, l.last = grew, m.when, m
	if len(l.marks) < maxPendingMarks {
		l.marks = append(l.marks, m)
		return
	}
	l.marks[len(l.marks)-1] = m // the disk does not keep up: overwrite the newest pending mark
}

// forgetTruncated drops the marks of output that is gone because the copy has truncated its
// file.
func (l *ledger) forgetTruncated(to Cursor) {
	l.diskMu.Lock()
	defer l.diskMu.Unlock()
	_ = os.Remove(filepath.Join(l.dir, orderFile)) // a missing file is fine
	_ = l.clampStartPositions(to)                  // on failure, some output is at worst attributed to an earlier start
	l.mu.Lock()
	defer l.mu.Unlock()
	l.size, l.marks, l.last.at, l.grew = 0, nil, to, -1
	l.run.at, l.endedUntil, l.endedFrom = l.run.at.atMost(to), l.endedUntil.atMost(to), l.endedFrom.atMost(to)
	l.boundary.at = l.boundary.at.atMost(to)
}

// recordOpen records that the copy's output was opened for a new start, so that later output is attributed to that start.
func (l *ledger) recordOpen() {
	l.load()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.hasBoundary {
		l.markNextStartPosition()
	}
}

// recordEnd records that the copy has ended. It is called between an exit and the restart.
func (l *ledger) recordEnd(exit string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.markNextStartPosition()
	l.endedUntil, l.endedAt, l.endedFrom = l.boundary.at, l.boundary.when, l.run.at
	if l.run.start > 0 && l.run.Exit == "" {
		l.run.End = End{Exit: exit, Ended: l.boundary.when}
		l.runs = append(l.runs, l.run)
	}
}

// markNextStartPosition makes the current end of the output the place where the next start begins. The caller holds mu.
func (l *ledger) markNextStartPosition() {
	to, _ := streamEnds(l.streams, l.last.at)
	l.boundary, l.hasBoundary = mark{to, time.Now()}, true
}

// recordStart records a start of the copy.
func (l *ledger) recordStart(start int, version string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.hasBoundary {
		l.markNextStartPosition()
	}
	r := startRecord{mark: mark{l.boundary.at.atLeast(l.run.at), time.Now()}, start: start, version: version}
	l.hasBoundary, l.run, l.runs = false, r, append(l.runs, r)
}

// lastRunOutputRange returns the range of the output of the run that has just ended, or else
// of the current run.
func (l *ledger) lastRunOutputRange() (from, to Cursor) {
	l.load()
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.endedAt) < recentEndWindow {
		return l.endedFrom, l.endedUntil
	}
	to, _ = streamEnds(l.streams, l.last.at)
	return l.run.at, to
}

// flush writes the pending marks and starts to disk. If the disk is full, only the order of the output is lost, not the
// output.
func (l *ledger) flush() error {
	l.diskMu.Lock()
	defer l.diskMu.Unlock()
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
		if size, err = appendLines(filepath.Join(l.dir, runsFile), b); size > maxRunsFileBytes {
			err = errors.Join(err, l.dropOldRuns())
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
	if l.size = size; l.size > maxOrderFileBytes {
		orderErr = errors.Join(orderErr, l.compactOrderFile())
	}
	if errors.Is(orderErr, fs.ErrNotExist) { // the copy has just been purged
		orderErr = nil
	}
	return errors.Join(err, orderErr)
}
