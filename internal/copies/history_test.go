package copies

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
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

func TestReportQuotesTheCauseOfTheLatestCrash(t *testing.T) {
	for name, runsFor := range map[string]time.Duration{"it is never ready": 0, "it is ready in between": 2 * time.Second} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var output atomic.Value
				r, web := newRig(t), copyOf("web", 0)
				r.cfg.LastOutput = func(workload.CopyID) string { return output.Load().(string) }
				r.boot()
				defer r.kill()
				r.set(assign("web", 0, 1))
				pass(2 * runsFor)

				for i, cause := range []string{"no such database", "no such table", "", "disk full", "disk full", "no route", "no key", "bad password"} {
					for r.report(web).Pid == 0 {
						pass(100 * time.Millisecond)
					}
					pass(runsFor)
					output.Store(cause)
					r.host.Exit(web, 1)
					pass(50 * time.Millisecond)

					rep := r.report(web)
					want := strings.TrimPrefix(cause+" (exit 1", " (")
					if !strings.HasPrefix(rep.Why, want) || runsFor > 0 && !strings.HasPrefix(rep.LapsedWhy, want) {
						t.Errorf("crash %d: %q and %q, want %q", i+1, rep.Why, rep.LapsedWhy, want)
					}
				}
			})
		})
	}
}
