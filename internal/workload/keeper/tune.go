//go:build linux

package keeper

import (
	"runtime"
	"runtime/debug"

	"github.com/ganglion-mesh/ganglion/internal/lib/priority"
	"github.com/ganglion-mesh/ganglion/internal/lib/resident"
)

const memoryLimit = 8 << 20

// tuneProcess lowers this process's memory use and raises its priority, so that it can stop the copy on time even on an
// overloaded host. Failures are ignored: a healthy host needs no tuning, and an unprivileged process cannot raise its
// priority.
func tuneProcess() {
	runtime.GOMAXPROCS(1)
	debug.SetGCPercent(50)
	debug.SetMemoryLimit(memoryLimit)
	_ = priority.Raise()
}

// releaseMemory releases the memory that only startup needed.
func releaseMemory() {
	debug.FreeOSMemory()
	resident.UnmapProgram()
}
