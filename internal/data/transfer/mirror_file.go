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
	// While the writers are paused, a pass takes copy-on-write clones of up to maxClones changed files of at least
	// cloneSize bytes, and compares the clones after the pause. It reads all other changed files during the pause.
	cloneSize = 1 << 20
	maxClones = 256
)

// sourceFile is an open file on the home, or its copy-on-write clone, that is being compared with the mirror's
// version.
type sourceFile struct {
	*os.File
	path    string
	id      uint64
	size    int64
	fresh   bool // the mirror's file must be created anew, not updated in place
	opened  bool // the opFile message for this file was already emitted
	closeOp op
	changed *changedBlocks // the blocks to compare; nil means all
}

// visitFile sends the changes that bring one regular file of the mirror up to date. It returns the file's ID in the mirror
// index, or 0 if the file was postponed to the final scan.
func (s *scanPass) visitFile(p scanEntry, a attr) (uint64, error) {
	defer func(done int64) { s.bytes += a.Used; s.advanceProgress(done + a.Used) }(s.bytes)
	if p.old.isCurrent(a) {
		s.recordInode(p, a)
		s.watchUnchangedFile(p, a)
		return p.old.ID, nil
	}

	defer func(begun time.Time) { s.fileTime += time.Since(begun) }(time.Now())
	f, err := openAt(p.dir, p.name, 0)
	if err != nil {
		return 0, s.handleOpenError(p, err)
	}
	defer f.Close()
	before, mtimeReliable, err := s.statForRead(f)
	if err != nil {
		return 0, s.handleOpenError(p, err)
	}

	busy := s.isLargeChangingFile(p, before)
	if busy && !s.isLast && !s.blocks.trusted() && s.tryPostponeChangingFile(f, p, before) {
		s.deferToFinalScan(p)
		return 0, nil
	}

	src := sourceFile{File: f, path: p.path, id: p.old.ID, size: before.Size, fresh: !s.claimForInPlaceWrite(p.old)}
	if src.fresh {
		if err := s.removeFromMirror(&p); err != nil {
			return 0, err
		}
		src.id = s.mirrorIndex.nextSequence(bContents)
	}
	if err := s.selectChangedBlocks(&src, before); err != nil {
		return 0, err
	}

	// If the app is paused, keep the pause short: take only a copy-on-write clone of a large file now, and compare the clone
	// after the app has resumed.
	var e mirrorFileRecord
	src.closeOp, e = s.metadataOp(opClose, before, readXattrs(int(f.Fd())), nil)
	begun, spared, clonable := time.Now(), s.liveOnlyTime, s.canClone && src.size >= cloneSize
	switch force := !bytes.Equal(e.Meta, p.old.Meta); {
	case s.paused && clonable && s.tryClone(src):
		err = s.emitAll(op{Kind: opFile, Path: []byte(p.path), N: src.size, Fresh: src.fresh}, src.closeOp)
	case busy && src.changed == nil:
		err = s.sendFileChangesTimed(&src, before.Ino, force)
	default:
		err = s.sendFileChanges(&src, force)
	}
	if err != nil {
		return 0, err
	}
	if clonable {
		s.liveOnlyTime = spared + time.Since(begun)
	}

	// Record the file's size and timestamps, so that the next scan can skip it if they are unchanged. Do so only if the file
	// did not change while it was read.
	after, err := s.tree.stat(f)
	if err != nil && s.isLast {
		return 0, s.handleOpenError(p, err)
	}
	if err := s.checkUnchanged(p, before, after); err != nil {
		return 0, err
	}
	switch { // no early return: the changes were already sent, so the index must record them
	case err != nil || after.changeStamp() != before.changeStamp():
		s.deferToFinalScan(p)
	case mtimeReliable && src.changed == nil: // the next round reads a watched file in full, so no miss can stay
		e.Have = before.changeStamp()
	default:
		s.watch.revisit(p.path)
	}
	e.ID = src.id
	s.mirrorIndex.setEntryAndIndexInode(p, e, before.Ino)
	return src.id, nil
}

func (s *scanPass) emitAll(list ...op) error {
	for _, o := range list {
		if err := s.emit(o); err != nil {
			return err
		}
	}
	return nil
}

// statForRead returns the attributes of a file that is about to be read. It also reports whether they are reliable for
// change detection, meaning that any later write will alter the size or timestamps.
//
// A write through mmap updates the timestamps only if the page was clean, so the attributes are reliable only after dirty
// pages have been flushed. No flush is done while the app is paused. It is also pointless for a recently changed file, which
// will be read again anyway. But a file that may be cloned later is still flushed, because dirty pages would slow down
// FICLONE.
func (s *scanPass) statForRead(f *os.File) (a attr, mtimeReliable bool, err error) {
	begun, now := time.Now(), coarseRealtimeNow()
	if a, err = s.tree.stat(f); err != nil {
		return a, false, err
	}
	if !s.paused && !s.tree.volatile && (!s.tree.changedRecently(a, now) || s.canClone && a.Size >= cloneSize) {
		mtimeReliable = flushDirtyPages(int(f.Fd()))
		s.liveOnlyTime += time.Since(begun)
		a, err = s.tree.stat(f)
	}
	switch {
	case err != nil:
	case a.Kind != kindFile:
		err = unix.ENOENT // another type of file has replaced the regular file
	case a.Size > maxSize:
		err = unix.EFBIG
	}
	return a, mtimeReliable && !s.tree.changedRecently(a, now), err
}

// claimForInPlaceWrite reports whether the mirror's entry e is a file that may be updated in place. If several paths are
// hard links to one inode in the mirror, only the first call for that inode returns true.
func (s *scanPass) claimForInPlaceWrite(e mirrorFileRecord) bool {
	if e.Kind != kindFile || e.Shared == 0 {
		return e.Kind == kindFile
	}
	if s.mirrorIndex.get(bContents, reusedInodeKey(e.Shared)) != nil {
		return false
	}
	s.mirrorIndex.set(reusedInodeKey(e.Shared), []byte{1})
	return true
}

// sendFileChanges emits the blocks of a file that differ from the mirror's version. It also emits the file's metadata, if a
// block differs or force is set.
func (s *scanPass) sendFileChanges(src *sourceFile, force bool) error {
	if force || src.fresh {
		if err := s.emitFileOps(src); err != nil {
			return err
		}
	}

	for chunk := int64(0); ; chunk++ {
		stored, old := s.mirrorIndex.nextChunkWithChecksums(src.id, chunk)
		if chunk = min(stored, nextDataChunk(src.File, chunk, src.size)); chunk == noChunk {
			break
		}
		if chunk != stored {
			old = nil
		}
		if err := s.sendChunkChanges(src, chunk, old); err != nil {
			return err
		}
	}

	if !src.opened {
		return nil
	}
	return s.emit(src.closeOp)
}

// emitFileOps emits ops for a file, preceded by the file's opFile if that was not emitted yet.
func (s *scanPass) emitFileOps(src *sourceFile, list ...op) error {
	if !src.opened {
		src.opened = true
		if err := s.emit(op{Kind: opFile, Path: []byte(src.path), N: src.size, Fresh: src.fresh}); err != nil {
			return err
		}
	}
	return s.emitAll(list...)
}

// sendChunkChanges sends the blocks of one chunk whose checksums differ from the mirror's. It first hashes the chunk on several
// cores to find them. It then reads and hashes those blocks again, so that the recorded checksums match exactly the bytes
// sent.
func (s *scanPass) sendChunkChanges(src *sourceFile, chunk int64, mirrorSums []byte) error {
	n := blocksInChunk(chunk, src.size)
	sums, known := make([]byte, n*sumSize), mirrorSums != nil && n > runBlocks
	var only *blockSet
	if src.changed != nil {
		only, known = src.changed.inChunk(chunk, mirrorSums), true
		copy(sums, mirrorSums)
	}
	if known {
		if err := s.hasher.updateSums(s.ctx, src.File, chunk, src.size, sums, only); err != nil {
			return &fs.PathError{Op: "read", Path: src.path, Err: err}
		}
	}

	for i := range n {
		if known && sumAt(sums, i) == sumAt(mirrorSums, i) {
			continue
		}
		off := chunk*chunkSize + i*blockSize
		data, sum, err := s.hasher.hashBlock(0, src.File, off, src.size)
		if err != nil {
			return &fs.PathError{Op: "read", Path: src.path, Err: errors.Unwrap(err)}
		}
		switch copy(sums[i*sumSize:], sum[:]); sum {
		case sumAt(mirrorSums, i):
		case [sumSize]byte{}:
			err = s.emitFileOps(src, op{Kind: opHole, Off: off, N: int64(len(data))})
		default:
			err = s.emitFileOps(src, op{Kind: opData, Off: off, N: int64(len(data)), data: data})
		}
		if err == nil {
			err = s.checkProgress()
		}
		if err != nil {
			return err
		}
	}

	s.mirrorIndex.setChunkChecksums(src.id, chunk, sums)
	s.advanceProgress(s.bytes + min((chunk+1)*chunkSize, src.size))
	return s.checkProgress()
}

// tryClone snapshots the content of a file with FICLONE for sendReflinkedFileChanges, and reports whether that worked.
func (s *scanPass) tryClone(src sourceFile) bool {
	if len(s.clones) == maxClones {
		return false
	}
	f, err := createUnlinkedTempFile(s.cfg.Work)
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

func (s *scanPass) sendReflinkedFileChanges() error {
	for i := range s.clones {
		if err := s.sendFileChanges(&s.clones[i], false); err != nil {
			return err
		}
	}
	return nil
}

// createUnlinkedTempFile creates a temporary file in dir and removes its name.
func createUnlinkedTempFile(dir string) (*os.File, error) {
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

// supportsClone reports whether the file system of dir supports FICLONE.
func supportsClone(dir string) bool {
	a, err := createUnlinkedTempFile(dir)
	if err != nil {
		return false
	}
	defer a.Close()
	b, err := createUnlinkedTempFile(dir)
	if err != nil {
		return false
	}
	defer b.Close()
	return unix.IoctlFileClone(int(a.Fd()), int(b.Fd())) == nil
}
