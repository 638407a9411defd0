package reflexer

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/systemd"
)

// TestResourceLimitsThatRulesSetOnSystemdUnitsAreLifted: throttles of this boot are released. One that cannot be released stays on
// record.
func TestResourceLimitsThatRulesSetOnSystemdUnitsAreLifted(t *testing.T) {
	hold := systemd.UnitThrottleState{"CPUQuota": {File: "f", Own: 7, Told: []uint64{5}}}
	held := throttleState{Boot: "now", Units: map[string]systemd.UnitThrottleState{"db.service": hold, "stuck.service": hold}}
	path := filepath.Join(t.TempDir(), ThrottlesFile)
	data, err := durable.Marshal(fileFormat, held)
	if err == nil {
		err = os.WriteFile(path, data, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	ended := map[string]int{}
	pid1 := func(
		_ context.Context, unit string, to workload.Throttle, was systemd.UnitThrottleState, _ func(systemd.UnitThrottleState) error,
	) (systemd.UnitThrottleState, error) {
		if to != (workload.Throttle{}) || len(was) != 1 {
			t.Errorf("%s was held to %+v, from %+v", unit, to, was)
		}
		ended[unit]++
		if unit == "stuck.service" {
			return was, errors.New("PID 1 does not answer")
		}
		return nil, nil
	}
	if err := unthrottleUnits(t.Context(), path, "another boot", pid1); err != nil || len(ended) > 0 {
		t.Errorf("of an earlier boot: %v, %v", err, ended)
	}
	for range 2 {
		if err := unthrottleUnits(t.Context(), path, "now", pid1); err == nil {
			t.Error("a throttle that did not end is no error")
		}
	}
	if ended["db.service"] != 1 || ended["stuck.service"] != 2 {
		t.Errorf("ended %v", ended)
	}
}
