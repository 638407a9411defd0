package filecopy

import (
	"cmp"
	"fmt"
)

// The limits of a batch. Its files take space beside those that they replace, and its directories take descriptors.
const (
	maxBatchEntries = 10_000
	maxBatchBytes   = 64 << 20
	maxBatchDirs    = 256
)

// batch holds the complete entries that wait for one flush, after which they get their names.
type batch struct {
	entries []waitingEntry
	bytes   int64
	dirs    []*directory // visible directories that the stream has left, each before its parent
}

// waitingEntry is a complete file, link or new directory under a temporary name.
type waitingEntry struct {
	parent     *directory
	temp, name string
	entry      string // its name in the tar stream
}

func (b *batch) full() bool {
	return len(b.entries) >= maxBatchEntries || b.bytes >= maxBatchBytes || len(b.dirs) >= maxBatchDirs
}

// commitBatch flushes the waiting entries, renames them, and then completes their directories, whose times a rename would
// change. The new names are on disk after the next flush. After an error it removes the entries that still wait.
func (u *unpacker) commitBatch() (err error) {
	b := u.batch
	u.batch = batch{}
	if len(b.entries) > 0 {
		err = u.flush()
	}
	for _, e := range b.entries {
		if err == nil {
			err = entryError("write", e.entry, e.parent.Rename(e.temp, e.name))
		}
		if err != nil {
			_ = e.parent.RemoveAll(e.temp)
		}
	}

	for _, dir := range b.dirs {
		err = cmp.Or(err, u.completeDir(dir))
	}
	return err
}

func (u *unpacker) flush() error {
	if err := u.flusher.flush(); err != nil {
		return fmt.Errorf("write the files to disk: %w", err)
	}
	return nil
}
