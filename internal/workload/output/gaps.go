package output

import (
	"bytes"
	"strings"
)

// gapLine is shown in place of output that did not reach the disk.
const gapLine = "ganglion: some output is lost here, as after a power cut\n"

// minGapBytes is the shortest run of zero bytes within a line that counts as lost output. Programs such as find -print0
// write shorter ones.
const minGapBytes = 4

// EndsWithWholeLine reports whether text from a LostOutputFilter ends at the end of a line of the copy. A read that begins
// elsewhere may repeat a notice.
func EndsWithWholeLine(text string) bool {
	return strings.HasSuffix(text, "\n") && !strings.HasSuffix(text, gapLine)
}

// LostOutputFilter finds the runs of zero bytes that a power loss leaves in place of the last writes, and replaces them by a notice.
// It must get the chunks of one copy in order. The zero value is ready to use.
type LostOutputFilter struct {
	streams map[string]lostOutputState
}

type lostOutputState struct {
	inLine bool // the output so far ends in an unfinished line
	inGap  bool // the previous chunk ended within a run of zero bytes
}

// ReplaceNULsWithNotice returns the data of a chunk, with each run of zero bytes replaced by a line that reports lost output. The result
// is empty for a chunk that only continues such a run, and may share its memory with the chunk.
func (f *LostOutputFilter) ReplaceNULsWithNotice(c Chunk) []byte {
	st := f.streams[c.Stream]
	var out []byte
	for rest := c.Data; len(rest) > 0; {
		zeros := len(rest) - len(bytes.TrimLeft(rest, "\x00"))
		if zeros >= minGapBytes || zeros > 0 && !st.inLine {
			if st.inLine {
				out = append(out, '\n')
			}
			if !st.inGap {
				out = append(out, gapLine...)
			}
			rest, st = rest[zeros:], lostOutputState{inGap: true}
			continue
		}

		n := len(rest)
		if i := bytes.IndexByte(rest[zeros:], 0); i >= 0 {
			n = zeros + i
		}
		if n == len(c.Data) {
			out = c.Data
		} else {
			out = append(out, rest[:n]...)
		}
		rest, st = rest[n:], lostOutputState{inLine: rest[n-1] != '\n'}
	}

	if f.streams == nil {
		f.streams = map[string]lostOutputState{}
	}
	f.streams[c.Stream] = st
	return out
}
