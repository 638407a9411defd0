//go:build linux

package program

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// LowerProcessPriority gives a new process a low priority for CPU and disk, and makes it the OOM killer's first choice. Its later
// children inherit that. Errors are ignored, because a host may refuse each of these calls.
func LowerProcessPriority(pid int) {
	const (
		nice             = 10
		ioprioWhoProcess = 1
		lowestBestEffort = 2<<13 | 7
	)
	_ = unix.Setpriority(unix.PRIO_PROCESS, pid, nice)
	_, _, _ = unix.Syscall(unix.SYS_IOPRIO_SET, ioprioWhoProcess, uintptr(pid), lowestBestEffort)
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid), []byte("1000"), 0)
}
