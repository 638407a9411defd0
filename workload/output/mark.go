package output

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// mark records the offsets that a copy's stdout and stderr had reached at one moment. Readers get the output between two
// entries as stdout first, then stderr. Entries are placed so that this matches the real order as closely as it is known.
type mark struct {
	at   Cursor
	when time.Time // when stdout and stderr reached the recorded offsets, to the millisecond
}

// startRecord describes one execution of a copy, from a start or restart until the exit. The embedded index entry gives the
// position at which its output begins. That output ends at the position in the next record.
type startRecord struct {
	mark
	start   int // 1 for the first start after the copy was placed, then counting restarts
	version string
	End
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

// sum returns the stdout offset plus the stderr offset. Offsets only grow, so of two cursors for the same copy, the later
// one has the larger total.
func (c Cursor) sum() int64 { return c.Stdout + c.Stderr }

// atMost returns the minimum of both cursors, for each stream.
func (c Cursor) atMost(o Cursor) Cursor {
	return Cursor{min(c.Stdout, o.Stdout), min(c.Stderr, o.Stderr)}
}

// atLeast returns the maximum of both cursors, for each stream.
func (c Cursor) atLeast(o Cursor) Cursor {
	return Cursor{max(c.Stdout, o.Stdout), max(c.Stderr, o.Stderr)}
}

// appendTo appends the index entry to b as one line: Unix time in milliseconds, stdout offset, stderr offset. A later
// release may add fields.
func (m mark) appendTo(b []byte) []byte {
	b = strconv.AppendInt(b, m.when.UnixMilli(), 10)
	b = append(b, ' ')
	b = strconv.AppendInt(b, m.at.Stdout, 10)
	b = append(b, ' ')
	b = strconv.AppendInt(b, m.at.Stderr, 10)
	return append(b, '\n')
}

// appendTo appends the record to b as one line: start time, stdout offset, stderr offset, start number and version. If the
// process has exited, the exit time and exit status follow.
func (r startRecord) appendTo(b []byte) []byte {
	b = r.mark.appendTo(b)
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

// parseLedgerLine parses a line of orderFile or runsFile. It reports false for a damaged line.
func parseLedgerLine(line string) (r startRecord, ok bool) {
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

	r.mark = mark{at: Cursor{n[1], n[2]}, when: time.UnixMilli(n[0])}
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
			r.End = End{Exit: fields[6], Ended: time.UnixMilli(ms)}
		}
	}
	return r, true
}

// parseLedgerLines parses an index file. It skips lines that are damaged or whose offsets go backwards. A process is
// recorded twice, when it starts and again when it exits; the second record replaces the first.
func parseLedgerLines(b []byte) (runs []startRecord) {
	var last Cursor
	for line := range strings.Lines(string(b)) {
		if r, ok := parseLedgerLine(line); ok && strings.HasSuffix(line, "\n") && r.at.atLeast(last) == r.at {
			if n := len(runs) - 1; n >= 0 && r.Exit != "" && runs[n].Exit == "" && runs[n].start == r.start && runs[n].when.Equal(r.when) {
				runs = runs[:n]
			}
			runs, last = append(runs, r), r.at
		}
	}
	return runs
}

// streamGrowth is the change of both streams between two checks.
type streamGrowth struct {
	from, to Cursor
	wrote    [2]time.Time // time of the last write to stdout and to stderr
	turns    []int        // stream indexes in the order of the copy's writes, if that is known
	text     [2][]byte    // new output of each stream; read only if the streams alternated
}

// marks returns the index entries that put the new output in order. If the copy alternated between stdout and stderr, it is
// assumed to have switched after each line (see interleaveLines). Otherwise the stream that was written first comes first.
func (g streamGrowth) marks(now time.Time) []mark {
	now = now.Truncate(time.Millisecond)
	at := func(t time.Time) time.Time {
		if t.IsZero() || t.After(now) {
			return now
		}
		return t.Truncate(time.Millisecond)
	}

	both := g.to.Stdout > g.from.Stdout && g.to.Stderr > g.from.Stderr
	if !both {
		i := 0
		if g.to.Stderr > g.from.Stderr {
			i = 1
		}
		return []mark{{g.to, at(g.wrote[i])}}
	}

	if len(g.turns) > 2 && g.text[0] != nil && g.text[1] != nil {
		return g.interleaveLines(now)
	}

	first := 0
	switch {
	case len(g.turns) > 0:
		first = g.turns[0]
	case g.wrote[1].Before(g.wrote[0]):
		first = 1
	}
	if first == 0 {
		return []mark{{Cursor{g.to.Stdout, g.from.Stderr}, at(g.wrote[0])}, {g.to, at(g.wrote[1])}}
	}
	return []mark{{Cursor{g.from.Stdout, g.to.Stderr}, at(g.wrote[1])}, {g.to, at(g.wrote[0])}}
}

// interleaveLines estimates the order of the new stdout and stderr lines, and returns it as index entries. The sequence of
// writes is known, but not their sizes. So it assumes one line per write, and matches lines to writes from the end. Leftover
// lines go to the stream's first write, because earlier writes may have gone unobserved.
func (g streamGrowth) interleaveLines(now time.Time) (out []mark) {
	left := [2]int{} // for each stream, the number of writes not yet matched to a line
	for _, i := range g.turns {
		left[i]++
	}

	place := g.to
	for _, i := range slices.Backward(g.turns) {
		left[i]--
		text := g.text[i]
		from := 0
		if left[i] > 0 {
			from = bytes.LastIndexByte(bytes.TrimSuffix(text, []byte("\n")), '\n') + 1
		}
		if from == len(text) {
			continue
		}
		g.text[i] = text[:from]
		out = append(out, mark{place, now})
		place.setOffset(i, place.offset(i)-int64(len(text)-from))
	}
	slices.Reverse(out)
	return out
}
