//go:build linux

package keeper

import (
	"os"
	"runtime"
	"runtime/debug"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/resident"
)

const (
	memoryLimit = 8 << 20
	// nice is the highest ordinary priority: the keeper must not wait for a CPU on a
	// saturated host. Copies do not inherit it.
	nice = -20
)

// tune lowers the process's memory use and raises its priority. It ignores
// failures: a healthy host keeps the lease without this, and an unprivileged agent
// cannot raise priorities.
func tune() {
	runtime.GOMAXPROCS(1)
	debug.SetGCPercent(50)
	debug.SetMemoryLimit(memoryLimit)
	tasks, _ := os.ReadDir("/proc/self/task")
	for _, t := range tasks {
		if tid, err := strconv.Atoi(t.Name()); err == nil {
			_ = unix.Setpriority(unix.PRIO_PROCESS, tid, nice) // threads to come inherit it
		}
	}
	if sid, err := unix.Getsid(0); err == nil && sid == os.Getpid() {
		_ = os.WriteFile("/proc/self/autogroup", []byte(strconv.Itoa(nice)), 0)
	}
}

// releaseMemory releases the memory that only startup needed.
func releaseMemory() {
	debug.FreeOSMemory()
	resident.UnmapProgram()
}
