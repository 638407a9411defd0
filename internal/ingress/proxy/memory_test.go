package proxy

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestMemoryIsReleasedWhenIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var allocated atomic.Uint64
		var releases atomic.Int32
		go releaseMemoryWhenIdle(t.Context(), allocated.Load, func() { releases.Add(1) })
		for range 60 {
			time.Sleep(time.Second)
			allocated.Add(quietBytes)
		}
		want(t, "releases under load", releases.Load(), 0)
		time.Sleep(time.Hour)
		want(t, "releases after it", releases.Load(), 1)
	})
}
