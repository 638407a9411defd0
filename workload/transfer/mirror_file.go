//go:build linux

package transfer

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// A paused pass clones up to maxClones changed files of cloneSize or more, and reads the others.
	cloneSize = 1 << 20
	maxClones = 256
)

// source is an open file of the home, or its clone, that is compared with the holder's.
type source struct {
	*os.File
	path  string
	id    uint64
	size  int64
	fresh bool // the holder's file is yet to be made
	open  bool // opFile was emitted
	close op
}

// file visits a regular file. It returns the ID of the holder's file, or 0 if it left the file to the last pass.
func (s *scan) file(p place, a attr) (uint64, error) {
	defer func(done int64) { s.bytes += a.Used; s.advance(done + a.Used) }(s.bytes)
	if p.old.current(a) {
		s.index(p, a)
		return p.old.ID, nil
	}
	defer func(begun time.Time) { s.inFiles += time.Since(begun) }(time.Now())
	f, err := openAt(p.dir, p.name, 0)
	if err != nil {
		return 0, s.failed(p, err)
	}
	defer f.Close()
	before, trusted, err := s.prepare(f)
	if err != nil {
		return 0, s.failed(p, err)
	}
	busy := s.busy(p, before)
	if busy && !s.last && s.postpone(f, p.old.ID, before) {
		s.leave(p)
		return 0, nil
	}
	src := source{File: f, path: p.path, id: p.old.ID, size: before.Size, fresh: !s.keeps(p.old)}
	if src.fresh {
		if err := s.remove(&p); err != nil {
			return 0, err
		}
		src.id = s.ledger.next(bHeld)
	}
	var e held
	src.close, e = s.meta(opClose, before, readXattrs(int(f.Fd())), nil)
	begun, spared, clonable := time.Now(), s.spared, s.canClone && src.size >= cloneSize
	switch force := !bytes.Equal(e.Meta, p.old.Meta); {
	case s.paused && clonable && s.clone(src):
		err = s.emitAll(op{Kind: opFile, Path: []byte(p.path), N: src.size, Fresh: src.fresh}, src.close)
	case busy:
		err = s.compareBusy(&src, before.Ino, force)
	default:
		err = s.compare(&src, force)
	}
	if err != nil {
		return 0, err
	}
	if clonable {
		s.spared = spared + time.Since(begun)
	}
	after, err := s.tree.stat(f)
	if err != nil && s.last {
		return 0, s.failed(p, err)
	}
	if err := s.undisturbed(p, before, after); err != nil {
		return 0, err
	}
	switch { // the ops are out, so the ledger must get the entry in any case
	case err != nil || after.stamp() != before.stamp():
		s.leave(p)
	case trusted:
		e.Have = before.stamp()
	default:
		s.watch.leave(p.path)
	}
	e.ID = src.id
	s.ledger.setInode(p, e, before.Ino)
	return src.id, nil
}

func (s *scan) emitAll(list ...op) error {
	for _, o := range list {
		if err := s.emit(o); err != nil {
			return err
		}
	}
	return nil
}

// prepare returns the attributes of a file that is about to be read, and reports whether each
// later write will change its stamp.
//
// A write to mapped memory changes the times only if its page is clean, so the pages are written out
// first. That is left out in a pause, and for a file that has just changed: the next pass reads those
// again. FICLONE waits for dirty pages, so they are always written out ahead of it.
func (s *scan) prepare(f *os.File) (a attr, trusted bool, err error) {
	begun, now := time.Now(), fileClock()
	if a, err = s.tree.stat(f); err != nil {
		return a, false, err
	}
	if !s.paused && !s.tree.volatile && (!s.tree.recent(a, now) || s.canClone && a.Size >= cloneSize) {
		trusted = writeOut(int(f.Fd()))
		s.spared += time.Since(begun)
		a, err = s.tree.stat(f)
	}
	switch {
	case err != nil:
	case a.Kind != kindFile:
		err = unix.ENOENT // it was replaced
	case a.Size > maxSize:
		err = unix.EFBIG
	}
	return a, trusted && !s.tree.recent(a, now), err
}

// writeOut makes the pages of a file clean, and reports whether that worked. On overlayfs,
// sync_file_range succeeds without reaching them. It is preferred elsewhere, as it waits for no journal.
func writeOut(fd int) bool {
	var vol unix.Statfs_t
	if unix.Fstatfs(fd, &vol) != nil || vol.Type == unix.OVERLAYFS_SUPER_MAGIC {
		return unix.Fdatasync(fd) == nil
	}
	return unix.SyncFileRange(fd, 0, 0, unix.SYNC_FILE_RANGE_WAIT_BEFORE|unix.SYNC_FILE_RANGE_WRITE|unix.SYNC_FILE_RANGE_WAIT_AFTER) == nil
}

// keeps reports whether the holder's entry is a file that may be written in place. Of the names
// of one listed inode, only the first to ask may.
func (s *scan) keeps(e held) bool {
	if e.Kind != kindFile || e.Shared == 0 {
		return e.Kind == kindFile
	}
	if s.ledger.get(bHeld, claimKey(e.Shared)) != nil {
		return false
	}
	s.ledger.set(claimKey(e.Shared), []byte{1})
	return true
}

// compare emits the blocks of a file that differ, and its metadata if there are any or if force is set.
func (s *scan) compare(src *source, force bool) error {
	if force || src.fresh {
		if err := s.emitFor(src); err != nil {
			return err
		}
	}
	for chunk := int64(0); ; chunk++ {
		stored, old := s.ledger.nextSums(src.id, chunk)
		if chunk = min(stored, nextChunk(src.File, chunk, src.size)); chunk == noChunk {
			break
		}
		if chunk != stored {
			old = nil
		}
		if err := s.compareChunk(src, chunk, old); err != nil {
			return err
		}
	}
	if !src.open {
		return nil
	}
	return s.emit(src.close)
}

// emitFor emits ops for a file, after its opFile.
func (s *scan) emitFor(src *source, list ...op) error {
	if !src.open {
		src.open = true
		if err := s.emit(op{Kind: opFile, Path: []byte(src.path), N: src.size, Fresh: src.fresh}); err != nil {
			return err
		}
	}
	return s.emitAll(list...)
}

// compareChunk finds the differing blocks on several cores. It reads those again to emit them, and
// records the sums of exactly the bytes that it emits.
func (s *scan) compareChunk(src *source, chunk int64, old []byte) (err error) {
	n := blocksOf(chunk, src.size)
	sums, known := make([]byte, n*sumSize), old != nil && n > runBlocks
	if known {
		if sums, err = s.hasher.chunk(s.ctx, src.File, chunk, src.size); err != nil {
			return &fs.PathError{Op: "read", Path: src.path, Err: err}
		}
	}
	for i := range n {
		if known && sumAt(sums, i) == sumAt(old, i) {
			continue
		}
		off := chunk*chunkSize + i*blockSize
		data, sum, err := s.hasher.block(0, src.File, off, src.size)
		if err != nil {
			return &fs.PathError{Op: "read", Path: src.path, Err: errors.Unwrap(err)}
		}
		switch copy(sums[i*sumSize:], sum[:]); sum {
		case sumAt(old, i):
		case [sumSize]byte{}:
			err = s.emitFor(src, op{Kind: opHole, Off: off, N: int64(len(data))})
		default:
			err = s.emitFor(src, op{Kind: opData, Off: off, N: int64(len(data)), data: data})
		}
		if err == nil {
			err = s.check()
		}
		if err != nil {
			return err
		}
	}
	s.ledger.setSums(src.id, chunk, sums)
	s.advance(s.bytes + min((chunk+1)*chunkSize, src.size))
	return s.check()
}

// clone keeps the present content of a file for compareClones, and reports whether that worked.
func (s *scan) clone(src source) bool {
	if len(s.clones) == maxClones {
		return false
	}
	f, err := scratch(s.cfg.Work)
	if err != nil {
		return false
	}
	if unix.IoctlFileClone(int(f.Fd()), int(src.Fd())) != nil {
		f.Close()
		return false
	}
	src.File, src.fresh = f, false
	s.clones = append(s.clones, src)
	return true
}

func (s *scan) compareClones() error {
	for i := range s.clones {
		if err := s.compare(&s.clones[i], false); err != nil {
			return err
		}
	}
	return nil
}

// scratch returns a file in dir that has no name.
func scratch(dir string) (*os.File, error) {
	f, err := os.CreateTemp(dir, "scratch")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(f.Name()); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// clones reports whether the file system of dir has FICLONE.
func clones(dir string) bool {
	a, err := scratch(dir)
	if err != nil {
		return false
	}
	defer a.Close()
	b, err := scratch(dir)
	if err != nil {
		return false
	}
	defer b.Close()
	return unix.IoctlFileClone(int(a.Fd()), int(b.Fd())) == nil
}
