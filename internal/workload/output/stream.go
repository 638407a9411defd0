package output

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// stream is stdout or stderr of a copy. It consists of the rotated files ("pieces"), then the current log file (the
// "live" file), then the bytes that wait in its pipe. A position in it is the number of bytes that the copy has written
// before, so it stays valid when the file rotates. The name of each piece has the position of its first byte
// (stdout.00000000000000000000.log); the live file begins where the last piece ends.
//
// The collector appends and rotates in another process, so each read is checked afterwards, and
// repeated if the files have changed under it. mu is held for reading by each read and for
// writing by the store's own rotation.
type stream struct {
	streamFiles
	dirPath, livePath string // absolute paths of directory and log file; cached, as each restart stats them

	mu     sync.RWMutex
	pipe   atomic.Pointer[os.File] // a read end, which keeps unread output alive; nil: not open
	listed atomic.Pointer[cachedLogFileOffset]

	endMu           sync.Mutex // guards the two fields below
	lastFileEnd     int64      // end position of the current log file at the last call of tryEndPosition
	lastReportedEnd int64      // position that tryEndPosition last returned
}

// streamFiles locates the log files of one output stream.
type streamFiles struct {
	root *os.Root
	dir  string // the copy's output directory, relative to root
	name string
}

func (f streamFiles) path(file string) string { return filepath.Join(f.root.Name(), f.dir, file) }

func (s *Store) newStream(id workload.CopyID, name string) *stream {
	f := streamFiles{s.root, dirOf(id), name}
	return &stream{streamFiles: f, dirPath: f.path(""), livePath: f.path(liveFileName(name))}
}

// cachedLogFileOffset caches the position of the first byte of the current log file. It is valid until the directory changes.
type cachedLogFileOffset struct {
	base    int64
	changed time.Time // the directory's modification time
}

// mtimeResolution is the coarsest precision of a file system's timestamps. If a directory was modified more recently
// than this, another change may leave its timestamp as it is.
const mtimeResolution = 2 * time.Second

// streamSize is the size of an output stream at one moment.
type streamSize struct {
	base  int64 // stream position of the first byte of the current log file
	size  int64 // size of the current log file
	piped int64 // bytes in the pipe
	wrote time.Time
}

func (s streamSize) written() int64 { return s.base + s.size }
func (s streamSize) end() int64     { return s.written() + s.piped }

// maxReadTries limits the repetitions of a read while the collector moves output.
const maxReadTries = 16

var errRotating = errors.New("the file rotates")

// tryEndPosition returns the position after the last byte, and when that was written. During a rotation it fails instead of
// waiting. The position goes back only if the file was truncated, not if the collector had to drop output.
func (s *stream) tryEndPosition() (pos int64, wrote time.Time, err error) {
	if !s.mu.TryRLock() {
		return 0, time.Time{}, errRotating
	}
	defer s.mu.RUnlock()
	s.endMu.Lock()
	defer s.endMu.Unlock()

	e, err := s.measure()
	if err != nil {
		return 0, time.Time{}, err
	}
	if e.written() < s.lastFileEnd {
		s.lastReportedEnd = 0
	}
	s.lastFileEnd, s.lastReportedEnd = e.written(), max(s.lastReportedEnd, e.end())
	return s.lastReportedEnd, e.wrote, nil
}

// end is the position after the last byte.
func (s *stream) end() (int64, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	e, err := s.measure()
	return e.end(), err
}

// measure returns the current size of the stream: the bytes in its log files plus those still in its pipe. The collector
// moves bytes from pipe to file concurrently, with an atomic splice. To count each byte once, measure checks the file size
// before and after it counts the pipe, and retries if the size has changed.
func (s *stream) measure() (e streamSize, err error) {
	var piped int64
	var pipe unix.Stat_t
	s.withPipe(func(fd int) { piped, _ = unreadBytes(fd), unix.Fstat(fd, &pipe) })
	e, err = s.measureFile()
	for try := 0; err == nil && piped > 0 && try < maxReadTries; try++ {
		before := e
		piped = s.pipedBytes()
		if e, err = s.measureFile(); err == nil && e.written() == before.written() && piped > 0 {
			e.piped = piped
			break
		}
	}

	if e.piped > 0 {
		e.wrote = time.Now()
	}
	// Prefer the pipe's mtime: it shows when the copy wrote, while the file's shows when the collector did. Ignore it if it
	// is stale, because overlayfs never updates it.
	if pipeMtime := time.Unix(pipe.Mtim.Unix()); e.wrote.Sub(pipeMtime) < entryMergeWindow {
		e.wrote = pipeMtime
	}
	return e, err
}

// pipedBytes returns the number of bytes in the pipe.
func (s *stream) pipedBytes() (n int64) {
	s.withPipe(func(fd int) { n = unreadBytes(fd) })
	return n
}

// withPipe calls do with a read end of the stream's pipe, if it has one.
func (s *stream) withPipe(do func(fd int)) {
	if held := s.pipe.Load(); held != nil && withFD(held, do) {
		return
	}
	if fd, err := openReadEnd(unix.AT_FDCWD, s.path(pipeFileName(s.name))); err == nil {
		do(fd)
		unix.Close(fd)
	}
}

// keepPipeOpen keeps a read end of the stream's pipe open until closePipe, if the stream has a pipe.
func (s *stream) keepPipeOpen() {
	var held *os.File
	if dir, err := s.openDir(); err == nil {
		held, _ = openExpectingType(dir, pipeFileName(s.name), os.O_RDONLY, fs.ModeNamedPipe) // without a pipe, the copy writes directly to the log file
		dir.Close()
	}
	s.pipe.Swap(held).Close() // closing nil does nothing
}

func (s *stream) closePipe() { s.pipe.Swap(nil).Close() }

// writePath returns the path that the copy writes to: the pipe if there is one, or else the log file.
func (s *stream) writePath() string {
	if s.pipe.Load() != nil {
		return s.path(pipeFileName(s.name))
	}
	return s.livePath
}

// measureFile returns the size of the stream without the bytes in its pipe.
func (s *stream) measureFile() (streamSize, error) {
	if l := s.listed.Load(); l != nil {
		var file, dir unix.Stat_t
		if unix.Lstat(s.livePath, &file) == nil && unix.Lstat(s.dirPath, &dir) == nil && time.Unix(dir.Mtim.Unix()).Equal(l.changed) {
			return streamSize{base: l.base, size: file.Size, wrote: time.Unix(file.Mtim.Unix())}, nil
		}
	}

	dir, err := os.Lstat(s.dirPath)
	if err != nil {
		return streamSize{}, err
	}
	settled := time.Since(dir.ModTime()) > mtimeResolution
	e, err := s.measureByListing()
	if err == nil && settled {
		s.listed.Store(&cachedLogFileOffset{e.base, dir.ModTime()})
	}
	return e, err
}

// measureByListing returns the size of the stream's log files by listing their directory. It retries if the rotated files
// have changed since the previous attempt, because a concurrent rotation would make the total wrong. The first attempt
// assumes that there are no rotated files.
func (f streamFiles) measureByListing() (streamSize, error) {
	var before int64
	for range maxReadTries {
		info, liveErr := os.Lstat(f.path(liveFileName(f.name)))
		switch ps, err := f.listRotatedFiles(); {
		case err != nil:
			return streamSize{}, err
		case endOfRotatedFiles(ps) != before:
			before = endOfRotatedFiles(ps)
		case liveErr == nil:
			return streamSize{base: before, size: info.Size(), wrote: info.ModTime()}, nil
		case errors.Is(liveErr, fs.ErrNotExist): // in the middle of a rotation, or removed by a user
			return streamSize{base: before}, nil
		default:
			return streamSize{}, liveErr
		}
	}
	return streamSize{}, errRotating
}

// readAt reads at the absolute position pos, and returns the position at which it really read. That is later than pos if
// pos was rotated away, and the end of the stream if the file was truncated.
func (s *stream) readAt(buf []byte, pos int64) (n int, actualPos int64, err error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for range maxReadTries {
		var e, after streamSize
		if e, err = s.measure(); err != nil {
			return 0, pos, err
		}
		n, actualPos, err = s.tryReadAt(e, buf, pos)
		if after, _ = s.measureFile(); after.base != e.base {
			continue
		}
		if pos < e.written() || e.piped == 0 || after.size == e.size {
			return n, actualPos, err
		}
	}
	return 0, pos, errRotating
}

// tryReadAt makes one attempt of readAt. Its result is valid only if the stream has not changed since it was
// measured.
func (s *stream) tryReadAt(measured streamSize, buf []byte, pos int64) (n int, actualPos int64, err error) {
	switch {
	case pos < measured.base:
		return s.readRotatedFile(buf, pos)
	case pos < measured.written():
		n, err = s.readFile(liveFileName(s.name), buf, pos-measured.base)
	case pos < measured.end():
		s.withPipe(func(fd int) {
			waiting := peekPipe(fd)
			n = copy(buf, waiting[min(pos-measured.written(), int64(len(waiting))):])
		})
	}
	return n, min(pos, measured.end()), err
}

type rotatedFile struct {
	file        string
	start, size int64
}

func rotatedFileName(name string, start int64) string {
	return fmt.Sprintf("%s.%020d.log", name, start)
}

// listRotatedFiles lists the rotated log files, oldest first.
func (f streamFiles) listRotatedFiles() ([]rotatedFile, error) {
	entries, err := os.ReadDir(f.path("")) // listing through os.Root would stat every entry
	if err != nil {
		return nil, err
	}
	var files []rotatedFile
	for _, e := range entries {
		num, ok := strings.CutPrefix(e.Name(), f.name+".")
		num, ok2 := strings.CutSuffix(num, ".log")
		start, err := strconv.ParseInt(num, 10, 64)
		if !ok || !ok2 || len(num) != 20 || err != nil {
			continue
		}
		if info, err := e.Info(); err == nil && info.Mode().IsRegular() {
			files = append(files, rotatedFile{e.Name(), start, info.Size()})
		}
	}
	slices.SortFunc(files, func(a, b rotatedFile) int { return cmp.Compare(a.start, b.start) })
	return files, nil
}

func endOfRotatedFiles(ps []rotatedFile) int64 {
	if len(ps) == 0 {
		return 0
	}
	last := ps[len(ps)-1]
	return last.start + last.size
}

// readRotatedFile reads from the first rotated file that ends after pos.
func (f streamFiles) readRotatedFile(buf []byte, pos int64) (n int, actualPos int64, err error) {
	ps, err := f.listRotatedFiles()
	for _, p := range ps {
		if pos >= p.start+p.size {
			continue
		}
		actualPos = max(pos, p.start)
		if n, err = f.readFile(p.file, buf, actualPos-p.start); !errors.Is(err, fs.ErrNotExist) { // a missing file was just deleted by a rotation; try the next
			return n, actualPos, err
		}
	}
	return 0, pos, err
}

func (f streamFiles) readFile(file string, buf []byte, off int64) (int, error) {
	from, err := f.open(file, os.O_RDONLY)
	if err != nil {
		return 0, err
	}
	defer from.Close()
	n, err := from.ReadAt(buf, off)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return n, err
}

// open opens a regular file in the stream's directory.
func (f streamFiles) open(file string, flag int) (*os.File, error) {
	dir, err := f.openDir()
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	return openExpectingType(dir, file, flag, 0)
}

func (f streamFiles) openDir() (*os.File, error) { return openDir(f.root, f.dir) }
