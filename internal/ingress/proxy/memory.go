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
	// releaseBytes is how much must have been allocated before it is worth returning memory to the kernel again.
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
		// FreeOSMemory runs a collection too. Two are needed to empty the sync.Pools. They also shrink idle goroutine stacks
		// further, since each collection can only halve a stack.
		runtime.GC()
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
