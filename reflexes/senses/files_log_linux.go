package senses

import (
	"bytes"
	"errors"
	"io"
	"os"
	"regexp"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// maxLogLine is how much of a line is matched.
	maxLogLine = 64 << 10
	// maxLogRead limits the bytes of a file that one poll reads.
	maxLogRead = 1 << 20
	// maxLogBacklog limits the unread bytes of a file. Older ones are skipped, so that a rule does not act on a flood long
	// after its end.
	maxLogBacklog = 16 << 20
	// markLength is the length of a content mark.
	markLength = 256
)

// logFile is an open log file, and the place up to which its lines were counted.
type logFile struct {
	*os.File
	path     string // the path of the sense at which the file was opened
	identity fileIdentity

	offset    int64
	isMidLine bool // offset is inside a line that must not count
	isBehind  bool // the last poll has not read all lines
	marks     contentMarks

	seen      fingerprint
	isDeleted bool
	writtenAt time.Time // when a poll has first seen the present size and modification time
}

// fileIdentity distinguishes a file from a later one with the same inode number.
type fileIdentity struct {
	dev, ino uint64
	created  time.Time // zero if the file system does not record it
}

// contentMarks recognise the text of a log after it was rewritten or copied. Each has at most markLength bytes.
type contentMarks struct {
	head []byte // the start of the file
	tail []byte // the text before logFile.offset
}

// isDistinctive reports whether a mark can identify a place in a log. Short text and the zeros of a hole recur.
func isDistinctive(mark []byte) bool { return len(mark) == markLength && bytes.IndexByte(mark, 0) < 0 }

func openLogFile(path string, now time.Time) (*logFile, error) {
	opened, err := openRegularFile(path)
	if err != nil {
		return nil, err
	}
	f := &logFile{File: opened, isBehind: true, writtenAt: now}
	if _, err := f.stat(); err != nil {
		return nil, errors.Join(err, f.Close())
	}

	f.identity = fileIdentity{dev: f.seen.dev, ino: f.seen.ino}
	var st unix.Statx_t
	if unix.Statx(int(f.Fd()), "", unix.AT_EMPTY_PATH, unix.STATX_BTIME, &st) == nil && st.Mask&unix.STATX_BTIME != 0 {
		f.identity.created = time.Unix(st.Btime.Sec, int64(st.Btime.Nsec))
	}
	return f, nil
}

// stat updates the file's fingerprint, and reports whether its content may have changed.
func (f *logFile) stat() (isWritten bool, err error) {
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return false, err
	}
	before := f.seen
	f.seen, f.isDeleted = fingerprintOfStat(&st), st.Nlink == 0
	return f.seen.size != before.size || f.seen.mtime != before.mtime, nil
}

// timeSinceCreation returns the time since the file was created. It is the time since the last write if that is longer, as for a restored
// file, or if the file system records no creation.
func (f *logFile) timeSinceCreation() time.Duration {
	age := time.Since(time.Unix(f.seen.mtime.Unix()))
	if !f.identity.created.IsZero() {
		age = max(age, time.Since(f.identity.created))
	}
	return age
}

// countNewMatches returns how many of the lines that were completed since the last call match. buffer has maxLogLine bytes.
func (f *logFile) countNewMatches(pattern *regexp.Regexp, buffer []byte, now time.Time) (matches int64, err error) {
	isWritten, err := f.stat()
	if err != nil || !isWritten && !f.isBehind {
		return 0, err
	}
	if isWritten {
		f.writtenAt = now
	}

	if f.seen.size < f.offset || f.isTailOverwritten() {
		f.skipKnownContent(f.marks, buffer)
	}
	f.skipHole()
	if f.seen.size-f.offset > maxLogBacklog {
		f.moveTo(f.seen.size - maxLogBacklog)
	}

	defer f.takeMarks()
	f.isBehind = true
	for end := f.offset + maxLogRead; f.offset < end; {
		n, err := f.ReadAt(buffer[:min(int64(len(buffer)), f.seen.size-f.offset)], f.offset)
		if err != nil && !errors.Is(err, io.EOF) {
			return matches, err
		}
		matches += f.consumeLines(pattern, buffer[:n])
		if n < len(buffer) {
			f.isBehind = false
			break
		}
	}
	return matches, nil
}

// consumeLines counts the matching lines of text, which begins at the offset. It leaves an unfinished line for a later read,
// unless that has maxLogLine bytes.
func (f *logFile) consumeLines(pattern *regexp.Regexp, text []byte) (matches int64) {
	for line := range bytes.Lines(text) {
		isFinished := line[len(line)-1] == '\n'
		if !isFinished && len(line) < maxLogLine {
			break
		}
		if !f.isMidLine && pattern.Match(bytes.TrimLeft(bytes.TrimRight(line, "\r\n"), "\x00")) { // see skipHole
			matches++
		}
		f.offset, f.isMidLine = f.offset+int64(len(line)), !isFinished
	}
	return matches
}

// isTailOverwritten reports whether the file was truncated and has grown beyond the offset again.
func (f *logFile) isTailOverwritten() bool {
	return f.marks.tail != nil && !bytes.Equal(f.readBefore(f.offset), f.marks.tail)
}

// skipKnownContent finds the first new line of a file that was truncated, or that has replaced another. That is its first
// line, unless it has kept text of the log with the given marks, as after "tail" or "sed -i".
func (f *logFile) skipKnownContent(known contentMarks, buffer []byte) {
	from := max(0, f.seen.size-int64(len(buffer)))
	n, _ := f.ReadAt(buffer[:f.seen.size-from], from) // the read of the lines reports an error
	switch at := bytes.LastIndex(buffer[:n], known.tail); {
	case isDistinctive(known.tail) && at >= 0:
		f.moveTo(from + int64(at+markLength))
	case isDistinctive(known.head) && bytes.Equal(f.readBefore(markLength), known.head):
		f.moveTo(f.seen.size)
	default:
		f.moveTo(0)
	}
}

// skipHole skips the zeros at the start of a truncated file whose writer has continued at its old offset. Less than one
// block of them remains.
func (f *logFile) skipHole() {
	if f.offset > 0 {
		return
	}
	if data, err := f.Seek(0, unix.SEEK_DATA); err == nil {
		f.offset = min(data, f.seen.size)
	}
}

// moveTo continues with the first line that begins at or after the offset.
func (f *logFile) moveTo(offset int64) {
	f.offset = offset
	f.takeMarks()
	f.isMidLine = offset > 0 && !bytes.HasSuffix(f.marks.tail, []byte("\n"))
}

func (f *logFile) takeMarks() {
	f.marks = contentMarks{head: f.readBefore(min(f.offset, markLength)), tail: f.readBefore(f.offset)}
}

// readBefore returns the markLength bytes before an offset, or fewer at the start of the file. It returns nil if they cannot
// be read.
func (f *logFile) readBefore(offset int64) []byte {
	text := make([]byte, min(offset, markLength))
	if _, err := f.ReadAt(text, offset-int64(len(text))); err != nil {
		return nil
	}
	return text
}
