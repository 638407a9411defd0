//go:build linux

package transfer

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// compareTimes records, by inode, how long it took to compare each large, frequently written file with the mirror. It is
// used to predict how long the app must be paused for a consistent snapshot. Only representative timings are stored: the
// file was in the page cache and had few changes.
type compareTimes map[uint64]time.Duration

const maxCompareTimes = 4096

// isLargeChangingFile reports whether a file is large and is being written, so that the final pass, with the writers paused, has to
// compare it in any case.
func (s *scanPass) isLargeChangingFile(p scanEntry, a attr) bool {
	return a.Size >= cloneSize && a.Links == 1 && p.old.Kind == kindFile && p.old.Shared == 0 && s.tree.changedRecently(a, coarseRealtimeNow())
}

// tryPostponeChangingFile decides whether to skip a large, frequently written file for now. The final scan, during which the app
// is paused, has to read such a file anyway. An earlier read helps only if it shortens that pause, by sending changes ahead
// or warming the page cache, or if a timing is needed. A skipped file is added to the predicted cost of the pause.
func (s *scanPass) tryPostponeChangingFile(f *os.File, p scanEntry, a attr) bool {
	if free, _, err := freeSpace(f); err != nil || free < a.Size/2 {
		return false
	}

	if s.canClone {
		s.toClone++
		return s.toClone <= maxClones/2
	}

	took, ok := s.compareTimes[a.Ino]
	// Fall back to the timing from the previous round. It is less reliable, so allow only half of the maximum pause.
	if !ok {
		took, ok = s.lastCompareTimes[a.Ino]
		ok = ok && s.postponedTime+took <= s.capture.MaxPause/2
	}
	if !ok || !isMostlyCached(f, a.Size) || !s.mostlyMatchesMirror(f, p.old.ID, a.Size) {
		return false
	}
	s.postponedTime += took
	s.wholeReads.add(p.path, took)
	return true
}

// sendFileChangesTimed sends the changed blocks of a large, frequently written file. If the file was cached and had few changes,
// it also records the time taken, as an estimate for repeating the work while the app is paused.
func (s *scanPass) sendFileChangesTimed(src *sourceFile, ino uint64, forceMetadata bool) error {
	warm := s.paused || isMostlyCached(src.File, src.size)
	begun, spared, ops := time.Now(), s.liveOnlyTime, s.opCount
	err := s.sendFileChanges(src, forceMetadata)
	took := time.Since(begun) - (s.liveOnlyTime - spared)
	s.wholeReads.add(src.path, took)
	if few := int64(s.opCount-ops) <= 8+src.size/blockSize/8; warm && few && len(s.compareTimes) < maxCompareTimes {
		s.compareTimes[ino] = took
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

// mostlyMatchesMirror samples some blocks of a file, and reports whether the mirror already has nearly all of them. If not,
// as after a bulk load, the changes should be sent while the app still runs. Leaving them for the final scan would keep the
// app paused for too long.
func (s *scanPass) mostlyMatchesMirror(f *os.File, id uint64, size int64) bool {
	blocks := size / blockSize
	samples, differing := min(max(blocks/32, 1), 64), int64(0)
	for i := range samples {
		block := (2*i + 1) * blocks / (2 * samples)
		_, sum, err := s.hasher.hashBlock(0, f, block*blockSize, size)
		if err != nil || sum != sumAt(s.mirrorIndex.get(bContents, chunkChecksumsKey(id, block/chunkBlocks)), block%chunkBlocks) {
			differing++
		}
	}
	return differing <= samples/8
}
