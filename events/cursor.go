package events

import (
	"encoding/binary"
	"hash/crc32"
	"os"
	"path/filepath"
)

const (
	cursorName = "published"
	cursorSlot = 16 // seq, checksum of seq, format
	// cursorFormat is in bytes that the first release leaves 0 and does not read.
	cursorFormat = 1
	// idleLag is how many vitals the file may lack. A write for each would nearly double an idle host's writes.
	idleLag = 60
)

// cursor is the seq up to which events have been published, on disk. Two slots
// are written in turn, so that a torn write costs one step back, which only
// means duplicates. It is not fsynced, for the same reason.
type cursor struct {
	path  string
	seq   uint64
	saved uint64 // the seq of the last write
	turn  int64

	failing bool // the last write failed, and the publisher has logged it
}

// openCursor reads the cursor of a ring's directory; 0 if there is none.
func openCursor(dir string) *cursor {
	seq := readCursor(dir)
	return &cursor{path: filepath.Join(dir, cursorName), seq: seq, saved: seq}
}

// readCursor is the largest seq in the good slots of the cursor's file. A slot of a later
// format is skipped, which only means duplicates.
func readCursor(dir string) (seq uint64) {
	b, err := os.ReadFile(filepath.Join(dir, cursorName))
	if err != nil {
		return 0
	}
	for len(b) >= cursorSlot {
		n := binary.LittleEndian.Uint64(b)
		known := binary.LittleEndian.Uint32(b[12:]) <= cursorFormat
		if known && crc32.Checksum(b[:8], castagnoli()) == binary.LittleEndian.Uint32(b[8:]) && n < maxSeq {
			seq = max(seq, n)
		}
		b = b[cursorSlot:]
	}
	return seq
}

// set moves the cursor, on disk too.
func (c *cursor) set(seq uint64) error {
	c.seq, c.saved = seq, seq
	f, err := os.OpenFile(c.path, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	b := make([]byte, cursorSlot)
	binary.LittleEndian.PutUint64(b, seq)
	binary.LittleEndian.PutUint32(b[8:], crc32.Checksum(b[:8], castagnoli()))
	binary.LittleEndian.PutUint32(b[12:], cursorFormat)
	c.turn = 1 - c.turn
	_, err = f.WriteAt(b, c.turn*cursorSlot)
	if cerr := f.Close(); err == nil {
		err = cerr
	}
	return err
}
