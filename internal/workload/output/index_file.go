package output

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"sort"

	"golang.org/x/sys/unix"
)

// blockBytes is how much of an index file is read at a time.
const blockBytes = 16 << 10

func openIndexFile(path string, flag int) (*os.File, error) {
	return os.OpenFile(path, flag|unix.O_NOFOLLOW, 0o600)
}

// appendLines appends whole lines to a file, and returns its new size. If a crash has cut the file's last line, it first
// adds a newline.
func appendLines(path string, b []byte) (size int64, err error) {
	f, err := openIndexFile(path, os.O_RDWR|os.O_APPEND|os.O_CREATE)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	if size = info.Size(); size > 0 {
		var last [1]byte
		if _, err := f.ReadAt(last[:], size-1); err == nil && last[0] != '\n' {
			b = append([]byte{'\n'}, b...)
		}
	}
	n, err := f.Write(b)
	return size + int64(n), err
}

// readTail parses the last 4 KiB of an index file, and returns the file's size too.
func readTail(path string) (records []startRecord, size int64) {
	f, err := openIndexFile(path, os.O_RDONLY)
	if err != nil {
		return nil, 0
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, 0
	}
	from := max(0, info.Size()-4096)
	return parseIndexLines(readLinesAt(f, from, 4096)), info.Size()
}

// readLinesAt reads a byte range of the file, and returns the complete lines in it. Partial lines at either end are dropped.
func readLinesAt(f io.ReaderAt, offset int64, size int) []byte {
	begin := max(offset-1, 0) // read one byte earlier, to see whether a line begins exactly at the offset
	buf := make([]byte, size+1)
	n, err := f.ReadAt(buf, begin)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil
	}
	buf = buf[:n]
	if offset > 0 {
		buf = buf[bytes.IndexByte(buf, '\n')+1:]
	}
	return buf[:bytes.LastIndexByte(buf, '\n')+1]
}

// searchIndexFile does a binary search in an index file for the first entry that the callback does not skip. It returns about one
// file block of entries from there on. All entries to be skipped must come first in the file.
func searchIndexFile(path string, shouldSkip func(indexEntry) bool) (entries []indexEntry) {
	f, err := openIndexFile(path, os.O_RDONLY)
	if err != nil {
		return nil
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil
	}

	blocks := int((info.Size() + blockBytes - 1) / blockBytes)
	block := sort.Search(blocks, func(i int) bool {
		runs := parseIndexLines(readLinesAt(f, int64(i)*blockBytes, 256))
		return len(runs) == 0 || !shouldSkip(runs[0].indexEntry)
	})
	for block = max(block-1, 0); block < blocks && len(entries) == 0; block++ {
		for _, r := range parseIndexLines(readLinesAt(f, int64(block)*blockBytes, blockBytes+256)) {
			if !shouldSkip(r.indexEntry) {
				entries = append(entries, r.indexEntry)
			}
		}
	}
	return entries
}

// compactIndexFile shrinks the index file that records how stdout and stderr interleave. It drops the entries for output
// that has been deleted. It also drops every second entry in the older half, so old output is interleaved less precisely.
func (o *outputIndex) compactIndexFile() error {
	path := filepath.Join(o.dir, orderFile)
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}

	oldest := o.oldestKeptPosition()
	var entries []indexEntry
	for _, r := range parseIndexLines(b) {
		if r.position.minPerStream(oldest) != r.position { // keep only entries that refer to output that is still on disk
			entries = append(entries, r.indexEntry)
		}
	}

	var out []byte
	for i, m := range entries {
		if i >= len(entries)/2 || i%2 == 1 {
			out = m.appendTo(out)
		}
	}
	o.size = int64(len(out))
	return replaceFile(path, out)
}

// dropOldRuns shortens runsFile to the last keptRuns starts.
func (o *outputIndex) dropOldRuns() error {
	path := filepath.Join(o.dir, runsFile)
	b, err := os.ReadFile(path)
	runs := parseIndexLines(b)
	if err != nil || len(runs) <= keptRuns {
		return err
	}
	var out []byte
	for _, r := range runs[len(runs)-keptRuns:] {
		out = r.appendTo(out)
	}
	return replaceFile(path, out)
}

// clampRunOffsets rewrites runsFile so that the output position of every recorded start is at most the given cursor.
func (o *outputIndex) clampRunOffsets(limit Cursor) error {
	path := filepath.Join(o.dir, runsFile)
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	runs := parseIndexLines(b)
	if n := len(runs); n == 0 || runs[n-1].position.minPerStream(limit) == runs[n-1].position {
		return nil
	}
	var out []byte
	for _, r := range runs {
		r.position = r.position.minPerStream(limit)
		out = r.appendTo(out)
	}
	return replaceFile(path, out)
}

func replaceFile(path string, b []byte) error {
	if err := os.WriteFile(path+".tmp", b, 0o600); err != nil {
		return errors.Join(err, os.Remove(path+".tmp"))
	}
	return os.Rename(path+".tmp", path)
}

// oldestKeptPosition returns the position of the oldest output that is still kept.
func (o *outputIndex) oldestKeptPosition() (c Cursor) {
	for i, st := range o.streams {
		if _, at, err := st.readAt(nil, 0); err == nil {
			c.setOffset(i, at)
		}
	}
	return c
}
