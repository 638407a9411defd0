package output

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// source is the collector's state for one output stream: a pipe, and the log files that it is drained into. The files are
// opened relative to a directory handle, not by absolute path, because data_dir may be renamed while the collector runs.
type source struct {
	streamFiles
	id        workload.CopyID
	fd        int // descriptor of the pipe's read end
	inode     uint64
	lost      int64  // bytes dropped since the last write
	lossCause error  // error that last caused output to be dropped
	unit      string // the copy's systemd unit; empty if the stream does not go to the journal
	noWriter  bool   // the pipe has no writer
	lines     journalLines
}

// drain moves at most len(buf) bytes from the pipe to the current log file, and returns their number. If the stream also
// goes to the journal, the bytes are left in buf. io.EOF means that the pipe has no writers.
//
// With splice, each byte is either in the pipe or in the file, whenever the collector is killed. If the file accepts
// nothing, the bytes are dropped, so that a full disk blocks no copy.
func (s *source) drain(buf []byte, cfg Config) (n int, err error) {
	if unreadBytes(s.fd) > 0 {
		_, s.unit = filepath.Split(s.unitFile())
		n, _ = s.appendToLog(cfg, func(file *os.File, at int64) (int, error) { return s.splice(file, at, buf) })
	}
	if n > 0 {
		return n, nil
	}

	// The pipe is empty or closed, or splice has failed. A plain read finds out which, and frees the pipe.
	if n, err = unix.Read(s.fd, buf); n == 0 {
		return 0, io.EOF
	}
	if err != nil {
		return 0, nil //nolint:nilerr // the pipe is empty
	}
	written, err := s.appendToLog(cfg, func(file *os.File, at int64) (int, error) { return unix.Pwrite(int(file.Fd()), buf[:n], at) })
	if s.lost += int64(n - max(written, 0)); err != nil {
		s.lossCause = err
	}
	return n, nil
}

func (s *source) openPipe() (fd int, err error) {
	dir, err := s.openDir()
	if err != nil {
		return -1, err
	}
	defer dir.Close()
	return openReadEnd(int(dir.Fd()), pipeFileName(s.name))
}

// unitFile returns the path of the file of the copy's systemd unit, or "" if it has none.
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

// appendToLog calls write with the current log file and its size, and rotates the file if it is then too large. It opens
// the file each time, so that the file or its directory may be deleted meanwhile.
func (s *source) appendToLog(cfg Config, write func(file *os.File, at int64) (int, error)) (int, error) {
	file, err := s.open(liveFileName(s.name), os.O_RDWR|os.O_CREATE)
	// do not recreate the directory of a purged copy, which has no writer
	if errors.Is(err, os.ErrNotExist) && s.hasWriter() && s.root.MkdirAll(s.dir, 0o700) == nil {
		file, err = s.open(liveFileName(s.name), os.O_RDWR|os.O_CREATE)
	}
	if err != nil {
		return 0, err
	}
	defer file.Close()

	size, err := file.Seek(0, io.SeekEnd)
	if err == nil && s.lost > 0 {
		size, err = s.writeLostOutputNotice(file, size)
	}
	if err != nil {
		return 0, err
	}

	n, err := write(file, size)
	if size+int64(n) > cfg.MaxBytes {
		_ = s.rotateByRename(cfg.Keep) // a failed rotation is retried with the next output
	}
	return n, err
}

func (s *source) hasWriter() bool {
	hangups, _ := unix.Poll([]unix.PollFd{{Fd: int32(s.fd)}}, 0)
	return hangups == 0
}

// writeLostOutputNotice appends a line that says how much output was dropped, and returns the file's new size. It first
// reserves disk space for a whole chunk of output, so that a nearly full disk does not fill up with nothing but notices.
func (s *source) writeLostOutputNotice(file *os.File, size int64) (int64, error) {
	if err := unix.Fallocate(int(file.Fd()), unix.FALLOC_FL_KEEP_SIZE, size, chunkBytes); err == unix.ENOSPC || err == unix.EDQUOT { //nolint:errorlint // a bare errno
		return size, err
	}
	n, err := file.WriteAt(fmt.Appendf(nil, "\nganglion: %d bytes of output are lost: %v\n", s.lost, s.lossCause), size)
	if err == nil {
		s.lost = 0
	}
	return size + int64(n), err
}
