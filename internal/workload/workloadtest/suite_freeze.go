package workloadtest

import (
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// testLeaseFreeze: a frozen keeper leaves every restart to the agent, even the
// first. After the thaw it restarts the copy as before.
func testLeaseFreeze(t *testing.T, b *bench) {
	s := b.leased(b.p.Sleep, time.Minute, time.Second)
	hold := func(h workload.Handle, hold bool) {
		t.Helper()
		if err := h.(workload.Freezable).Freeze(b.ctx(), hold); err != nil {
			t.Fatal(err)
		}
	}
	h, _ := b.startLeased(s, 1)
	hold(h, true)
	if err := h.Signal(syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	if e := b.exit(h); !e.Known || e.Signal != syscall.SIGKILL || e.Fenced || e.Successor != nil {
		t.Fatalf("held: exit %+v", e)
	}
	hold(h, false) // the keeper has ended: no request, and no error
	h, _ = b.startLeased(s, 1)
	hold(h, true)
	hold(h, false)
	if err := h.Signal(syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	if e, ok := b.receive(h); !ok || e.Successor == nil {
		t.Fatalf("let go of: exit %+v, %v", e, ok)
	}
	b.stop(h, 0)
}
