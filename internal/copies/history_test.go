package copies

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// The planner moves an old copy whose longest ready period is short, because such a copy flaps.
func TestLongestReadyPeriodIsTracked(t *testing.T) {
	ready := workload.Status{Generation: 1, Ready: true, ReadySince: time.Now().Add(-time.Hour)}
	for name, next := range map[string]workload.Status{
		"exit":        {Generation: 1},
		"stop":        {Generation: 1, State: workload.StateStopping, ReadySince: ready.ReadySince},
		"ready again": {Generation: 1, Ready: true, ReadySince: time.Now()},
	} {
		var history instanceHistory
		if got := history.longestReadyPeriod(ready, next); got < time.Hour {
			t.Errorf("%s: the longest period is %v, want an hour", name, got)
		}
	}
}
