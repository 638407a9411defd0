package planner

import (
	"strings"
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

func maxDelay(d intent.Duration) func(*intent.App) {
	return func(a *intent.App) { a.MaxDelay = d }
}

func TestRunWaitsForALeaderOnlyForItsMaxDelay(t *testing.T) {
	for _, c := range []struct {
		delay    intent.Duration
		schedule string
		back     string
		runs     bool
	}{
		{intent.Minute, "0 3 * * *", "2026-03-02 03:00:45", true},
		{intent.Minute, "0 3 * * *", "2026-03-02 03:01:01", false},
		{intent.MaxSpan, "0 0 3 * *", "2026-03-25 00:00:00", true},
	} {
		w := newJobWorld(t, "h1")
		w.Put(scheduled("job", c.schedule, maxDelay(c.delay)))
		w.settle()
		w.at(c.back)
		if _, placed := w.State.Placement(CopyKey{App: "job"}); placed != c.runs {
			t.Errorf("%+v: %+v", c, w.run("job"))
		}
	}
}

func TestRunWaitsForItsHostOnlyForItsMaxDelay(t *testing.T) {
	for _, c := range []struct {
		delay intent.Duration
		back  string
		runs  bool
	}{
		{0, "2026-03-03 12:00:00", true},
		{intent.MaxSpan, "2026-03-03 12:00:00", true},
		{intent.Minute, "2026-03-03 03:00:45", true},
		{intent.Minute, "2026-03-03 03:01:01", false},
	} {
		w := newJobWorld(t, "h1", "h2", "h3")
		w.Put(scheduled("job", "0 3 * * *", maxDelay(c.delay), func(a *intent.App) { a.Place.Host, a.Restart.Never = "h1", true }))
		w.settle()
		w.at("2026-03-02 03:00:00")
		w.done("job")
		w.is("job", CopyStopped)

		up, down := w.obs["h1"], w.obs["h1"]
		down.Alive, down.DownFor, down.ReportAge = false, time.Hour, time.Hour
		w.obs["h1"] = down
		w.at("2026-03-03 03:00:00")
		w.at(c.back)
		w.obs["h1"] = up
		w.settle()

		job := w.App("job").Job
		p, _ := w.State.Placement(CopyKey{App: "job"})
		if runs := job.Active() && job.LatestRunIncludes(p); runs != c.runs || !runs && !strings.Contains(job.Last.Why, "it was missed") {
			t.Errorf("%+v: %+v", c, job)
		}
	}
}
