package workload

import (
	"strings"
	"testing"
	"time"
)

const testDeadline = 2 * time.Minute

// startingWorld starts a copy whose check passes from the age ready on.
func startingWorld(t *testing.T, ready time.Duration, change func(*Policy), activity func(age time.Duration) ActivityRead) *world {
	w := newWorld(t, half)
	w.activity, w.probe = activity, func(_ int, age time.Duration) Outcome {
		if age >= ready {
			return Passed
		}
		return Failed
	}
	p := testPolicy()
	p.Checks, p.Deadline = oneCheck(3, 10*time.Second).Checks, testDeadline
	change(&p)
	w.target = &DesiredState{Version: "v1", Generation: 1, Policy: p}
	w.step(DesiredStateChanged{Target: w.target})
	return w
}

func withData(p *Policy)   { p.Data = true }
func withBefore(p *Policy) { p.Before = true }

func busy(age time.Duration) ActivityRead { return ActivityRead{Activity: Activity{CPU: age}} }

// busyBefore is the activity of a copy that always uses a core, and whose run.before takes d.
func busyBefore(d time.Duration) func(time.Duration) ActivityRead {
	return func(age time.Duration) ActivityRead {
		return ActivityRead{Activity: Activity{Before: age < d, CPU: age}}
	}
}

func TestChecksSpareAStartWithDataOnlyWhileItMakesProgress(t *testing.T) {
	rates := func(cpuShare float64, bytes float64) func(time.Duration) ActivityRead {
		return func(age time.Duration) ActivityRead {
			return ActivityRead{Activity: Activity{CPU: time.Duration(float64(age) * cpuShare), IO: int64(age.Seconds() * bytes)}}
		}
	}
	for name, c := range map[string]struct {
		policy   func(*Policy)
		activity func(time.Duration) ActivityRead
		stopped  time.Duration // by this age, and not 10 s earlier; 0: never
	}{
		"computes":           {withData, rates(0.05, 0), 0},
		"writes":             {withData, rates(0, 100_000), 0},
		"hangs":              {withData, rates(0, 0), testDeadline + 5*time.Second},
		"only ticks":         {withData, rates(0.004, 5000), testDeadline + 5*time.Second},
		"hangs later":        {withData, func(age time.Duration) ActivityRead { return busy(min(age, 10*time.Minute)) }, 12*time.Minute + 5*time.Second},
		"has no data":        {func(*Policy) {}, busy, 15 * time.Second},
		"files in STATE_DIR": {func(*Policy) {}, func(age time.Duration) ActivityRead { return ActivityRead{Activity: Activity{CPU: age}, Data: true} }, 0},
		"children come and go": {withData, func(age time.Duration) ActivityRead {
			return busy(age % (5 * time.Second))
		}, 0},
	} {
		w := startingWorld(t, time.Hour, c.policy, c.activity)
		if c.stopped == 0 {
			w.run(59 * time.Minute)
			if st := w.s.Status(); w.stops != 0 || st.Failed || !st.Spared || !st.SlowStart || st.Failures != 0 || w.count(NoteUnhealthy) != 0 {
				t.Errorf("%s: %d stops, %+v", name, w.stops, st)
			}
			if w.run(2 * time.Minute); !w.s.Status().Ready || w.s.Status().Spared {
				t.Errorf("%s: at the end of the start: %+v", name, w.s.Status())
			}
			continue
		}
		if w.run(c.stopped - 10*time.Second); w.stops != 0 {
			t.Errorf("%s: stopped too early", name)
		}
		if w.run(10 * time.Second); w.stops != 1 || !w.s.Status().Failed {
			t.Errorf("%s: %d stops, %+v", name, w.stops, w.s.Status())
		}
		if why := w.s.Status().Why; strings.Contains(why, "raise update.deadline") != w.target.Policy.Data {
			t.Errorf("%s: the reason is %q", name, why)
		}
	}
}

func TestEachStartIsSparedUntilItIsReadyOnce(t *testing.T) {
	w := startingWorld(t, 10*time.Minute, withData, busy)
	w.run(11 * time.Minute)
	w.ends = w.now
	if w.run(11 * time.Minute); w.stops != 0 || len(w.starts) != 2 || !w.s.Status().Ready {
		t.Fatalf("after a crash: %d stops, %d starts, %+v", w.stops, len(w.starts), w.s.Status())
	}
	w.probe = func(int, time.Duration) Outcome { return Failed }
	if w.run(20 * time.Second); w.stops != 1 {
		t.Errorf("%d stops of a busy copy that was ready and fails its check", w.stops)
	}
}

func TestAdoptedCopyIsSparedUnlessItWasReady(t *testing.T) {
	for ranFor, wantStops := range map[time.Duration]int{time.Minute: 0, 11 * time.Minute: 1} {
		w := startingWorld(t, 10*time.Minute, withData, busy)
		w.run(ranFor)
		saved := w.s.StateToSave()
		w.s, w.probe = NewSupervisor(half), func(int, time.Duration) Outcome { return Failed }
		w.step(SavedStateLoaded{Memory: saved})
		w.step(Adopted{Instance: *w.inst})
		w.step(DesiredStateChanged{Target: w.target})
		if w.run(5 * time.Minute); w.stops != wantStops {
			t.Errorf("adopted after %v: %d stops, want %d", ranFor, w.stops, wantStops)
		}
	}
}

func TestExitOfASlowStartFailsANewVersion(t *testing.T) {
	for after, fails := range map[time.Duration]bool{time.Second: false, time.Minute: true} {
		w := startingWorld(t, time.Hour, withData, busy)
		w.ends = w.now.Add(after)
		if w.run(after + time.Second/2); w.s.Status().Failed != fails {
			t.Errorf("one exit after %s: %+v", after, w.s.Status())
		}
	}
}

func TestCopyIsNotReadyWhileBeforeRuns(t *testing.T) {
	for name, change := range map[string]func(*Policy){
		"with a check that passes": withBefore,
		"without a check":          func(p *Policy) { p.Before, p.Checks = true, nil },
	} {
		w := startingWorld(t, 0, change, busyBefore(10*time.Minute))
		w.run(10*time.Minute - time.Second)
		if st := w.s.Status(); w.count(NoteReady) != 0 || w.stops != 0 || !st.Spared || st.Why != "run.before is running" {
			t.Errorf("%s: events %s, %+v", name, w.kinds(), st)
		}
		if w.run(3 * time.Second); !w.s.Status().Ready {
			t.Errorf("%s: after run.before: %+v", name, w.s.Status())
		}
	}
}

func TestGraceAndDeadlineBeginWithTheCommand(t *testing.T) {
	w := startingWorld(t, time.Hour, withBefore, busyBefore(10*time.Minute))
	if w.run(10*time.Minute + 9*time.Second); w.stops != 0 || w.s.Status().Failures != 0 || !w.s.Status().Spared {
		t.Errorf("in the grace period: %d stops, %+v", w.stops, w.s.Status())
	}
	if w.run(6 * time.Second); w.stops != 1 {
		t.Errorf("%d stops of a busy command without data", w.stops)
	}

	w = startingWorld(t, time.Hour, func(p *Policy) { p.Before, p.Checks[0].Grace = true, time.Hour }, busyBefore(10*time.Minute))
	if w.run(10*time.Minute + testDeadline + 3*time.Second); w.s.Status().Spared {
		t.Error("a busy command without data is spared beyond its deadline")
	}
}

func TestCheckEndsABeforeThatHangs(t *testing.T) {
	w := startingWorld(t, time.Hour, withBefore, func(time.Duration) ActivityRead { return ActivityRead{Activity: Activity{Before: true}} })
	if w.run(testDeadline - time.Second); w.stops != 0 {
		t.Error("stopped before the deadline")
	}
	if w.run(20 * time.Second); w.stops != 1 || !w.s.Status().Failed {
		t.Errorf("%d stops, %+v", w.stops, w.s.Status())
	}
}

func TestActivityIsReadOnlyDuringAStart(t *testing.T) {
	readings := 0
	w := startingWorld(t, time.Minute, withData, func(age time.Duration) ActivityRead { readings++; return busy(age) })
	if w.run(time.Hour); readings == 0 || readings > 80 {
		t.Errorf("%d readings for a start of a minute", readings)
	}
}
