package proxy

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

const (
	// The process counts as idle if it allocates less than quietBytes within quietTime.
	quietTime  = 5 * time.Second
	quietBytes = 1 << 20
	// releaseBytes is how much a process must have allocated for a release to be worth its time.
	releaseBytes = 8 << 20
)

// ReleaseMemory returns the process's free memory to the kernel after each period of load, until ctx ends. Left alone, the
// Go runtime would keep the garbage of handshakes and requests.
func ReleaseMemory(ctx context.Context) {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	allocated := func() uint64 {
		metrics.Read(sample)
		return sample[0].Value.Uint64()
	}
	releaseMemoryWhenIdle(ctx, allocated, func() {
		runtime.GC() // collect twice: only the second collection empties sync.Pools, and each one halves a stack
		debug.FreeOSMemory()
	})
}

func releaseMemoryWhenIdle(ctx context.Context, allocated func() uint64, release func()) {
	for released := allocated(); ; {
		before := allocated()
		select {
		case <-ctx.Done():
			return
		case <-time.After(quietTime):
		}
		if now := allocated(); now-before < quietBytes && now-released >= releaseBytes {
			release()
			released = now
		}
	}
}
