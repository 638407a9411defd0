//go:build linux

package transfer

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// compareTimes maps the inode of a large file that is being written to the time that comparing it took. It predicts the cost
// during a pause, so it has only files that were in the page cache and had few changes.
type compareTimes map[uint64]time.Duration

const maxCompareTimes = 4096

// isBusyFile reports whether a file is large and is being written, so that the final pass, with the writers paused, has to
// compare it in any case.
func (s *scanPass) isBusyFile(p scanEntry, a attr) bool {
	return a.Size >= cloneSize && a.Links == 1 && p.old.Kind == kindFile && p.old.Shared == 0 && s.tree.changedRecently(a, fileClock())
}

// tryPostponeBusyFile reports whether a pass with running writers can leave a large, changing file to the final, paused
// pass. If so, it adds the file to the predicted cost of the pause. Reading the file now would serve only to send its
// changes early, fill the page cache, and measure the time.
func (s *scanPass) tryPostponeBusyFile(f *os.File, id uint64, a attr) bool {
	if free, _, err := freeSpace(f); err != nil || free < a.Size/2 {
		return false
	}

	if s.canClone {
		s.toClone++
		return s.toClone <= maxClones/2
	}

	took, ok := s.compareTimes[a.Ino]
	if !ok { // a time from the previous round needs a safety margin
		took, ok = s.lastCompareTimes[a.Ino]
		ok = ok && s.postponedTime+took <= s.capture.MaxPause/2
	}
	if !ok || !isMostlyCached(f, a.Size) || !s.mostlyMatchesMirror(f, id, a.Size) {
		return false
	}
	s.postponedTime += took
	return true
}

// compareBusyFile compares a busy file, and records the duration if it can predict the cost during a pause.
func (s *scanPass) compareBusyFile(src *sourceFile, ino uint64, force bool) error {
	warm := s.paused || isMostlyCached(src.File, src.size)
	begun, spared, ops := time.Now(), s.liveOnlyTime, s.opCount
	err := s.compareFile(src, force)
	if few := int64(s.opCount-ops) <= 8+src.size/blockSize/8; warm && few && len(s.compareTimes) < maxCompareTimes {
		s.compareTimes[ino] = time.Since(begun) - (s.liveOnlyTime - spared)
	}
	return err
}

// isMostlyCached samples a file and reports whether nearly all of it is in the page cache.
func isMostlyCached(f *os.File, size int64) bool {
	const samples = 128
	missing, buf := 0, [][]byte{{0}}
	for i := range int64(samples) {
		if _, err := unix.Preadv2(int(f.Fd()), buf, size/samples*i, unix.RWF_NOWAIT); err != nil {
			missing++
		}
	}
	return missing <= samples/32
}

// mostlyMatchesMirror samples f and reports whether the mirror's file with the given ledger ID already has nearly all of its
// blocks. The check keeps the many new blocks of a bulk load from being spooled while the writers are paused.
func (s *scanPass) mostlyMatchesMirror(f *os.File, id uint64, size int64) bool {
	blocks := size / blockSize
	samples, differing := min(max(blocks/32, 1), 64), int64(0)
	for i := range samples {
		block := (2*i + 1) * blocks / (2 * samples)
		_, sum, err := s.hasher.hashBlock(0, f, block*blockSize, size)
		if err != nil || sum != sumAt(s.ledger.get(bHeld, chunkChecksumsKey(id, block/chunkBlocks)), block%chunkBlocks) {
			differing++
		}
	}
	return differing <= samples/8
}
