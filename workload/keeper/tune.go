//go:build linux

package keeper

import (
	"runtime"
	"runtime/debug"

	"github.com/ganglion-mesh/ganglion/internal/lib/priority"
	"github.com/ganglion-mesh/ganglion/internal/lib/resident"
)

const memoryLimit = 8 << 20

// tuneProcess lowers the keeper's memory use and raises its priority. It ignores failures: on a healthy host the keeper
// enforces the lease without this, and an unprivileged agent cannot raise priorities.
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
