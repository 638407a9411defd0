//go:build linux

package systemd

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// TestThrottleLowersAUnitsCPUQuotaAndRestoresIt: PID 1 throttles the unit of a copy, then restores the copy's own limit and
// leaves nothing behind. The test checks the unit's properties, not whether this host has
// the controller.
func TestThrottleLowersAUnitsCPUQuotaAndRestoresIt(t *testing.T) {
	needSystemd(t)
	d := fresh(t, dataDir(t))
	s := specOf("web", 1, sh("exec sleep 1000"))
	s.CPU = 0.5
	if err := d.Throttle(ctxFor(t), s.ID, workload.Throttle{CPU: 0.1}); err == nil {
		t.Error("a copy that does not run was held back")
	}
	h := start(t, d, s, 1).(*handle)
	for _, c := range []struct {
		cpu  float64
		want string
	}{{0.1, "100ms"}, {2, "500ms"}, {0.2, "200ms"}, {0, "500ms"}} {
		if err := d.Throttle(ctxFor(t), s.ID, workload.Throttle{CPU: c.cpu}); err != nil {
			t.Fatal(err)
		}
		if q := property1(t, h.unit, "CPUQuotaPerSecUSec"); q != c.want {
			t.Errorf("throttled to %v: quota %s, want %s", c.cpu, q, c.want)
		}
	}
	if err := d.Throttle(ctxFor(t), s.ID, workload.Throttle{CPU: 0.1}); err != nil {
		t.Fatal(err)
	}
	if err := h.Stop(ctxFor(t), unitStopSignal, 0); err != nil {
		t.Fatal(err)
	}
	waittest.Until(t, "nothing is left of it", func() bool {
		_, err := os.Stat(filepath.Join(transientUnits, h.unit+".d"))
		return err != nil
	})
}
