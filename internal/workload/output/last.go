package output

import (
	"bytes"
	"slices"
)

// lastLines collects chunks of both streams, and keeps only the last lines of them.
type lastLines struct {
	maxLines int
	maxBytes int // 0 means no limit
	chunks   []Chunk
	bytes    int  // added since the last trim
	dropped  bool // lines that belong to the last maxLines were dropped for maxBytes
}

func (l *lastLines) add(c Chunk) error {
	c.Data = bytes.Clone(c.Data)
	l.chunks = append(l.chunks, c)
	if l.bytes += len(c.Data); l.bytes > maxTailBytes {
		l.trim()
	}
	return nil
}

func (l *lastLines) trim() {
	l.bytes = 0
	pieces := make([][]byte, len(l.chunks))
	for i, c := range l.chunks {
		pieces[i] = c.Data
	}
	if first, skip := findStartOfLastLines(pieces, l.maxLines); first < len(l.chunks) {
		l.chunks = l.chunks[first:]
		l.chunks[0].Data = l.chunks[0].Data[skip:]
	}
	if l.maxBytes == 0 {
		return
	}

	size, lines := 0, 0
	for i, c := range slices.Backward(l.chunks) {
		if size += len(c.Data); size > l.maxBytes {
			l.chunks, l.dropped = l.chunks[i+1:], true
			return
		}
		lines += bytes.Count(c.Data, []byte{'\n'})
	}
	l.dropped = l.dropped && lines < l.maxLines
}

// findStartOfLastLines finds where the last maxLines lines of a text begin, like tail -n. The text is given in consecutive pieces. The
// result is the index of a piece and a byte offset within it.
func findStartOfLastLines(pieces [][]byte, maxLines int) (pieceIndex, byteOffset int) {
	lines, last := 0, true
	for n := len(pieces) - 1; n >= 0; n-- {
		text := pieces[n]
		if last && len(text) > 0 {
			text, last = bytes.TrimSuffix(text, []byte{'\n'}), false // the final newline does not begin a line
		}
		for i := len(text); i > 0; {
			if i = bytes.LastIndexByte(text[:i], '\n'); i < 0 {
				break
			}
			if lines++; lines < maxLines {
				continue
			}
			if i+1 == len(pieces[n]) && n+1 < len(pieces) {
				return n + 1, 0
			}
			return n, i + 1
		}
	}
	return 0, 0
}

func (l *lastLines) each(fn func(Chunk) error) error {
	if l.trim(); l.dropped {
		return ErrTailTooLarge
	}
	for _, c := range l.chunks {
		if err := fn(c); err != nil {
			return err
		}
	}
	return nil
}
