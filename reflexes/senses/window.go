package senses

import "time"

// counterWindow keeps the recent readings of a counter, to compute its growth over a sliding time window. It does no I/O.
// All times must come from one monotonic clock.
type counterWindow struct {
	span, minSpacing time.Duration
	ring             []counterReading // ring buffer of n readings, the oldest at index head
	head, n          int
}

type counterReading struct {
	at    time.Duration
	value int64
}

// newCounterWindow returns a sliding window that covers the given time span. The readings that it stores are at least
// minSpacing apart.
func newCounterWindow(span, minSpacing time.Duration) *counterWindow {
	return &counterWindow{span: span, minSpacing: minSpacing, ring: make([]counterReading, int(span/minSpacing)+2)}
}

// add records a reading. It returns the counter's growth since the newest reading that is at least w.span old, and that
// reading's age; ok is false if there is none. If readings were paused, the growth includes the pause, because the kernel
// kept counting.
func (w *counterWindow) add(at time.Duration, value int64) (grown int64, over time.Duration, ok bool) {
	if w.n > 0 && at < w.readingAt(w.n-1).at {
		w.n = 0 // time went backwards, so drop the old readings: they are from another clock
	}
	for w.n > 1 && at-w.readingAt(1).at >= w.span {
		w.head = (w.head + 1) % len(w.ring)
		w.n--
	}
	if w.n > 0 {
		if first := w.readingAt(0); at-first.at >= w.span {
			grown, over, ok = value-first.value, at-first.at, true
		}
	}
	w.storeReading(at, value)
	return grown, over, ok
}

// growthSinceOldest returns how much the counter has grown since the oldest kept reading, and that reading's age, which is
// at most about w.span. ok is false if the age is below the given minimum.
func (w *counterWindow) growthSinceOldest(at time.Duration, value int64, minAge time.Duration) (grown int64, over time.Duration, ok bool) {
	if w.n == 0 {
		return 0, 0, false
	}
	first := w.readingAt(0)
	over = at - first.at
	return value - first.value, over, over >= minAge && over > 0
}

// storeReading stores a reading, unless it follows the previous one by less than w.minSpacing.
func (w *counterWindow) storeReading(at time.Duration, value int64) {
	if w.n > 0 && at-w.readingAt(w.n-1).at < w.minSpacing {
		return
	}
	if w.n == len(w.ring) { // cannot happen: the ring is sized for readings that are w.minSpacing apart
		w.head = (w.head + 1) % len(w.ring)
		w.n--
	}
	w.ring[(w.head+w.n)%len(w.ring)] = counterReading{at, value}
	w.n++
}

// readingAt returns the i-th kept reading, counting from the oldest.
func (w *counterWindow) readingAt(i int) counterReading { return w.ring[(w.head+i)%len(w.ring)] }

// highest returns the highest value among the kept readings, or 0 if there are none.
func (w *counterWindow) highest() (value int64) {
	for i := range w.n {
		value = max(value, w.readingAt(i).value)
	}
	return value
}

// reset forgets all readings.
func (w *counterWindow) reset() { w.n = 0 }

// recordAndGetTimeFraction records a reading of a counter that accumulates time, such as total stall time. It returns the counter's growth over
// the window as a fraction of the window's length, from 0 to 1. If there is no reading at the exact start of the window, as
// after slow polling, the value there is interpolated linearly.
func (w *counterWindow) recordAndGetTimeFraction(at time.Duration, total time.Duration) (float64, bool) {
	grown, over, ok := w.add(at, int64(total))
	if grown < 0 { // the counter was reset or replaced
		w.reset()
		return 0, false
	}
	if !ok {
		return 0, false
	}
	within := float64(grown)
	if w.n > 1 {
		first, next := w.readingAt(0), w.readingAt(1)
		within -= float64(next.value-first.value) * float64(over-w.span) / float64(next.at-first.at)
		over = w.span
	}
	return min(1, within/float64(over)), true
}
