//go:build linux

package transfer

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// readings has, by inode number, how long busy files took to compare, from the page cache and with few changes.
type readings map[uint64]time.Duration

const maxReadings = 4096

// busy reports whether a large file is being written, so that the last pass has to compare it in any case.
func (s *scan) busy(p place, a attr) bool {
	return a.Size >= cloneSize && a.Links == 1 && p.old.Kind == kindFile && p.old.Shared == 0 && s.tree.recent(a, fileClock())
}

// postpone reports whether a live pass leaves a busy file to the last pass. Reading it now would only send
// its changes early, fill the page cache, and measure the time.
func (s *scan) postpone(f *os.File, id uint64, a attr) bool {
	if room, _, err := freeRoom(f); err != nil || room < a.Size/2 {
		return false
	}
	if s.canClone {
		s.toClone++
		return s.toClone <= maxClones/2
	}
	took, ok := s.readings[a.Ino]
	if !ok { // a figure of the last round needs a margin
		took, ok = s.earlier[a.Ino]
		ok = ok && s.postponed+took <= s.capture.MaxPause/2
	}
	if !ok || !cached(f, a.Size) || !s.mostlyEqual(f, id, a.Size) {
		return false
	}
	s.postponed += took
	return true
}

// compareBusy is compare for a busy file.
func (s *scan) compareBusy(src *source, ino uint64, force bool) error {
	warm := s.paused || cached(src.File, src.size)
	begun, spared, ops := time.Now(), s.spared, s.ops
	err := s.compare(src, force)
	if few := int64(s.ops-ops) <= 8+src.size/blockSize/8; warm && few && len(s.readings) < maxReadings {
		s.readings[ino] = time.Since(begun) - (s.spared - spared)
	}
	return err
}

// cached reports whether nearly all of a file is in the page cache, by samples.
func cached(f *os.File, size int64) bool {
	const samples = 128
	missing, buf := 0, [][]byte{{0}}
	for i := range int64(samples) {
		if _, err := unix.Preadv2(int(f.Fd()), buf, size/samples*i, unix.RWF_NOWAIT); err != nil {
			missing++
		}
	}
	return missing <= samples/32
}

// mostlyEqual reports whether the holder's file id has nearly all blocks of a file, by samples. The
// pause must not set aside the blocks of a bulk load.
func (s *scan) mostlyEqual(f *os.File, id uint64, size int64) bool {
	blocks := size / blockSize
	samples, differing := min(max(blocks/32, 1), 64), int64(0)
	for i := range samples {
		block := (2*i + 1) * blocks / (2 * samples)
		_, sum, err := s.hasher.block(0, f, block*blockSize, size)
		if err != nil || sum != sumAt(s.ledger.get(bHeld, sumsKey(id, block/chunkBlocks)), block%chunkBlocks) {
			differing++
		}
	}
	return differing <= samples/8
}
