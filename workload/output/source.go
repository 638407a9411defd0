package output

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/workload"
)

// source is the collector's end of one stream. It reaches its files through the open root alone,
// because data_dir may be renamed while the collector runs.
type source struct {
	files
	id     workload.CopyID
	fd     int // of the pipe
	inode  uint64
	lost   int64  // bytes dropped since the last write
	why    error  // of the last drop
	unit   string // empty: the stream is not for the journal
	vacant bool   // the pipe has no writer
	lines  journalLines
}

// drain moves at most len(buf) bytes from the pipe to the live file, and returns their number. If
// the stream goes to the journal, buf has them. io.EOF means that the pipe has no writers.
//
// Splice leaves each byte in the pipe or in the file, whenever the collector is killed. If the
// file takes nothing, the bytes are dropped, so that a full disk holds up no copy.
func (s *source) drain(buf []byte, cfg Config) (n int, err error) {
	if unread(s.fd) > 0 {
		_, s.unit = filepath.Split(s.unitFile())
		n, _ = s.extend(cfg, func(file *os.File, at int64) (int, error) { return s.splice(file, at, buf) })
	}
	if n > 0 {
		return n, nil
	}
	if n, err = unix.Read(s.fd, buf); n == 0 {
		return 0, io.EOF
	}
	if err != nil {
		return 0, nil //nolint:nilerr // the pipe is empty
	}
	written, err := s.extend(cfg, func(file *os.File, at int64) (int, error) { return unix.Pwrite(int(file.Fd()), buf[:n], at) })
	if s.lost += int64(n - max(written, 0)); err != nil {
		s.why = err
	}
	return n, nil
}

func (s *source) openPipe() (fd int, err error) {
	dir, err := s.openDir()
	if err != nil {
		return -1, err
	}
	defer dir.Close()
	return readEnd(int(dir.Fd()), pipeName(s.name))
}

// unitFile returns the path of the copy's unit, empty if it has none.
func (s *source) unitFile() string {
	file, _ := s.root.Readlink(filepath.Join(s.dir, unitLink))
	return file
}

func (s *source) unitIsLoaded() bool {
	_, err := os.Stat(s.unitFile())
	return err == nil
}

func (s *source) splice(file *os.File, at int64, buf []byte) (int, error) {
	to := at
	n, err := unix.Splice(s.fd, nil, int(file.Fd()), &to, len(buf), unix.SPLICE_F_NONBLOCK)
	if err != nil || s.unit == "" {
		return max(int(n), 0), err
	}
	_, err = file.ReadAt(buf[:n], at)
	return int(n), err
}

// extend calls write with the live file and its size, and rotates a file that is then too large.
// It opens the file each time, so that the file or its directory may be deleted meanwhile.
func (s *source) extend(cfg Config, write func(file *os.File, at int64) (int, error)) (int, error) {
	file, err := s.open(live(s.name), os.O_RDWR|os.O_CREATE)
	if errors.Is(err, os.ErrNotExist) && s.hasWriter() && s.root.MkdirAll(s.dir, 0o700) == nil { // a purged copy has no writer
		file, err = s.open(live(s.name), os.O_RDWR|os.O_CREATE)
	}
	if err != nil {
		return 0, err
	}
	defer file.Close()
	size, err := file.Seek(0, io.SeekEnd)
	if err == nil && s.lost > 0 {
		size, err = s.noteLoss(file, size)
	}
	if err != nil {
		return 0, err
	}
	n, err := write(file, size)
	if size+int64(n) > cfg.MaxBytes {
		_ = s.retire(cfg.Keep) // tried again with the next output
	}
	return n, err
}

func (s *source) hasWriter() bool {
	hangups, _ := unix.Poll([]unix.PollFd{{Fd: int32(s.fd)}}, 0)
	return hangups == 0
}

// noteLoss writes a line about dropped output, and returns the new size. It first makes sure that
// there is room for more than that line.
func (s *source) noteLoss(file *os.File, size int64) (int64, error) {
	if err := unix.Fallocate(int(file.Fd()), unix.FALLOC_FL_KEEP_SIZE, size, chunkBytes); err == unix.ENOSPC || err == unix.EDQUOT { //nolint:errorlint // a bare errno
		return size, err
	}
	n, err := file.WriteAt(fmt.Appendf(nil, "\nganglion: %d bytes of output are lost: %v\n", s.lost, s.why), size)
	if err == nil {
		s.lost = 0
	}
	return size + int64(n), err
}
