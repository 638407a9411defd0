package artifact

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"hash/crc32"
	"io"
	"math/bits"
	"slices"
)

// gzipWriter is a gzip compressor whose output for a given input is the same in every release. The digest of a packed
// directory is the hash of that output, and no library promises that its next version writes the same bytes. So nothing
// here may change the output: that would make a new version of every app that is declared with a directory.
type gzipWriter struct {
	w      *bufio.Writer
	sum    uint32 // CRC-32 of the input
	size   uint32 // length of the input, modulo 2^32
	buf    []byte // up to gzipWindow bytes of earlier input, followed by the block to compress next
	start  int    // offset in buf at which the block to compress begins
	finder matchFinder
	tokens []token

	bits  uint64 // output bits that are not yet written, the first in the lowest bit
	nbits int
}

const (
	gzipWindow     = 32 << 10
	gzipBlock      = 256 << 10
	maxMatchLength = 258 // the longest match that DEFLATE allows, in bytes
)

func newGzipWriter(w io.Writer) io.WriteCloser {
	z := &gzipWriter{w: bufio.NewWriterSize(w, 64<<10), buf: make([]byte, 0, gzipWindow+gzipBlock)}
	_, _ = z.w.Write([]byte{0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 255}) // the gzip header; a write error is returned later, by Close
	return z
}

// Write implements io.Writer.
func (w *gzipWriter) Write(p []byte) (int, error) {
	w.sum = crc32.Update(w.sum, crc32.IEEETable, p)
	w.size += uint32(len(p))
	for rest := p; len(rest) > 0; {
		n := min(len(rest), w.start+gzipBlock-len(w.buf))
		w.buf, rest = append(w.buf, rest[:n]...), rest[n:]
		if len(w.buf) == w.start+gzipBlock {
			w.compressBlock()
		}
	}
	_, err := w.w.Write(nil) // a bufio.Writer remembers its first error
	return len(p), err
}

// Close writes the remaining data. It does not close the underlying writer.
func (w *gzipWriter) Close() error {
	if len(w.buf) > w.start {
		w.compressBlock()
	}
	w.putBits(1, 3) // end with an empty, uncompressed block that is marked as final
	end := binary.LittleEndian.AppendUint64(nil, w.bits)[:(w.nbits+7)/8]
	end = append(end, 0, 0, 0xff, 0xff)
	end = binary.LittleEndian.AppendUint32(end, w.sum)
	_, _ = w.w.Write(binary.LittleEndian.AppendUint32(end, w.size))
	return w.w.Flush()
}

// compressBlock compresses w.buf[z.start:], and keeps the last gzipWindow bytes of input for later matches.
func (w *gzipWriter) compressBlock() {
	w.tokens = w.finder.tokens(w.tokens[:0], w.buf, w.start)
	w.encode()
	keep := min(len(w.buf), gzipWindow)
	copy(w.buf, w.buf[len(w.buf)-keep:])
	w.buf, w.start = w.buf[:keep], keep
}

// putBits writes the n lowest bits of v. n must be at most 32.
func (w *gzipWriter) putBits(v uint32, n int) {
	w.bits |= uint64(v) << w.nbits
	if w.nbits += n; w.nbits >= 32 {
		_, _ = w.w.Write(binary.LittleEndian.AppendUint32(w.w.AvailableBuffer(), uint32(w.bits)))
		w.bits >>= 32
		w.nbits -= 32
	}
}

// encode writes the tokens as a block with Huffman codes of its own (RFC 1951, 3.2.7).
func (w *gzipWriter) encode() {
	literals, distances := make([]int, 286), make([]int, 30)
	literals[256], distances[0], distances[1] = 1, 1, 1 // count the end-of-block symbol, and two distances: a Huffman code needs two symbols
	for _, t := range w.tokens {
		if !t.isMatch() {
			literals[t]++
			continue
		}
		l, _, _ := t.length()
		d, _, _ := t.distance()
		literals[l]++
		distances[d]++
	}

	w.putBits(4, 3) // block header: not final, with dynamic Huffman codes
	w.putBits(286-257, 5)
	w.putBits(30-1, 5)
	w.putBits(19-4, 4)
	for i := range 19 { // the code-length alphabet: 4 bits for each length; its 3 repeat symbols are unused
		if i < 3 {
			w.putBits(0, 3)
		} else {
			w.putBits(4, 3)
		}
	}

	lit, dist := buildHuffmanCodes(literals), buildHuffmanCodes(distances)
	for _, s := range slices.Concat(lit, dist) {
		w.putBits(uint32(bits.Reverse8(uint8(s.n))>>4), 4)
	}

	for _, t := range w.tokens {
		if !t.isMatch() {
			w.putBits(lit[t].bits, lit[t].n)
			continue
		}
		l, extra, n := t.length()
		w.putBits(lit[l].bits, lit[l].n)
		w.putBits(extra, n)
		d, extra, n := t.distance()
		w.putBits(dist[d].bits, dist[d].n)
		w.putBits(extra, n)
	}
	w.putBits(lit[256].bits, lit[256].n)
}

// token is a DEFLATE token: a literal byte, or a match, which repeats earlier bytes.
type token uint32

const matchBit = 1 << 31

func matchOf(length, distance int) token {
	return token(matchBit | (length-3)<<16 | (distance - 1))
}

func (t token) isMatch() bool { return t&matchBit != 0 }

// length returns the symbol of a match's length, and n extra bits.
func (t token) length() (symbol int, extra uint32, n int) {
	x := uint32(t) >> 16 & 0xff
	switch {
	case x < 8:
		return 257 + int(x), 0, 0
	case x == maxMatchLength-3:
		return 285, 0, 0
	}
	n = bits.Len32(x) - 3
	return 257 + 4*(n+1) + int(x>>n&3), x & (1<<n - 1), n
}

// distance returns the symbol of a match's distance, and n extra bits.
func (t token) distance() (symbol int, extra uint32, n int) {
	x := uint32(t) & 0x7fff
	if x < 4 {
		return int(x), 0, 0
	}
	n = bits.Len32(x) - 2
	return 2*(n+1) + int(x>>n&1), x & (1<<n - 1), n
}

// huffmanCode is the code of one symbol. It has n bits; n is 0 if the symbol does not occur.
type huffmanCode struct {
	bits uint32 // bit-reversed, as putBits takes them
	n    int
}

// buildHuffmanCodes makes the canonical Huffman code for the given symbol frequencies, of at
// most 15 bits.
func buildHuffmanCodes(counts []int) []huffmanCode {
	counts = slices.Clone(counts)
	lengths := codeLengths(counts)
	for slices.Max(lengths) > 15 {
		for i, n := range counts {
			counts[i] = (n + 1) / 2 // flatten the distribution; no count above 0 becomes 0
		}
		lengths = codeLengths(counts)
	}

	code := make([]huffmanCode, len(counts))
	next := uint32(0)
	for n := 1; n <= 15; n++ {
		next <<= 1
		for i, l := range lengths {
			if l == n {
				code[i] = huffmanCode{bits.Reverse32(next) >> (32 - n), n}
				next++
			}
		}
	}
	return code
}

// codeLengths returns the code lengths of an optimal Huffman code. At least two symbols must occur.
func codeLengths(counts []int) []int {
	var leaves []int
	for i, n := range counts {
		if n > 0 {
			leaves = append(leaves, i)
		}
	}
	slices.SortFunc(leaves, func(a, b int) int { return cmp.Or(cmp.Compare(counts[a], counts[b]), cmp.Compare(a, b)) })

	n := len(leaves)
	weight, parent := make([]int, 2*n-1), make([]int, 2*n-1)
	for i, leaf := range leaves {
		weight[i] = counts[leaf]
	}

	leaf, inner := 0, n // the lightest leaf and the lightest inner node that have no parent yet
	for node := n; node < 2*n-1; node++ {
		for range 2 {
			lightest := &inner
			if leaf < n && (inner == node || weight[leaf] <= weight[inner]) {
				lightest = &leaf
			}
			weight[node] += weight[*lightest]
			parent[*lightest] = node
			*lightest++
		}
	}

	lengths, depth := make([]int, len(counts)), make([]int, 2*n-1)
	for node := 2*n - 3; node >= 0; node-- {
		depth[node] = depth[parent[node]] + 1
		if node < n {
			lengths[leaves[node]] = depth[node]
		}
	}
	return lengths
}

// matchFinder finds repetitions of earlier bytes, using hash chains.
type matchFinder struct {
	head [1 << 15]int32                // for each hash of four bytes, the last position with that hash, plus 1
	prev [gzipWindow + gzipBlock]int32 // for each position, the previous position with the same hash, plus 1
}

// maxMatchCandidates is how many earlier positions are compared in the search for a match.
const maxMatchCandidates = 8

// tokens appends the tokens for buf[start:]. Matches may refer to buf[:start].
func (m *matchFinder) tokens(out []token, buf []byte, start int) []token {
	clear(m.head[:])
	for pos := range start {
		m.add(buf, pos)
	}
	for pos := start; pos < len(buf); {
		length, distance := m.longestMatch(buf, pos)
		if length < 4 {
			out = append(out, token(buf[pos]))
			m.add(buf, pos)
			pos++
			continue
		}
		out = append(out, matchOf(length, distance))
		for end := pos + length; pos < end; pos++ {
			m.add(buf, pos)
		}
	}
	return out
}

func hashAt(buf []byte, pos int) uint32 {
	return binary.LittleEndian.Uint32(buf[pos:]) * 0x9e3779b1 >> 17
}

func (m *matchFinder) add(buf []byte, pos int) {
	if pos+4 <= len(buf) {
		h := hashAt(buf, pos)
		m.prev[pos], m.head[h] = m.head[h], int32(pos+1)
	}
}

// longestMatch finds the longest earlier occurrence of the bytes that begin at buf[pos]. Among equally long ones it returns
// the nearest.
func (m *matchFinder) longestMatch(buf []byte, pos int) (length, distance int) {
	if pos+4 > len(buf) {
		return 0, 0
	}
	maxLength := min(maxMatchLength, len(buf)-pos)
	candidate := int(m.head[hashAt(buf, pos)]) - 1
	for try := 0; try < maxMatchCandidates && candidate >= 0 && pos-candidate <= gzipWindow && length < maxLength; try++ {
		if buf[candidate+length] == buf[pos+length] {
			if n := commonPrefixLen(buf[candidate:candidate+maxLength], buf[pos:pos+maxLength]); n > length {
				length, distance = n, pos-candidate
			}
		}
		candidate = int(m.prev[candidate]) - 1
	}
	return length, distance
}

// commonPrefixLen returns how many leading bytes of a and b are equal. Both must have the same length.
func commonPrefixLen(a, b []byte) (n int) {
	for ; n+8 <= len(a); n += 8 {
		if x := binary.LittleEndian.Uint64(a[n:]) ^ binary.LittleEndian.Uint64(b[n:]); x != 0 {
			return n + bits.TrailingZeros64(x)/8
		}
	}
	for n < len(a) && a[n] == b[n] {
		n++
	}
	return n
}
