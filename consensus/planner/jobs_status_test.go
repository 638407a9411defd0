package planner

import (
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/topology"
)

func TestJobRunThatBlocksItsScheduleIsDegraded(t *testing.T) {
	w := newJobWorld(t, "h1")
	w.Put(scheduled("job", "@hourly"))
	w.settle()
	w.at("2026-03-01 13:00:00")
	w.is("job", CopyRunning)
	for _, step := range []struct {
		now   string
		state AppState
		why   string
	}{
		{"2026-03-01 13:59:59", AppSteady, "next due at"},
		{"2026-03-01 14:00:10", AppDegraded, "it runs for 1h; 1 due run skipped; if it hangs, run ganglion restart job, and set run.timeout"},
		{"2026-03-04 13:30:00", AppDegraded, "it runs for 3 days; 72 due runs skipped"},
		{"2026-06-01 13:30:00", AppDegraded, "it runs for 92 days; at least 1000 due runs skipped"},
	} {
		w.at(step.now)
		if st := w.status("job"); st.State != step.state || !strings.HasPrefix(st.Why, step.why) {
			t.Errorf("at %s: %s (%s), want %s (%s)", step.now, st.State, st.Why, step.state, step.why)
		}
	}
	w.done("job")
	w.wantState("job", AppSteady)
	w.at("2026-06-01 14:00:00")
	w.is("job", CopyRunning)
	w.at("2026-06-01 14:10:30")
	w.Put(scheduled("job", "* * * * *")) // its earlier times were never due
	w.settle()
	w.wantState("job", AppSteady)
}

func TestStatusOfAOneShotJobShowsHowLongItHasRun(t *testing.T) {
	w := newJobWorld(t, "h1")
	w.Put(once("job"))
	w.settle()
	w.is("job", CopyRunning)
	w.at("2026-03-01 15:20:30")
	if st := w.status("job"); st.State != AppRolling || st.Why != "it runs for 3h20m" || !st.Began.Equal(noon) {
		t.Errorf("%+v", st)
	}
}
