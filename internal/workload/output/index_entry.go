package output

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// indexEntry records the offsets that a copy's stdout and stderr had reached at one moment. Readers get the output between two
// entries as stdout first, then stderr. Entries are placed so that this matches the real order as closely as it is known.
type indexEntry struct {
	position  Cursor
	timestamp time.Time // when stdout and stderr reached the recorded offsets, to the millisecond
}

// startRecord describes one execution of a copy, from a start or restart until the exit. The embedded index entry gives the
// position at which its output begins. That output ends at the position in the next record.
type startRecord struct {
	indexEntry
	start   int // 1 for the first start after the copy was placed, then counting restarts
	version string
	ProcessExit
}

func (c Cursor) offset(i int) int64 {
	if i == 0 {
		return c.Stdout
	}
	return c.Stderr
}

func (c *Cursor) setOffset(i int, pos int64) {
	if i == 0 {
		c.Stdout = pos
	} else {
		c.Stderr = pos
	}
}

// totalBytes returns the stdout offset plus the stderr offset. Offsets only grow, so of two cursors for the same copy, the later
// one has the larger total.
func (c Cursor) totalBytes() int64 { return c.Stdout + c.Stderr }

// minPerStream returns the minimum of both cursors, for each stream.
func (c Cursor) minPerStream(o Cursor) Cursor {
	return Cursor{min(c.Stdout, o.Stdout), min(c.Stderr, o.Stderr)}
}

// maxPerStream returns the maximum of both cursors, for each stream.
func (c Cursor) maxPerStream(o Cursor) Cursor {
	return Cursor{max(c.Stdout, o.Stdout), max(c.Stderr, o.Stderr)}
}

// appendTo appends the index entry to b as one line: Unix time in milliseconds, stdout offset, stderr offset. A later
// release may add fields.
func (e indexEntry) appendTo(b []byte) []byte {
	b = strconv.AppendInt(b, e.timestamp.UnixMilli(), 10)
	b = append(b, ' ')
	b = strconv.AppendInt(b, e.position.Stdout, 10)
	b = append(b, ' ')
	b = strconv.AppendInt(b, e.position.Stderr, 10)
	return append(b, '\n')
}

// appendTo appends the record to b as one line: start time, stdout offset, stderr offset, start number and version. If the
// process has exited, the exit time and exit status follow.
func (r startRecord) appendTo(b []byte) []byte {
	b = r.indexEntry.appendTo(b)
	b = append(b[:len(b)-1], ' ')
	b = strconv.AppendInt(b, int64(r.start), 10)
	if r.version != "" {
		b = append(append(b, ' '), r.version...)
	}
	if r.version != "" && r.Exit != "" {
		b = fmt.Appendf(b, " %d %s", r.Ended.UnixMilli(), r.Exit)
	}
	return append(b, '\n')
}

// parseIndexLine parses a line of orderFile or runsFile. It reports false for a damaged line.
func parseIndexLine(line string) (r startRecord, ok bool) {
	fields := strings.Fields(line)
	if len(fields) < 3 {
		return startRecord{}, false
	}
	var n [3]int64
	for i := range n {
		v, err := strconv.ParseInt(fields[i], 10, 64)
		if err != nil || v < 0 || v > 1<<60 {
			return startRecord{}, false
		}
		n[i] = v
	}

	r.indexEntry = indexEntry{position: Cursor{n[1], n[2]}, timestamp: time.UnixMilli(n[0])}
	if len(fields) > 3 {
		if v, err := strconv.ParseInt(fields[3], 10, 32); err == nil && v > 0 {
			r.start = int(v)
		}
	}
	if len(fields) > 4 {
		r.version = fields[4]
	}
	if len(fields) > 6 {
		if ms, err := strconv.ParseInt(fields[5], 10, 64); err == nil {
			r.ProcessExit = ProcessExit{Exit: fields[6], Ended: time.UnixMilli(ms)}
		}
	}
	return r, true
}

// parseIndexLines parses an index file. It skips lines that are damaged or whose offsets go backwards. A process is
// recorded twice, when it starts and again when it exits; the second record replaces the first.
func parseIndexLines(b []byte) (records []startRecord) {
	var last Cursor
	for line := range strings.Lines(string(b)) {
		if r, ok := parseIndexLine(line); ok && strings.HasSuffix(line, "\n") && r.position.maxPerStream(last) == r.position {
			if n := len(records) - 1; n >= 0 && r.Exit != "" && records[n].Exit == "" && records[n].start == r.start && records[n].timestamp.Equal(r.timestamp) {
				records = records[:n]
			}
			records, last = append(records, r), r.position
		}
	}
	return records
}

// outputDelta is the change of both streams between two checks.
type outputDelta struct {
	from, to   Cursor
	writtenAt  [2]time.Time // time of the last write to stdout and to stderr
	writeOrder []int        // stream indexes in the order of the copy's writes, if that is known
	text       [2][]byte    // new output of each stream; read only if the streams alternated
}

// indexEntries returns the index entries that put the new output in order. If the copy alternated between stdout and stderr, it is
// assumed to have switched after each line (see interleaveLines). Otherwise the stream that was written first comes first.
func (d outputDelta) indexEntries(now time.Time) []indexEntry {
	now = now.Truncate(time.Millisecond)
	at := func(t time.Time) time.Time {
		if t.IsZero() || t.After(now) {
			return now
		}
		return t.Truncate(time.Millisecond)
	}

	both := d.to.Stdout > d.from.Stdout && d.to.Stderr > d.from.Stderr
	if !both {
		i := 0
		if d.to.Stderr > d.from.Stderr {
			i = 1
		}
		return []indexEntry{{d.to, at(d.writtenAt[i])}}
	}

	if len(d.writeOrder) > 2 && d.text[0] != nil && d.text[1] != nil {
		return d.interleaveLines(now)
	}

	first := 0
	switch {
	case len(d.writeOrder) > 0:
		first = d.writeOrder[0]
	case d.writtenAt[1].Before(d.writtenAt[0]):
		first = 1
	}
	if first == 0 {
		return []indexEntry{{Cursor{d.to.Stdout, d.from.Stderr}, at(d.writtenAt[0])}, {d.to, at(d.writtenAt[1])}}
	}
	return []indexEntry{{Cursor{d.from.Stdout, d.to.Stderr}, at(d.writtenAt[1])}, {d.to, at(d.writtenAt[0])}}
}

// interleaveLines estimates the order of the new stdout and stderr lines, and returns it as index entries. The sequence of
// writes is known, but not their sizes. So it assumes one line per write, and matches lines to writes from the end. Leftover
// lines go to the stream's first write, because earlier writes may have gone unobserved.
func (d outputDelta) interleaveLines(now time.Time) (entries []indexEntry) {
	unmatchedWrites := [2]int{} // for each stream, the number of writes not yet matched to a line
	for _, i := range d.writeOrder {
		unmatchedWrites[i]++
	}

	place := d.to
	for _, i := range slices.Backward(d.writeOrder) {
		unmatchedWrites[i]--
		text := d.text[i]
		from := 0
		if unmatchedWrites[i] > 0 {
			from = bytes.LastIndexByte(bytes.TrimSuffix(text, []byte("\n")), '\n') + 1
		}
		if from == len(text) {
			continue
		}
		d.text[i] = text[:from]
		entries = append(entries, indexEntry{place, now})
		place.setOffset(i, place.offset(i)-int64(len(text)-from))
	}
	slices.Reverse(entries)
	return entries
}
