//go:build linux

package keeper

import (
	"runtime"
	"runtime/debug"

	"github.com/ganglion-mesh/ganglion/internal/priority"
	"github.com/ganglion-mesh/ganglion/internal/resident"
)

const memoryLimit = 8 << 20

// tune lowers the process's memory use and raises its priority. It ignores
// failures: a healthy host keeps the lease without this, and an unprivileged agent
// cannot raise priorities.
func tune() {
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
