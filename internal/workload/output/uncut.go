package output

import "bytes"

// A reader chooses its own cursors, and secrets are masked chunk by chunk. A cursor inside a secret would therefore show that secret
// in two unmasked parts. So a cursor inside a line with a secret moves to the edge of that line.

// keepSecretsUncut moves the reader's start back, and its end forward, where they cut a line for which hasSecret is true.
func (r *reader) keepSecretsUncut(hasSecret func(line []byte) bool) {
	if hasSecret == nil {
		return
	}
	for i, st := range r.order.streams {
		if r.position.offset(i) >= r.until.offset(i) && !r.follow {
			continue
		}
		if start, line := st.lineCutAt(r.position.offset(i)); line != nil && hasSecret(line) {
			r.position.setOffset(i, start)
		}
		if start, line := st.lineCutAt(r.until.offset(i)); line != nil && hasSecret(line) {
			r.until.setOffset(i, start+int64(len(line)))
		}
	}
}

// lineCutAt returns the line that has bytes on both sides of a position, and where it starts. It returns nil if there is no such
// line. Of a long line, it returns the half chunk on each side.
func (s *stream) lineCutAt(pos int64) (start int64, line []byte) {
	var around [2]byte
	if n, at := s.readFullAt(around[:], max(pos-1, 0)); n < len(around) || at != pos-1 || around[0] == '\n' {
		return 0, nil
	}

	buf := make([]byte, chunkBytes)
	n, at := s.readFullAt(buf, max(pos-chunkBytes/2, 0))
	cut := int(pos - at)
	if cut < 0 || cut >= n { // the file has rotated meanwhile
		return 0, nil
	}
	if end := bytes.IndexByte(buf[cut:n], '\n'); end >= 0 {
		n = cut + end + 1
	}
	begin := bytes.LastIndexByte(buf[:cut], '\n') + 1
	return at + int64(begin), buf[begin:n]
}
