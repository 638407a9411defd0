package overload

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
)

func TestBacklogCountsGoroutinesWithoutAProcessor(t *testing.T) {
	var done atomic.Bool
	var busy sync.WaitGroup
	defer busy.Wait()
	defer done.Store(true)
	for range 100 + runtime.GOMAXPROCS(0) {
		busy.Go(func() {
			for !done.Load() {
				runtime.Gosched()
			}
		})
	}
	if n := RunnableGoroutines(); n < 50 {
		t.Errorf("a backlog of %d with 100 goroutines more than processors", n)
	}
}
