//go:build linux

package transfer

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// reading describes the comparisons of a busy file in one round, all from the page cache.
type reading struct {
	size      int64
	took      time.Duration // the last one
	last, all int           // ops of the last one, and of all
}

// few reports whether a pause can set the changes of a file aside without taking much longer.
func few(ops int, size int64) bool { return int64(ops) <= 8+size/blockSize/32 }

// busy reports whether a large file is being written, so that the last pass has to compare it in any case.
func (s *scan) busy(p place, a attr) bool {
	return a.Size >= cloneSize && a.Links == 1 && p.old.Kind == kindFile && p.old.Shared == 0 && s.tree.recent(a, fileClock())
}

// postpone reports whether a live pass leaves a busy file to the last pass. Reading it now would only send
// its changes early, fill the page cache, and measure the time.
func (s *scan) postpone(f *os.File, a attr) bool {
	if room, _, err := freeRoom(f); err != nil || room < a.Size/4 {
		return false
	}
	if s.canClone {
		s.toClone++
		return s.toClone <= maxClones/2
	}
	r, ok := s.readings[a.Ino]
	if !ok { // a figure of the last round needs a margin
		r, ok = s.earlier[a.Ino]
		r.last, ok = r.all, ok && s.postponed+r.took <= s.capture.MaxPause/2
	}
	if !ok || !few(r.last+int(max(a.Size-r.size, 0)/blockSize), a.Size) || !cached(f, a.Size) {
		return false
	}
	s.postponed += r.took
	return true
}

// compareBusy is compare for a busy file.
func (s *scan) compareBusy(src *source, ino uint64, force bool) error {
	warm := s.paused || cached(src.File, src.size)
	begun, spared, ops := time.Now(), s.spared, s.ops
	err := s.compare(src, force)
	if ops = s.ops - ops; warm && len(s.readings) < maxReadings {
		s.readings[ino] = reading{size: src.size, took: time.Since(begun) - (s.spared - spared), last: ops, all: s.readings[ino].all + ops}
	}
	return err
}

const maxReadings = 4096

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
