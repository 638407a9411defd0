// Package bootclock reads CLOCK_BOOTTIME, the clock for leases and other durations that must include the time while the
// host is suspended. It also reads the id of the boot in which that clock's values are valid.
package bootclock

import (
	"os"
	"strings"
	"sync"
	"time"
)

// ID returns the kernel's id of the current boot. It is cached, because it cannot change while a process lives, and
// every report needs it.
var ID = sync.OnceValues(func() (string, error) {
	b, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return strings.TrimSpace(string(b)), err
})

// Read returns the boot id, empty if it is unknown, and the time since boot.
func Read() (boot string, up time.Duration) {
	boot, _ = ID()
	return boot, Now()
}
