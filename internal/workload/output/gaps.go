package output

import "bytes"

// gapLine is shown in place of output that did not reach the disk.
const gapLine = "ganglion: some output is lost here, as after a power cut\n"

// minGapBytes is the shortest run of zero bytes within a line that counts as lost output. Programs such as find -print0
// write shorter ones.
const minGapBytes = 4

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
// is empty for a chunk that only continues such a run.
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
		out, rest, st = append(out, rest[:n]...), rest[n:], lostOutputState{inLine: rest[n-1] != '\n'}
	}

	if f.streams == nil {
		f.streams = map[string]lostOutputState{}
	}
	f.streams[c.Stream] = st
	return out
}
