package idle

import (
	"context"
	"runtime"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

func TestGOMAXPROCSFallsWhenIdleAndRisesWhenBusy(t *testing.T) {
	tiertest.Timed(t) // the process must get a tenth of a core
	runtime.SetDefaultGOMAXPROCS()
	all := runtime.GOMAXPROCS(0)
	if all == 1 {
		t.Skip("needs two cores")
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan error)
	go func() { ended <- limitProcessors(ctx, func() bool { return false }) }()
	for begun := time.Now(); runtime.GOMAXPROCS(0) != 1; time.Sleep(50 * time.Millisecond) {
		if time.Since(begun) > time.Minute {
			t.Fatal("an idle process keeps all processors")
		}
	}
	for begun := cpuTime(); runtime.GOMAXPROCS(0) != all; {
		if used := cpuTime() - begun; used > time.Second { // far less than the time to the next usual sample
			t.Fatalf("a busy process has one processor after %s of CPU time", used)
		}
	}
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
