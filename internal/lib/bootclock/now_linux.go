package bootclock

import (
	"time"

	"golang.org/x/sys/unix"
)

// Now returns the time since boot, from CLOCK_BOOTTIME. That clock keeps running while the host is suspended, and nobody can
// set it. Now may be called from any goroutine.
func Now() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		panic("read CLOCK_BOOTTIME: " + err.Error()) // cannot happen: Linux has had this clock since 2.6.39
	}
	return time.Duration(ts.Nano())
}
