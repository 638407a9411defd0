package bootclock

import (
	"time"

	"golang.org/x/sys/unix"
)

// Now returns the time since boot on CLOCK_BOOTTIME, which includes the time that the host was suspended and cannot be
// set. It may be called from any goroutine.
func Now() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		panic("read CLOCK_BOOTTIME: " + err.Error()) // cannot happen: Linux has had this clock since 2.6.39
	}
	return time.Duration(ts.Nano())
}
