package senses

import (
	"time"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// The fill rate of a disk is measured over the last five minutes, and needs at least
// half a minute of readings.
const (
	fillRateSpan    = 5 * time.Minute
	fillRateStep    = 10 * time.Second
	fillRateMinSpan = 30 * time.Second
)

// diskFillPredictor predicts when a disk will be full, from readings of its free space. It does no I/O.
type diskFillPredictor struct {
	target   reflexes.Target
	device   string
	free     *counterWindow
	lastFree int64 // the free bytes at the last reading
	freed    bool  // the measurement was restarted because space was freed
}

func newDiskFillPredictor(point, device string) *diskFillPredictor {
	return &diskFillPredictor{
		target: reflexes.Target{Scope: reflexes.ScopeDisk, Name: point}, device: device,
		free: newCounterWindow(fillRateSpan, fillRateStep),
	}
}

// restartIfSpaceFreed discards the earlier readings after space was freed, because the gain would hide a writer that keeps
// filling the disk. Only a gain of more than twice the recent consumption counts; a smaller one is noise.
func (d *diskFillPredictor) restartIfSpaceFreed(at reflexes.Uptime, free int64) {
	_, _, known := d.free.growthSinceOldest(at, free, fillRateMinSpan)
	if taken := d.free.highest() - d.lastFree; (known || d.freed) && free-d.lastFree > 2*max(0, taken) {
		d.free.reset()
		d.freed = true
	}
	d.lastFree = free
}

// notFillingSeconds is the time until full, in seconds, that is reported for a disk that is not filling.
const notFillingSeconds = 1e9

// secondsUntilFull records the free bytes and returns the seconds until the disk is full, or false
// if there are too few readings.
func (d *diskFillPredictor) secondsUntilFull(at reflexes.Uptime, free int64) (float64, bool) {
	d.restartIfSpaceFreed(at, free)
	d.free.add(at, free)
	grown, over, ok := d.free.growthSinceOldest(at, free, fillRateMinSpan)
	switch {
	case free == 0:
		return 0, true
	case !ok:
		return notFillingSeconds, d.freed
	case grown >= 0:
		return notFillingSeconds, true
	}
	return min(notFillingSeconds, float64(free)/float64(-grown)*over.Seconds()), true
}
