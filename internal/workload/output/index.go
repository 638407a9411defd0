package output

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Files in a copy's output directory. orderFile records the order in which the copy wrote to stdout and stderr, and runsFile
// records the copy's starts. Releases that do not know these files leave them alone.
const (
	orderFile = "order.log"
	runsFile  = "starts.log"
)

const (
	entryMergeWindow = 100 * time.Millisecond // writes to the same stream within this time share one index entry
	// maxOrderedBytes is how much new output one update reads at most to work out the order of stdout and stderr lines.
	maxOrderedBytes   = 64 << 10
	maxPendingEntries = 1 << 14 // maximum number of index entries buffered in memory between flushes
	recentEndWindow   = 5 * time.Second
	maxOrderFileBytes = 1 << 20   // size at which order.log is compacted by dropping some of its old entries
	maxRunsFileBytes  = 256 << 10 // size at which the oldest records are dropped from starts.log
	keptRuns          = 1000
	maxSizeReads      = 4 // maximum attempts to measure stdout and stderr while the copy keeps writing
)

// outputIndex is an index of one copy's output. It lets readers interleave stdout and stderr in the order written, and find the
// output of each run of the copy. Lock diskMu, which guards the index files, before mu. The only I/O allowed under mu is
// reading the two stream sizes, so that a restart never waits for the disk.
type outputIndex struct {
	id         workload.CopyID
	dir        string // absolute
	streams    [len(streamNames)]*stream
	watches    [len(streamNames)]int32 // inotify watch descriptors. This field and the next two are guarded by outputIndexSet.mu.
	watched    bool
	busyChecks int // consecutive checks that found much new output

	diskMu sync.Mutex
	size   int64 // size of orderFile, in bytes

	mu     sync.Mutex
	loaded bool // whether the newest entries of the index files have been read from disk
	last   indexEntry
	// grownStream is the stream that the newest index entry is for: 0 for stdout, 1 for stderr. It is -1 for both, and after
	// a flush.
	grownStream    int
	lastEntryAt    time.Time     // when the newest index entry was added
	pendingEntries []indexEntry  // index entries that are not yet written to disk
	pendingRuns    []startRecord // start records that are not yet written to disk
	run            startRecord   // record of the copy's latest start
	boundary       indexEntry    // position at which the output of the copy's next run begins; valid if hasBoundary
	hasBoundary    bool
	endedUntil     Cursor // where the output of the most recently exited run ends
	endedAt        time.Time
	endedFrom      Cursor // where the output of the most recently exited run begins
}

func newOutputIndex(s *Store, id workload.CopyID) *outputIndex {
	l := &outputIndex{id: id, dir: s.Dir(id), grownStream: -1}
	for i, name := range streamNames {
		l.streams[i] = s.stream(id, name)
	}
	return l
}

// streamEnds returns the current end positions of stdout and stderr, and when each was last written. For a stream that is
// being rotated, it returns the position in the given cursor.
func streamEnds(streams [len(streamNames)]*stream, fallback Cursor) (ends Cursor, writtenAt [len(streamNames)]time.Time) {
	ends = fallback
	for i, st := range streams {
		pos, at, err := st.tryEndPosition()
		if err == nil {
			ends.setOffset(i, pos)
			writtenAt[i] = at
		}
	}
	return ends, writtenAt
}

// load restores the last recorded stdout and stderr offsets, and the record of the copy's latest run, from the index files.
// It reads them only once.
func (o *outputIndex) load() {
	o.mu.Lock()
	known := o.loaded
	o.mu.Unlock()
	if known {
		return
	}

	o.diskMu.Lock()
	defer o.diskMu.Unlock()
	entries, size := readTail(filepath.Join(o.dir, orderFile))
	runs, _ := readTail(filepath.Join(o.dir, runsFile))
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.loaded {
		return
	}

	o.loaded, o.size = true, size
	if n := len(entries); n > 0 && len(o.pendingEntries) == 0 {
		o.last = entries[n-1].indexEntry
	}
	if n := len(runs); n > 0 && o.run.start == 0 {
		o.run = runs[n-1]
	}
}

// update records the growth of the streams, and returns it in bytes.
func (o *outputIndex) update() (newBytes int64) {
	return o.updateWithWriteOrder(nil, func() []int { return nil })
}

// updateWithWriteOrder adds the copy's new output to the index, and returns its size in bytes. The write order lists the
// stream of each write: 0 for stdout, 1 for stderr. The callback returns that list up to date. If it shows that the copy
// wrote while the streams were being measured, they are measured again.
func (o *outputIndex) updateWithWriteOrder(writeOrder []int, refreshWriteOrder func() []int) (newBytes int64) {
	o.load()
	var from, to Cursor
	var wrote [len(streamNames)]time.Time
	for range maxSizeReads {
		o.mu.Lock()
		from = o.last.position
		to, wrote = streamEnds(o.streams, from)
		o.mu.Unlock()
		before := len(writeOrder)
		if writeOrder = refreshWriteOrder(); len(writeOrder) == before {
			break
		}
	}

	now := time.Now()
	if to.minPerStream(from) != from { // the copy has truncated its own file
		o.forgetTruncated(to.minPerStream(from))
		from = from.minPerStream(to)
	}
	if to == from {
		return 0
	}

	// If the copy alternated between stdout and stderr, the sizes alone do not show where it switched. Read the new output,
	// so that it can be split at line ends.
	g := outputDelta{from: from, to: to, writtenAt: wrote, writeOrder: writeOrder}
	if len(writeOrder) > 2 && to.totalBytes()-from.totalBytes() <= maxOrderedBytes {
		for i, st := range o.streams {
			g.text[i] = make([]byte, to.offset(i)-from.offset(i))
			if n, at := st.readFullAt(g.text[i], from.offset(i)); n < len(g.text[i]) || at != from.offset(i) {
				g.text = [len(streamNames)][]byte{}
				break
			}
		}
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	if o.last.position != from {
		return 0 // another goroutine has recorded the growth meanwhile
	}
	for _, m := range g.indexEntries(now) {
		o.add(m)
	}
	return to.totalBytes() - from.totalBytes()
}

// add buffers an index entry for the next flush. It merges the entry into the previous one if both are for the same stream
// and close in time. The caller holds mu.
func (o *outputIndex) add(entry indexEntry) {
	if entry.timestamp.Before(o.last.timestamp) {
		entry.timestamp = o.last.timestamp
	}

	grew := -1
	switch {
	case entry.position.Stdout == o.last.position.Stdout:
		grew = 1
	case entry.position.Stderr == o.last.position.Stderr:
		grew = 0
	}
	if n := len(o.pendingEntries); n > 0 && grew >= 0 && grew == o.grownStream && entry.timestamp.Sub(o.lastEntryAt) < entryMergeWindow {
		o.pendingEntries[n-1].position, o.last.position = entry.position, entry.position
		return
	}

	o.grownStream, o.lastEntryAt, o.last = grew, entry.timestamp, entry
	if len(o.pendingEntries) < maxPendingEntries {
		o.pendingEntries = append(o.pendingEntries, entry)
		return
	}
	o.pendingEntries[len(o.pendingEntries)-1] = entry // the buffer is full because the disk is slow: overwrite the newest entry
}

// forgetTruncated resets the index after the copy has truncated its own output file. It discards the recorded write order,
// and lowers all stored offsets to the new end of the output.
func (o *outputIndex) forgetTruncated(newEnd Cursor) {
	o.diskMu.Lock()
	defer o.diskMu.Unlock()
	_ = os.Remove(filepath.Join(o.dir, orderFile)) // a missing file is fine
	_ = o.clampRunOffsets(newEnd)                  // on failure, some output is at worst attributed to an earlier start
	o.mu.Lock()
	defer o.mu.Unlock()
	o.size, o.pendingEntries, o.last.position, o.grownStream = 0, nil, newEnd, -1
	o.run.position, o.endedUntil, o.endedFrom = o.run.position.minPerStream(newEnd), o.endedUntil.minPerStream(newEnd), o.endedFrom.minPerStream(newEnd)
	o.boundary.position = o.boundary.position.minPerStream(newEnd)
}

// prepareForNextRun records that the copy's output was opened for a new start, so that later output is attributed to that start.
func (o *outputIndex) prepareForNextRun() {
	o.load()
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.hasBoundary {
		o.markRunBoundary()
	}
}

// recordCopyExit records that the copy has ended. It is called between an exit and the restart.
func (o *outputIndex) recordCopyExit(exit string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.markRunBoundary()
	o.endedUntil, o.endedAt, o.endedFrom = o.boundary.position, o.boundary.timestamp, o.run.position
	if o.run.start > 0 && o.run.Exit == "" {
		o.run.ProcessExit = ProcessExit{Exit: exit, Ended: o.boundary.timestamp}
		o.pendingRuns = append(o.pendingRuns, o.run)
	}
}

// markRunBoundary remembers the current end of the output. Anything written after it belongs to the copy's next run.
// The caller holds mu.
func (o *outputIndex) markRunBoundary() {
	to, _ := streamEnds(o.streams, o.last.position)
	o.boundary, o.hasBoundary = indexEntry{to, time.Now()}, true
}

// recordStart records a start of the copy.
func (o *outputIndex) recordStart(startNumber int, version string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.hasBoundary {
		o.markRunBoundary()
	}
	r := startRecord{indexEntry: indexEntry{o.boundary.position.maxPerStream(o.run.position), time.Now()}, start: startNumber, version: version}
	o.hasBoundary, o.run, o.pendingRuns = false, r, append(o.pendingRuns, r)
}

// lastRunOutputRange returns the range of the output of the run that has just ended, or else
// of the current run.
func (o *outputIndex) lastRunOutputRange() (from, to Cursor) {
	o.load()
	o.mu.Lock()
	defer o.mu.Unlock()
	if time.Since(o.endedAt) < recentEndWindow {
		return o.endedFrom, o.endedUntil
	}
	to, _ = streamEnds(o.streams, o.last.position)
	return o.run.position, to
}

// flush appends the buffered entries to the index files. A failure, such as a full disk, loses only index data and none of
// the output itself.
func (o *outputIndex) flush() error {
	o.diskMu.Lock()
	defer o.diskMu.Unlock()
	o.mu.Lock()
	entries, runs := o.pendingEntries, o.pendingRuns
	o.pendingEntries, o.pendingRuns, o.grownStream = nil, nil, -1
	o.mu.Unlock()

	var err error
	if len(runs) > 0 {
		var b []byte
		for _, r := range runs {
			b = r.appendTo(b)
		}
		var size int64
		if size, err = appendLines(filepath.Join(o.dir, runsFile), b); size > maxRunsFileBytes {
			err = errors.Join(err, o.dropOldRuns())
		}
	}

	if len(entries) == 0 {
		return err
	}
	var b []byte
	for _, m := range entries {
		b = m.appendTo(b)
	}
	size, orderErr := appendLines(filepath.Join(o.dir, orderFile), b)
	if o.size = size; o.size > maxOrderFileBytes {
		orderErr = errors.Join(orderErr, o.compactIndexFile())
	}
	if errors.Is(orderErr, fs.ErrNotExist) { // the copy has just been purged
		orderErr = nil
	}
	return errors.Join(err, orderErr)
}
