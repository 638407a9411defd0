//go:build linux

package systemd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// controlUnits is where PID 1 stores runtime changes to units.
const controlUnits = "/run/systemd/system.control"

// transientUnits is where PID 1 stores transient units and changes to them.
const transientUnits = "/run/systemd/transient"

// CanThrottle implements workload.Throttler.
func (d *Driver) CanThrottle(t workload.Throttle) error { return CanThrottle(t) }

// CanThrottle returns why the cgroups of this host cannot enforce t, or nil.
func CanThrottle(t workload.Throttle) error {
	b, err := os.ReadFile("/sys/fs/cgroup/cgroup.controllers") // exists only with cgroup v2
	v2 := strings.Fields(string(b))
	if t.Memory > 0 && !slices.Contains(v2, "memory") {
		return errors.New("this host has no memory controller of cgroup version 2, which alone slows down instead of killing")
	}
	if t.CPU == 0 || slices.Contains(v2, "cpu") {
		return nil
	}
	if err != nil {
		for _, name := range []string{"cpu,cpuacct", "cpu"} {
			if _, err := os.Stat(filepath.Join("/sys/fs/cgroup", name)); err == nil {
				return nil
			}
		}
	}
	return errors.New("this host has no cpu controller of cgroups")
}

// Throttle implements workload.Throttler. The limits last as long as the unit, including restarts by systemd. Singletons
// cannot be throttled: their unit also contains the process that must stop them promptly when their lease expires.
func (d *Driver) Throttle(ctx context.Context, id workload.CopyID, t workload.Throttle) error {
	s, err := d.getOrCreateCopyState(id)
	if err != nil {
		return err
	}
	h := s.current.Load()
	switch {
	case h == nil || h.hasEnded():
		return fmt.Errorf("throttle %s: the copy does not run", id)
	case h.spec.Lease != nil && t != (workload.Throttle{}):
		return fmt.Errorf("throttle %s: the copy is a singleton, and its keeper would be throttled too", id)
	}

	limits := limitValuesOf(t)
	if h.spec.CPU > 0 {
		limits[0] = min(limits[0], cpuQuotaUSec(h.spec))
	}
	props := []property{prop(limitProperties[0].property, limits[0]), prop(limitProperties[1].property, limits[1])}
	if err := d.bus.call(ctx, "SetUnitProperties", []any{h.unit, true, props}); err != nil {
		return fmt.Errorf("throttle %s: %w", id, err)
	}

	// When a throttle ends, PID 1 saves the copy's own CPU limit in a drop-in, rounded to whole percents. Remove that
	// drop-in, so that the exact limit in quotaFile applies.
	if quotaDropIn(h.spec) != "" && limits[0] == cpuQuotaUSec(h.spec) {
		_ = os.Remove(filepath.Join(transientUnits, h.unit+".d", "50-"+limitProperties[0].setting+".conf"))
	}
	return nil
}
