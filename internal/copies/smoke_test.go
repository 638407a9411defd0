package copies

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Smoke checks run once for each request. Their result is reported and does not affect the copy.
func TestSmokeChecksRunOncePerRequest(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		web := copyOf("web", 0)
		asked := func(id uint64, argv ...string) state.Assignment {
			return assign("web", 0, 1, check(intent.Check{Type: intent.CheckSmoke, Command: argv, Timeout: intent.Second}),
				func(a *state.Assignment) { a.Smoke = id })
		}
		r.set(asked(0, "environ"))
		pass(2 * time.Second)
		if rep := r.report(web); rep.Smoke != 0 || !rep.Ready {
			t.Fatalf("before it is asked for: %+v", rep)
		}
		r.set(asked(7, "environ"))
		pass(2 * time.Second)
		if rep := r.report(web); rep.Smoke != 7 || rep.SmokeEnd != state.SmokePassed {
			t.Errorf("a check that passes: %+v", rep)
		}
		r.set(asked(7, "nosuch"))
		pass(2 * time.Second)
		if rep := r.report(web); rep.SmokeEnd != state.SmokePassed {
			t.Errorf("it was run again without being asked for: %+v", rep)
		}
		r.set(asked(9, "nosuch"))
		pass(2 * time.Second)
		if rep := r.report(web); rep.Smoke != 9 || rep.SmokeEnd != state.SmokeFailed || rep.SmokeWhy == "" || rep.Restarts != 0 {
			t.Errorf("a check that fails: %+v", rep)
		}
	})
}

// The report of a failing copy includes its last output.
func TestFailureReportIncludesTheLastOutput(t *testing.T) {
	v := publishedRunnerState{version: "v", lastOutput: "no such database"}
	if rep := v.report(copyOf("web", 0), time.Now()); rep.Why != "" {
		t.Errorf("a copy that works: %+v", rep)
	}
	v.st.Failed, v.st.Why, v.st.WhyIsExit = true, "exit 1, 5 restarts", true
	if rep := v.report(copyOf("web", 0), time.Now()); rep.Why != "no such database (exit 1, 5 restarts)" {
		t.Errorf("why: %s", rep.Why)
	}
	v.st = workload.Status{Lapse: workload.ReadinessLoss{After: 7 * time.Second, Why: "exit 1 after 7s", WhyIsExit: true}}
	if rep := v.report(copyOf("web", 0), time.Now()); rep.Why != "" || rep.LapsedAfter != 7*time.Second || rep.LapsedWhy != "no such database (exit 1 after 7s)" {
		t.Errorf("a copy that died and is well again: %+v", rep)
	}
}

// Reading output is expensive, and a failing copy publishes often. The output of a silent copy
// is read once for each start.
func TestOutputOfAFailingCopyIsReadOncePerStart(t *testing.T) {
	reads, said := 0, ""
	r := &instanceHistory{id: copyOf("web", 0), read: func(workload.CopyID) string { reads++; return said }}
	look := func(st workload.Status, text string, n int) {
		t.Helper()
		for range 3 {
			if got := r.lastOutput(st); got != text {
				t.Errorf("%+v: %q", st, got)
			}
		}
		if reads != n {
			t.Errorf("%+v: read %d times, want %d", st, reads, n)
		}
	}
	lapse := func(d time.Duration, starts, faults int) workload.Status {
		return workload.Status{Starts: starts, Faults: faults, Lapse: workload.ReadinessLoss{After: d}}
	}
	look(workload.Status{Starts: 1}, "", 0)
	look(workload.Status{Failed: true}, "", 0) // never started
	look(lapse(time.Minute, 1, 1), "", 1)
	look(lapse(time.Minute, 2, 1), "", 2) // no output: the next start may have some
	said = "no such database"
	look(lapse(time.Minute, 3, 1), said, 3)
	said = "later words"
	look(lapse(time.Minute, 4, 1), "no such database", 3) // a start is no failure
	look(lapse(time.Minute, 4, 2), "later words", 4)
	look(workload.Status{Starts: 5}, "", 4)
	look(lapse(time.Minute, 5, 3), "later words", 5)
}

// execs counts the commands of checks that run.
type execs struct {
	workload.Driver
	running atomic.Int64
}

func (d *execs) Exec(ctx context.Context, spec workload.Spec, argv []string) ([]byte, error) {
	d.running.Add(1)
	defer d.running.Add(-1)
	return d.Driver.Exec(ctx, spec, argv)
}

// Smoke checks end with their copy, and leave no goroutine that waits to deliver a result.
func TestSmokeChecksEndWithTheirCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		d := &execs{Driver: r.cfg.Driver}
		r.cfg.Driver = d
		r.boot()
		r.set(assign("web", 0, 1, check(intent.Check{Type: intent.CheckSmoke, Command: []string{"sleep"}, Timeout: intent.Hour}),
			func(a *state.Assignment) { a.Smoke = 7 }))
		pass(time.Second)
		if n := d.running.Load(); n != 1 {
			t.Fatalf("%d smoke checks run", n)
		}
		r.set()
		pass(time.Second)
		if n := d.running.Load(); n != 0 || len(r.m.Reports()) > 0 {
			t.Errorf("%d smoke checks run on without their copy, reported %+v", n, r.m.Reports())
		}
		r.kill()
	})
}
