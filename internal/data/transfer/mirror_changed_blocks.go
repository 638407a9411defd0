//go:build linux

package transfer

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// minReadTimeToWatch is the time for reading the large changing files above which a round watches the disk.
	minReadTimeToWatch = 250 * time.Millisecond
	// watchedLivePasses is the number of live passes under a watch. The first reads whole files, and the second audits the
	// watch. The third is short, so that the pause has little to flush.
	watchedLivePasses = 3
	// auditOneIn is the share of the blocks without an event that an audit reads.
	auditOneIn      = 8
	maxWatchedFiles = 4096
)

// DiskWatchGuard decides whether the rounds of a host may watch its disks for written blocks.
type DiskWatchGuard interface {
	MayWatch() bool
	// TurnOff is called if a block of the file has changed without an event. MayWatch must then report false.
	TurnOff(file string)
	// NoteFallback is called with the reason why a round reads whole files although that is slow.
	NoteFallback(why error)
}

// wholeReads is the large changing files of a pass, and the time that it takes to read all of them.
type wholeReads struct {
	paths []string
	took  time.Duration
}

func (r *wholeReads) add(path string, took time.Duration) {
	if r.took += took; len(r.paths) < maxWatchedFiles {
		r.paths = append(r.paths, path)
	}
}

// blockWatch tracks the blocks of large files that may have changed since a pass of this round has compared them. A nil
// blockWatch is valid, and is not trusted.
type blockWatch struct {
	*diskWatch
	files         map[uint64]*watchedFile // by their ID in the mirror index
	extents       int                     // in the first maps of all files
	passes        int                     // live passes that have ended
	wholeReadTime time.Duration           // what the pause would need without the watch
}

// watchedFile is a file of which the mirror index had all sums at some time of the watch.
type watchedFile struct {
	ino uint64
	// untouched has the extents that were in the same place in each map, and whose sectors have had no event. It only
	// shrinks, so the pause reads each block again that was named during the round.
	untouched extents
	audited   bool
	suspects  []int64 // offsets of untouched blocks that differed in the audit
}

func (w *blockWatch) trusted() bool { return w != nil && w.distrust(nil) == nil }

func (w *blockWatch) wantsAnotherPass() bool { return w != nil && w.passes < watchedLivePasses }

// reviewBlockWatch ends the watch after a live pass if it is in doubt, or if its flushes cost more than it saves. It returns
// by how much that changes the pause that the pass predicts.
func (s *scanPass) reviewBlockWatch() time.Duration {
	w := s.blocks
	if w == nil {
		return 0
	}
	w.wholeReadTime = max(w.wholeReadTime, s.wholeReads.took)
	if w.passes++; !w.wantsAnotherPass() && s.flushTime > max(w.wholeReadTime, s.capture.MaxPause/2) {
		_ = w.distrust(errors.New("flushing the files takes longer than reading them")) // checked below
	}
	if w.trusted() {
		return 0
	}
	s.stopWatchingBlocks()
	return w.wholeReadTime - s.wholeReads.took - s.flushTime
}

// tryWatchBlocks starts the round's watch if the given reads are too slow for a pause, and reports whether it did.
func (u *roundSender) tryWatchBlocks(ctx context.Context, reads wholeReads) bool {
	if u.triedBlockWatch || u.canClone || reads.took <= u.minReadTimeToWatch || u.cfg.DiskWatch == nil || !u.cfg.DiskWatch.MayWatch() {
		return false
	}
	u.triedBlockWatch = true
	if _, err := findExt4Disk(u.top); err != nil {
		u.cfg.DiskWatch.NoteFallback(err)
		return false
	}

	// Pages that were dirty before the round would have events, and the pause would read them.
	for _, path := range reads.paths {
		if f, err := u.tree.root.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0); err == nil {
			flushDirtyPages(int(f.Fd()))
			f.Close()
			u.ticks.Add(1)
		}
	}

	disk, err := openDiskWatch(ctx, u.cfg.Work)
	if err != nil {
		u.cfg.DiskWatch.NoteFallback(err)
		return false
	}
	u.blocks = &blockWatch{diskWatch: disk, files: map[uint64]*watchedFile{}, wholeReadTime: reads.took}
	u.diskWatchHook(disk)
	u.stopWatchingFiles() // the next pass must visit all large files
	return true
}

func (u *roundSender) stopWatchingBlocks() {
	if u.blocks == nil {
		return
	}
	if err := u.blocks.distrust(nil); err != nil {
		u.cfg.DiskWatch.NoteFallback(err)
	}
	u.blocks.close()
	u.blocks = nil
}

// wantsFile reports whether the watch would begin to track a file.
func (w *blockWatch) wantsFile(id uint64, size int64) bool {
	return size >= cloneSize && w.trusted() && w.files[id] == nil && len(w.files) < maxWatchedFiles && w.extents < maxExtents
}

// addFile begins to track a file. After the call, the caller must compare the whole file or find its stamp unchanged.
func (w *blockWatch) addFile(f *os.File, id uint64, a attr) {
	if m, err := w.disk.extentMapOf(f); err == nil {
		w.extents += len(m.written)
		w.files[id] = &watchedFile{ino: a.Ino, untouched: m.written.intersect(m.written, a.Size)}
	}
}

// watchUnchangedFile tracks a large file that the mirror has, so that a write to it does not make the pause read all of it.
func (s *scanPass) watchUnchangedFile(p scanEntry, a attr) {
	if s.isLast || !s.blocks.wantsFile(p.old.ID, a.Size) {
		return
	}
	f, err := openAt(p.dir, p.name, 0)
	if err != nil {
		return
	}
	defer f.Close()
	s.blocks.addFile(f, p.old.ID, a)
	if after, err := s.tree.stat(f); err != nil || !p.old.isCurrent(after) {
		delete(s.blocks.files, p.old.ID)
	}
}

// changedBlocks selects the blocks of a file that a pass has to read.
type changedBlocks struct {
	*watchedFile
	touched spans
	used    spans
}

// inChunk returns the blocks of a chunk that may differ from the mirror's. A hole counts as touched, because content can come
// and go there without reaching the disk. But a hole need not be read if the mirror has zeros.
func (c *changedBlocks) inChunk(chunk int64, mirrorSums []byte) *blockSet {
	set, used := c.touched.blocksOf(chunk), c.used.blocksOf(chunk)
	for i := range set {
		set[i] = set[i] && (used[i] || sumAt(mirrorSums, int64(i)) != [sumSize]byte{})
	}
	return &set
}

var errMissedWrite = errors.New("a block has changed without an event of the disk; later rounds read whole files")

// selectChangedBlocks sets src.changed if the watch knows the blocks that may have changed. Otherwise the caller must compare
// the whole file.
func (s *scanPass) selectChangedBlocks(src *sourceFile, a attr) error {
	w := s.blocks
	if w == nil {
		return nil
	}
	if file := w.files[src.id]; file != nil && file.ino == a.Ino && w.trusted() {
		src.changed = s.findChangedBlocks(src, file)
	}
	if src.changed == nil {
		if delete(w.files, src.id); !s.isLast && w.wantsFile(src.id, src.size) {
			w.addFile(src.File, src.id, a)
		}
		return nil
	}

	if !s.isLast {
		return s.auditUntouchedBlocks(src)
	}
	// Only now is a suspect a proof: a running writer changes a page before it marks the page as dirty.
	if slices.ContainsFunc(src.changed.suspects, func(off int64) bool {
		return !src.changed.touched.blocksOf(off / chunkSize)[off%chunkSize/blockSize]
	}) {
		s.cfg.DiskWatch.TurnOff(s.cfg.Dir + "/" + src.path)
		return fmt.Errorf("read %q: %w", src.path, errMissedWrite)
	}
	return nil
}

// findChangedBlocks returns nil at any doubt. Its result is complete only while the writers are paused.
func (s *scanPass) findChangedBlocks(src *sourceFile, file *watchedFile) *changedBlocks {
	begun := time.Now()
	if !flushDirtyPages(int(src.Fd())) {
		return nil
	}
	s.flushTime += time.Since(begun)
	m, err := s.blocks.disk.extentMapOf(src.File)
	if err != nil {
		return nil
	}
	written, err := s.blocks.writtenSpans()
	if err != nil {
		return nil
	}
	file.untouched = file.untouched.intersect(m.written, src.size).without(written)
	return &changedBlocks{file, file.untouched.gaps(), m.used}
}

// auditUntouchedBlocks compares a sample of the blocks without an event with the mirror index, once in a round.
func (s *scanPass) auditUntouchedBlocks(src *sourceFile) error {
	c := src.changed
	if c.audited {
		return nil
	}
	c.audited = true
	defer func(begun time.Time) { s.liveOnlyTime += time.Since(begun) }(time.Now())

	first := rand.Int64N(s.auditOneIn)
	for chunk, sums := s.mirrorIndex.nextChunkWithChecksums(src.id, 0); chunk != noChunk; chunk, sums = s.mirrorIndex.nextChunkWithChecksums(src.id, chunk+1) {
		touched := c.touched.blocksOf(chunk)
		for i := first; i < chunkBlocks; i += s.auditOneIn {
			if touched[i] {
				continue
			}
			off := chunk*chunkSize + i*blockSize
			if _, sum, err := s.hasher.hashBlock(0, src.File, off, src.size); err == nil && sum != sumAt(sums, i) {
				c.suspects = append(c.suspects, off)
			}
		}
		if err := s.checkProgress(); err != nil {
			return err
		}
	}
	return nil
}
