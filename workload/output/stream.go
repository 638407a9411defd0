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

	"github.com/ganglion-mesh/ganglion/workload"
)

// stream is stdout or stderr of a copy: its rotated pieces, then the live file, then the bytes
// that wait in its pipe. A position in it is absolute: the number of bytes the copy has written
// before, so that it stays valid when the file rotates. Each piece carries in its name the
// position of its first byte (stdout.00000000000000000000.log); the live file begins where the
// last piece ends.
//
// The collector appends and rotates in another process, so each read is checked afterwards, and
// repeated if the files have changed under it. mu is held for reading by each read and for
// writing by the store's own rotation.
type stream struct {
	files
	dirPath, livePath string // absolute; joined once, because they are measured before each restart

	mu     sync.RWMutex
	pipe   atomic.Pointer[os.File] // a read end, which keeps unread output alive; nil: not open
	listed atomic.Pointer[listing]

	growth  sync.Mutex // guards the next two
	written int64      // the end of the live file at the last call of grown
	reached int64      // the result of that call
}

// files names the files of a stream.
type files struct {
	root *os.Root
	dir  string // below root
	name string
}

func (f files) path(file string) string { return filepath.Join(f.root.Name(), f.dir, file) }

func (s *Store) newStream(id workload.CopyID, name string) *stream {
	f := files{s.root, dirOf(id), name}
	return &stream{files: f, dirPath: f.path(""), livePath: f.path(live(name))}
}

// listing is the position of the live file's first byte. It holds until the directory changes.
type listing struct {
	base    int64
	changed time.Time // of the directory
}

// timeGrain is the coarsest precision of a file system's times. A younger time of a directory
// does not show the next change.
const timeGrain = 2 * time.Second

// extent is a stream at one moment.
type extent struct {
	base  int64 // the position of the live file's first byte
	size  int64 // of the live file
	piped int64 // bytes in the pipe
	wrote time.Time
}

func (e extent) written() int64 { return e.base + e.size }
func (e extent) end() int64     { return e.written() + e.piped }

// tries bounds the repetitions of a read while the collector moves output.
const tries = 16

var errRotates = errors.New("the file rotates")

// grown returns the position after the last byte, and when that was written. It does not wait for
// a rotation. The position goes back only if the file was truncated, not if the collector had to
// drop output.
func (s *stream) grown() (pos int64, wrote time.Time, err error) {
	if !s.mu.TryRLock() {
		return 0, time.Time{}, errRotates
	}
	defer s.mu.RUnlock()
	s.growth.Lock()
	defer s.growth.Unlock()
	e, err := s.measure()
	if err != nil {
		return 0, time.Time{}, err
	}
	if e.written() < s.written {
		s.reached = 0
	}
	s.written, s.reached = e.written(), max(s.reached, e.end())
	return s.reached, e.wrote, nil
}

// end is the position after the last byte.
func (s *stream) end() (int64, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	e, err := s.measure()
	return e.end(), err
}

// measure returns the extent. The collector moves bytes by splice, which holds the pipe's lock
// until they are in the file. So the file's size and the pipe's count add up, if the size is the
// same before and after the count.
func (s *stream) measure() (e extent, err error) {
	var piped int64
	var pipe unix.Stat_t
	s.withPipe(func(fd int) { piped, _ = unread(fd), unix.Fstat(fd, &pipe) })
	e, err = s.measureFile()
	for try := 0; err == nil && piped > 0 && try < tries; try++ {
		before := e
		piped = s.piped()
		if e, err = s.measureFile(); err == nil && e.written() == before.written() && piped > 0 {
			e.piped = piped
			break
		}
	}
	if e.piped > 0 {
		e.wrote = time.Now()
	}
	// The pipe has the copy's own time, which orders the streams. On overlayfs it never changes.
	if own := time.Unix(pipe.Mtim.Unix()); e.wrote.Sub(own) < lumped {
		e.wrote = own
	}
	return e, err
}

// piped returns the number of bytes in the pipe.
func (s *stream) piped() (n int64) {
	s.withPipe(func(fd int) { n = unread(fd) })
	return n
}

// withPipe calls do with a read end of the stream's pipe, if it has one.
func (s *stream) withPipe(do func(fd int)) {
	if held := s.pipe.Load(); held != nil && control(held, do) {
		return
	}
	if fd, err := readEnd(unix.AT_FDCWD, s.path(pipeName(s.name))); err == nil {
		do(fd)
		unix.Close(fd)
	}
}

// holdPipe opens the stream's pipe until dropPipe, if it has one.
func (s *stream) holdPipe() {
	var held *os.File
	if dir, err := s.openDir(); err == nil {
		held, _ = openKind(dir, pipeName(s.name), os.O_RDONLY, fs.ModeNamedPipe) // without one the copy writes to the file
		dir.Close()
	}
	s.pipe.Swap(held).Close() // closing nil does nothing
}

func (s *stream) dropPipe() { s.pipe.Swap(nil).Close() }

// source is the path that the copy writes to.
func (s *stream) source() string {
	if s.pipe.Load() != nil {
		return s.path(pipeName(s.name))
	}
	return s.livePath
}

// measureFile returns the extent without the pipe.
func (s *stream) measureFile() (extent, error) {
	if l := s.listed.Load(); l != nil {
		var file, dir unix.Stat_t
		if unix.Lstat(s.livePath, &file) == nil && unix.Lstat(s.dirPath, &dir) == nil && time.Unix(dir.Mtim.Unix()).Equal(l.changed) {
			return extent{base: l.base, size: file.Size, wrote: time.Unix(file.Mtim.Unix())}, nil
		}
	}
	dir, err := os.Lstat(s.dirPath)
	if err != nil {
		return extent{}, err
	}
	settled := time.Since(dir.ModTime()) > timeGrain
	e, err := s.list()
	if err == nil && settled {
		s.listed.Store(&listing{e.base, dir.ModTime()})
	}
	return e, err
}

// list is measureFile by the names in the directory. The size of the live file counts if the
// pieces end at the same position before and after it is read. A stream begins without pieces.
func (f files) list() (extent, error) {
	var before int64
	for range tries {
		info, liveErr := os.Lstat(f.path(live(f.name)))
		switch ps, err := f.pieces(); {
		case err != nil:
			return extent{}, err
		case base(ps) != before:
			before = base(ps)
		case liveErr == nil:
			return extent{base: before, size: info.Size(), wrote: info.ModTime()}, nil
		case errors.Is(liveErr, fs.ErrNotExist): // in the middle of a rotation, or removed by a user
			return extent{base: before}, nil
		default:
			return extent{}, liveErr
		}
	}
	return extent{}, errRotates
}

// readAt reads at an absolute position and returns where it really read: later, if
// that is no longer kept; at the end, if the file was truncated.
func (s *stream) readAt(buf []byte, pos int64) (n int, at int64, err error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for range tries {
		var e, after extent
		if e, err = s.measure(); err != nil {
			return 0, pos, err
		}
		n, at, err = s.readIn(e, buf, pos)
		if after, _ = s.measureFile(); after.base != e.base {
			continue
		}
		if pos < e.written() || e.piped == 0 || after.size == e.size {
			return n, at, err
		}
	}
	return 0, pos, errRotates
}

// readIn is readAt for a stream that keeps the extent e meanwhile.
func (s *stream) readIn(e extent, buf []byte, pos int64) (n int, at int64, err error) {
	switch {
	case pos < e.base:
		return s.readPiece(buf, pos)
	case pos < e.written():
		n, err = s.readFile(live(s.name), buf, pos-e.base)
	case pos < e.end():
		s.withPipe(func(fd int) {
			waiting := peekPipe(fd)
			n = copy(buf, waiting[min(pos-e.written(), int64(len(waiting))):])
		})
	}
	return n, min(pos, e.end()), err
}

type piece struct {
	file        string
	start, size int64
}

func pieceName(name string, start int64) string { return fmt.Sprintf("%s.%020d.log", name, start) }

// pieces lists the rotated pieces, oldest first.
func (f files) pieces() ([]piece, error) {
	entries, err := os.ReadDir(f.path("")) // the same through root would stat every entry
	if err != nil {
		return nil, err
	}
	var ps []piece
	for _, e := range entries {
		num, ok := strings.CutPrefix(e.Name(), f.name+".")
		num, ok2 := strings.CutSuffix(num, ".log")
		start, err := strconv.ParseInt(num, 10, 64)
		if !ok || !ok2 || len(num) != 20 || err != nil {
			continue
		}
		if info, err := e.Info(); err == nil && info.Mode().IsRegular() {
			ps = append(ps, piece{e.Name(), start, info.Size()})
		}
	}
	slices.SortFunc(ps, func(a, b piece) int { return cmp.Compare(a.start, b.start) })
	return ps, nil
}

func base(ps []piece) int64 {
	if len(ps) == 0 {
		return 0
	}
	last := ps[len(ps)-1]
	return last.start + last.size
}

// readPiece reads from the first piece that ends after pos.
func (f files) readPiece(buf []byte, pos int64) (n int, at int64, err error) {
	ps, err := f.pieces()
	for _, p := range ps {
		if pos >= p.start+p.size {
			continue
		}
		at = max(pos, p.start)
		if n, err = f.readFile(p.file, buf, at-p.start); !errors.Is(err, fs.ErrNotExist) { // else it was just dropped
			return n, at, err
		}
	}
	return 0, pos, err
}

func (f files) readFile(file string, buf []byte, off int64) (int, error) {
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
func (f files) open(file string, flag int) (*os.File, error) {
	dir, err := f.openDir()
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	return openKind(dir, file, flag, 0)
}

func (f files) openDir() (*os.File, error) { return openDir(f.root, f.dir) }
