package eventlog

import (
	"encoding/binary"
	"hash/crc32"
	"os"
	"path/filepath"
)

const (
	cursorFileName = "published"
	cursorSlotSize = 16 // bytes of one slot: seq, checksum of seq, format
	// cursorFormat is the format version written into each record of the cursor file. The oldest ganglion release treats
	// these bytes as padding, so it can still read the file, and its own records have version 0.
	cursorFormat = 1
	// maxUnsavedVitals is how many host.vitals events may be published before the cursor has to be saved. These events are
	// periodic, and saving after each one would nearly double an idle host's disk writes.
	maxUnsavedVitals = 60
)

// publishCursor stores on disk the seq up to which events have been published. The file has two slots that are written in
// turn, so a torn write only sets the cursor back by one write, and some events are published twice. Duplicates are
// harmless, so the file is not fsynced either.
type publishCursor struct {
	path     string
	seq      uint64
	savedSeq uint64 // the seq of the last write
	lastSlot int64

	writeFailing bool // the last write failed, and the publisher has logged it
}

// openPublishCursor reads the cursor from the directory of the host's event log. A missing file gives seq 0.
func openPublishCursor(dir string) *publishCursor {
	seq := readPublishCursor(dir)
	return &publishCursor{path: filepath.Join(dir, cursorFileName), seq: seq, savedSeq: seq}
}

// readPublishCursor returns the largest seq in the valid slots of the cursor file. It skips a slot of a later format, which at
// worst causes events to be published twice.
func readPublishCursor(dir string) (seq uint64) {
	b, err := os.ReadFile(filepath.Join(dir, cursorFileName))
	if err != nil {
		return 0
	}
	for len(b) >= cursorSlotSize {
		n := binary.LittleEndian.Uint64(b)
		known := binary.LittleEndian.Uint32(b[12:]) <= cursorFormat
		if known && crc32.Checksum(b[:8], crcTable()) == binary.LittleEndian.Uint32(b[8:]) && n < maxSeq {
			seq = max(seq, n)
		}
		b = b[cursorSlotSize:]
	}
	return seq
}

// set moves the cursor to seq and writes it to disk.
func (c *publishCursor) set(seq uint64) error {
	c.seq, c.savedSeq = seq, seq
	f, err := os.OpenFile(c.path, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	b := make([]byte, cursorSlotSize)
	binary.LittleEndian.PutUint64(b, seq)
	binary.LittleEndian.PutUint32(b[8:], crc32.Checksum(b[:8], crcTable()))
	binary.LittleEndian.PutUint32(b[12:], cursorFormat)
	c.lastSlot = 1 - c.lastSlot
	_, err = f.WriteAt(b, c.lastSlot*cursorSlotSize)
	if cerr := f.Close(); err == nil {
		err = cerr
	}
	return err
}
