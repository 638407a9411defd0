package leader

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// ClockTolerance is how far the clocks of hosts may differ without a warning. It is well above the few seconds that a
// report takes to arrive.
const ClockTolerance = time.Minute

// majorityTime returns the time that a majority of the clocks show, within ClockTolerance. It returns false if there is no
// majority, as when there are two clocks and they differ.
func majorityTime(clocks []time.Time) (time.Time, bool) {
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

// clockReading is the time that most hosts' clocks showed at one moment. The zero value means that there is no reading.
type clockReading struct {
	takenAt  time.Time // when the reading was taken, by this host's clock
	majority time.Time
	clocks   int // how many clocks were compared
}

// clockReadingTTL is how long a clockReading is reused in answers to reports. Comparing all clocks for each report would
// cost more than a core in a mesh of thousands of hosts.
const clockReadingTTL = time.Second

// majorityClock returns the majority time of the reporting hosts, so that schedules hold even if this
// host's clock is wrong. Without a majority it returns now. The caller holds mu.
func (hr *HostReports) majorityClock(now time.Time) time.Time {
	var clocks []time.Time
	for _, r := range hr.byHost {
		// Ages are monotonic: a step of this host's clock does not change them.
		if age := now.Sub(r.receivedAt); r.Clock != 0 && mesh.IsReportRecent(mesh.NormalizeReportAge(age, r.interval)) {
			clocks = append(clocks, time.UnixMilli(r.Clock).Add(age))
		}
	}
	t, ok := majorityTime(clocks)
	if !ok {
		hr.lastReading = clockReading{}
		return now
	}
	hr.lastReading = clockReading{now, t, len(clocks)}
	return t
}

// cachedClockMillis returns the result of majorityClock in Unix milliseconds, comparing the hosts' clocks only about once a
// second. It compares them sooner if the number of reporting hosts has doubled, because the old sample may then no longer
// represent the majority.
func (hr *HostReports) cachedClockMillis(now time.Time) int64 {
	hr.mu.Lock()
	defer hr.mu.Unlock()
	if age := now.Sub(hr.lastReading.takenAt); age >= 0 && age < clockReadingTTL && len(hr.byHost) < 2*hr.lastReading.clocks {
		return hr.lastReading.majority.Add(age).UnixMilli()
	}
	return hr.majorityClock(now).UnixMilli()
}
