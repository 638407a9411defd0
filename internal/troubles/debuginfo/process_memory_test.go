package debuginfo

import (
	"runtime"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

const ballast = 32 << 20

//go:noinline
func allocateBallast() []byte { return make([]byte, ballast) }

// waitOnLargeStack keeps a stack of at least the ballast's size until the test ends.
func waitOnLargeStack(t *testing.T, size int, grown chan<- struct{}) {
	var frame [64 << 10]byte
	if size < ballast {
		waitOnLargeStack(t, size+len(frame), grown)
	} else {
		close(grown)
		<-t.Context().Done()
	}
	runtime.KeepAlive(&frame)
}

func TestUsedMemoryMetricExcludesGarbage(t *testing.T) {
	before := CollectHostInfo(api.Version{}, nil)
	check := func(state string, wantLive, wantUsed bool) {
		t.Helper()
		now := CollectHostInfo(api.Version{}, nil)
		live, used := now.LiveBytes > before.LiveBytes+ballast/2, now.UsedBytes > before.UsedBytes+ballast/2
		if live != wantLive || used != wantUsed {
			t.Errorf("with %s, live bytes went from %d to %d, and used bytes from %d to %d", state, before.LiveBytes, now.LiveBytes, before.UsedBytes, now.UsedBytes)
		}
	}

	object := allocateBallast()
	check("a large object", true, true)
	runtime.KeepAlive(object)
	check("that object as garbage", false, false)

	grown, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		waitOnLargeStack(t, 0, grown)
	}()
	t.Cleanup(func() { <-ended })
	<-grown
	check("a large stack", false, true)
}
