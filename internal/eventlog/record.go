package eventlog

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"io"
)

// A record on disk is a 28-byte header and the event's JSON:
//
//	magic "gev1" · crc32c · length · seq · wall clock in Unix ns · JSON
//
// all little-endian; the checksum covers everything after itself. Each record
// stands alone, so that a reader can find the next good one after any damage.
const (
	recordMagic  = "gev1"
	recordHeader = 4 + 4 + 4 + 8 + 8
	// maxRecord bounds one record; MaxData and the envelope fit well within.
	maxRecord = 32 << 10
	// maxSeq bounds seq, so that it stays exact in JSON readers that use doubles, and so that a damaged or foreign file
	// cannot make the counter overflow.
	maxSeq = 1 << 53
)

// ringRecord is one decoded record. payload is only valid until the next one.
type ringRecord struct {
	seq     uint64
	unixNS  int64
	payload []byte
	offset  int64 // offset of the record's header, relative to where the scanner started
	size    int   // size of header plus payload, in bytes
}

func crcTable() *crc32.Table { return crc32.MakeTable(crc32.Castagnoli) } // built once by the library

// appendRecord encodes one record.
func appendRecord(b []byte, seq uint64, unixNS int64, payload []byte) []byte {
	start := len(b)
	b = append(b, recordMagic...)
	b = append(b, 0, 0, 0, 0)
	b = binary.LittleEndian.AppendUint32(b, uint32(len(payload)))
	b = binary.LittleEndian.AppendUint64(b, seq)
	b = binary.LittleEndian.AppendUint64(b, uint64(unixNS))
	b = append(b, payload...)
	sum := crc32.Checksum(b[start+8:], crcTable())
	binary.LittleEndian.PutUint32(b[start+4:], sum)
	return b
}

// recordScanner yields the valid records of a segment in order and skips all other bytes. It
// accepts only rising seqs within (after, before), which excludes leftovers and foreign
// records.
type recordScanner struct {
	reader        *bufio.Reader
	after, before uint64
	pos           int64 // read position in the input, from where the scanner started
	damaged       int64 // bytes stepped over before the last good record
	skipped       int64 // bytes stepped over since the last good record
}

// newRecordScanner returns a scanner for the records whose seq lies strictly between the two bounds. The reader's buffer
// must be large enough for a whole record.
func newRecordScanner(reader *bufio.Reader, afterSeq, beforeSeq uint64) *recordScanner {
	return &recordScanner{reader: reader, after: afterSeq, before: beforeSeq}
}

// next is the next good record, or io.EOF, or a read error.
func (s *recordScanner) next() (ringRecord, error) {
	for {
		rec, ok, err := s.decodeAtPosition()
		if err != nil {
			return ringRecord{}, err
		}
		if ok {
			s.after = rec.seq
			s.damaged += s.skipped
			s.skipped = 0
			return rec, nil
		}
		if err := s.resync(); err != nil {
			return ringRecord{}, err
		}
	}
}

// decodeAtPosition tries to decode the record that starts at the current position.
func (s *recordScanner) decodeAtPosition() (ringRecord, bool, error) {
	head, err := s.reader.Peek(recordHeader)
	if len(head) < recordHeader {
		s.skipped += int64(len(head))
		return ringRecord{}, false, eofOr(err)
	}

	size := recordHeader + int64(binary.LittleEndian.Uint32(head[8:]))
	seq := binary.LittleEndian.Uint64(head[12:])
	if string(head[:4]) != recordMagic || size > maxRecord || seq <= s.after || seq >= s.before {
		return ringRecord{}, false, nil
	}

	b, err := s.reader.Peek(int(size))
	if len(b) < int(size) {
		if err != nil && err != io.EOF {
			return ringRecord{}, false, err
		}
		return ringRecord{}, false, nil
	}
	if crc32.Checksum(b[8:], crcTable()) != binary.LittleEndian.Uint32(b[4:]) {
		return ringRecord{}, false, nil
	}

	rec := ringRecord{
		seq: seq, unixNS: int64(binary.LittleEndian.Uint64(b[20:])),
		payload: b[recordHeader:], offset: s.pos, size: int(size),
	}
	// The bytes stay valid: Discard does not move the buffer, the next Peek may.
	n, err := s.reader.Discard(int(size))
	s.pos += int64(n)
	return rec, true, err
}

// resync moves to the next place that could be a record.
func (s *recordScanner) resync() error {
	if _, err := s.reader.Discard(1); err != nil {
		return eofOr(err)
	}
	s.pos++
	s.skipped++
	b, _ := s.reader.Peek(max(s.reader.Buffered(), recordHeader))
	n := bytes.Index(b, []byte(recordMagic))
	if n < 0 {
		n = max(0, len(b)-len(recordMagic)+1) // the magic may straddle the buffer
	}
	n, err := s.reader.Discard(n)
	s.pos += int64(n)
	s.skipped += int64(n)
	return err
}

// eofOr returns err, or io.EOF if err is nil.
func eofOr(err error) error {
	if err == nil {
		return io.EOF
	}
	return err
}
