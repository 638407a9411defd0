package rig

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// CPUTime is the CPU time of a process, from the scheduler's own account. It includes threads that have ended.
func CPUTime(t testing.TB, pid int) time.Duration {
	var used unix.Timespec
	if err := unix.ClockGettime(int32(^pid<<3|2), &used); err != nil { // as clock_getcpuclockid makes it
		t.Fatalf("read the CPU time of process %d: %v", pid, err)
	}
	return time.Duration(used.Nano())
}
