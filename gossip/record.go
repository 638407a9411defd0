package gossip

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math"
	"time"
)

// The wire format of a vitals record, with sizes in bytes: host (8), epoch (4), seq (4), bits (4), gauges (4), detail
// (8), age (2). A batch states the size of its records, so that a later version can append fields that this one skips.
const (
	recordSize   = 34
	batchVersion = 1
	batchHeader  = 2 // version, record size
	ageUnit      = 100 * time.Millisecond
)

// vitalsRecord is one host's vitals in the form that is identical on all hosts. It contains no timestamp.
type vitalsRecord struct {
	host   uint64
	epoch  uint32
	seq    uint32
	bits   uint32
	gauges [4]uint8
	detail uint64
}

// entry is a vitals record with its creation time by this host's clock. Only the age is sent, so clocks are never
// compared between hosts.
type entry struct {
	vitalsRecord
	created time.Time
}

// compareEntries defines a total order of the vitals entries of one host. The newer record is greater. Of two entries with
// the same record, the one with the higher age is greater. Records with the same epoch and seq are ordered by content, so
// that all hosts pick the same one; only a forgery or two hosts with one name can produce such records.
func compareEntries(a, b entry) int {
	if c := cmp.Compare(a.epoch, b.epoch); c != 0 {
		return c
	}
	if c := cmp.Compare(a.seq, b.seq); c != 0 {
		return c
	}
	if c := cmp.Compare(a.bits, b.bits); c != 0 {
		return c
	}
	if c := bytes.Compare(a.gauges[:], b.gauges[:]); c != 0 {
		return c
	}
	if c := cmp.Compare(a.detail, b.detail); c != 0 {
		return c
	}
	return b.created.Compare(a.created)
}

// mergeEntries returns the winner of two entries for one host. It is commutative, associative and idempotent, so
// neither the order nor the repetition of messages matters. For the same record it keeps the higher age, because ages
// omit the time in transit and so can only be too low.
func mergeEntries(a, b entry) entry {
	if compareEntries(a, b) >= 0 {
		return a
	}
	return b
}

// appendRecord writes an entry with its age at now, rounded down: rounding up
// would let two hosts age a record by passing it back and forth.
func appendRecord(b []byte, e entry, now time.Time) []byte {
	b = binary.BigEndian.AppendUint64(b, e.host)
	b = binary.BigEndian.AppendUint32(b, e.epoch)
	b = binary.BigEndian.AppendUint32(b, e.seq)
	b = binary.BigEndian.AppendUint32(b, e.bits)
	b = append(b, e.gauges[:]...)
	b = binary.BigEndian.AppendUint64(b, e.detail)
	age := min(max(now.Sub(e.created)/ageUnit, 0), math.MaxUint16)
	return binary.BigEndian.AppendUint16(b, uint16(age))
}

func decodeRecord(b []byte, now time.Time) entry {
	e := entry{vitalsRecord: vitalsRecord{
		host:   binary.BigEndian.Uint64(b),
		epoch:  binary.BigEndian.Uint32(b[8:]),
		seq:    binary.BigEndian.Uint32(b[12:]),
		bits:   binary.BigEndian.Uint32(b[16:]),
		gauges: [4]uint8(b[20:24]),
		detail: binary.BigEndian.Uint64(b[24:]),
	}}
	e.created = now.Add(-time.Duration(binary.BigEndian.Uint16(b[32:])) * ageUnit)
	return e
}

func appendBatchHeader(b []byte) []byte { return append(b, batchVersion, recordSize) }

// decodeBatch decodes a batch of vitals records. The input is untrusted, so every length is checked.
func decodeBatch(b []byte, now time.Time) ([]entry, error) {
	if len(b) < batchHeader {
		return nil, fmt.Errorf("decode vitals: %d bytes hold no header", len(b))
	}
	version, size := b[0], int(b[1])
	if version < batchVersion || size < recordSize {
		return nil, fmt.Errorf("decode vitals: version %d with records of %d bytes is unknown here", version, size)
	}
	b = b[batchHeader:]
	if len(b)%size != 0 {
		return nil, fmt.Errorf("decode vitals: %d bytes are not a whole number of records of %d", len(b), size)
	}
	out := make([]entry, 0, len(b)/size)
	for ; len(b) > 0; b = b[size:] {
		out = append(out, decodeRecord(b, now))
	}
	return out, nil
}

// hostHash returns the id of a host in a record: the first eight bytes of the SHA-256 of its name. With 5,000 names, an
// accidental collision occurs in one of 10^12 meshes.
func hostHash(name string) uint64 {
	sum := sha256.Sum256([]byte(name))
	return binary.BigEndian.Uint64(sum[:])
}
