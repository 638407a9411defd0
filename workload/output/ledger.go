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
	markMergeWindow = 100 * time.Millisecond // writes to the same stream within this time share one index entry
	// maxOrderedBytes is how much new output one update reads at most to work out the order of stdout and stderr lines.
	maxOrderedBytes   = 64 << 10
	maxPendingMarks   = 1 << 14 // maximum number of index entries buffered in memory between flushes
	recentEndWindow   = 5 * time.Second
	maxOrderFileBytes = 1 << 20   // size at which order.log is compacted by dropping some of its old entries
	maxRunsFileBytes  = 256 << 10 // size at which the oldest records are dropped from starts.log
	keptRuns          = 1000
	maxSizeReads      = 4 // maximum attempts to measure stdout and stderr while the copy keeps writing
)

// ledger is an index of one copy's output. It lets readers interleave stdout and stderr in the order written, and find the
// output of each run of the copy. Lock diskMu, which guards the index files, before mu. The only I/O allowed under mu is
// reading the two stream sizes, so that a restart never waits for the disk.
type ledger struct {
	id         workload.CopyID
	dir        string // absolute
	streams    [len(streamNames)]*stream
	watches    [len(streamNames)]int32 // inotify watch descriptors. This field and the next two are guarded by ledgerSet.mu.
	watched    bool
	busyChecks int // consecutive checks that found much new output

	diskMu sync.Mutex
	size   int64 // size of orderFile, in bytes

	mu     sync.Mutex
	loaded bool // whether the newest entries of the index files have been read from disk
	last   mark
	// grownStream is the stream that the newest index entry is for: 0 for stdout, 1 for stderr. It is -1 for both, and after
	// a flush.
	grew        int
	since       time.Time     // when the newest index entry was added
	marks       []mark        // index entries that are not yet written to disk
	runs        []startRecord // start records that are not yet written to disk
	run         startRecord   // record of the copy's latest start
	boundary    mark          // position at which the output of the copy's next run begins; valid if hasBoundary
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

// load restores the last recorded stdout and stderr offsets, and the record of the copy's latest run, from the index files.
// It reads them only once.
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

// updateWithWriteOrder adds the copy's new output to the index, and returns its size in bytes. The write order lists the
// stream of each write: 0 for stdout, 1 for stderr. The callback returns that list up to date. If it shows that the copy
// wrote while the streams were being measured, they are measured again.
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

	// If the copy alternated between stdout and stderr, the sizes alone do not show where it switched. Read the new output,
	// so that it can be split at line ends.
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

// add buffers an index entry for the next flush. It merges the entry into the previous one if both are for the same stream
// and close in time. The caller holds mu.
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
	l.marks[len(l.marks)-1] = m // the buffer is full because the disk is slow: overwrite the newest entry
}

// forgetTruncated resets the index after the copy has truncated its own output file. It discards the recorded write order,
// and lowers all stored offsets to the new end of the output.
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

// markNextStartPosition remembers the current end of the output. Anything written after it belongs to the copy's next run.
// The caller holds mu.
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

// flush appends the buffered entries to the index files. A failure, such as a full disk, loses only index data and none of
// the output itself.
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
