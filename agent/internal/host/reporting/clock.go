package reporting

import (
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// checkClock shows a warning on this host if its clock is too far from the mesh's time, given in Unix milliseconds. Zero
// causes no warning: it means that the leader has sent no time.
func (r *Reporter) checkClock(meshMS int64) {
	behind := time.Duration(0)
	if meshMS != 0 {
		behind = time.Until(time.UnixMilli(meshMS))
	}
	if (behind - r.clockLag).Abs() <= r.cfg.ClockTolerance/2 {
		return // the skew has barely changed, so the warning needs no update
	}
	r.clockLag = behind
	r.cfg.Notes.Set(troubles.HostClock, "clock", clockSkewWarning(behind, r.cfg.ClockTolerance))
}

// clockSkewWarning describes the error of a host's clock. It is empty within the tolerance.
func clockSkewWarning(behind, tolerance time.Duration) string {
	which := "behind"
	if behind < 0 {
		which = "ahead of"
	}
	by := behind.Abs()
	if by <= tolerance {
		return ""
	}

	unit, name := time.Minute, "minutes"
	for _, u := range []struct {
		unit time.Duration
		name string
	}{{time.Hour, "hours"}, {24 * time.Hour, "days"}, {365 * 24 * time.Hour, "years"}} {
		if by >= 2*u.unit {
			unit, name = u.unit, u.name
		}
	}
	return fmt.Sprintf("the clock of this host is about %d %s %s the clocks of the others: set it (timedatectl set-ntp true)", by.Round(unit)/unit, name, which)
}
