package leader

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
)

// ClockTolerance is how far the clocks of hosts may differ without a warning. Reports take a
// few seconds at most.
const ClockTolerance = time.Minute

// agreed returns the time that a majority of clocks shows. It reports false if none
// does, as where two clocks differ.
func agreed(clocks []time.Time) (time.Time, bool) {
	if len(clocks) == 0 {
		return time.Time{}, false
	}
	slices.SortFunc(clocks, time.Time.Compare)
	middle, n := clocks[len(clocks)/2], 0
	for _, c := range clocks {
		if c.Sub(middle).Abs() <= ClockTolerance {
			n++
		}
	}
	return middle, 2*n > len(clocks)
}

// reading is the majority time at one moment. The zero value is no reading.
type reading struct {
	at     time.Time // by this host's clock
	clock  time.Time
	clocks int // how many were compared
}

// readingFor is how long a reading is reused in answers to reports. Comparing all clocks for
// each report would cost more than a core in a mesh of thousands.
const readingFor = time.Second

// clock returns the majority time of the reporting hosts, so that schedules hold even if this
// host's clock is wrong. Without a majority it returns now. The caller holds mu.
func (o *HostReports) clock(now time.Time) time.Time {
	var clocks []time.Time
	for _, r := range o.byHost {
		// Ages are monotonic: a step of this host's clock does not change them.
		if age := now.Sub(r.at); r.Clock != 0 && mesh.Reports(mesh.Silence(age, r.every)) {
			clocks = append(clocks, time.UnixMilli(r.Clock).Add(age))
		}
	}
	t, ok := agreed(clocks)
	if !ok {
		o.read = reading{}
		return now
	}
	o.read = reading{now, t, len(clocks)}
	return t
}

// time returns the same as clock, in milliseconds since 1970, from a reading that may be
// a second old. It compares the clocks anew when twice as many hosts report as before.
func (o *HostReports) time(now time.Time) int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	if age := now.Sub(o.read.at); age >= 0 && age < readingFor && len(o.byHost) < 2*o.read.clocks {
		return o.read.clock.Add(age).UnixMilli()
	}
	return o.clock(now).UnixMilli()
}
