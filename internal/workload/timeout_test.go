package workload

import (
	"strings"
	"testing"
	"time"
)

func (w *world) limitTo(timeout time.Duration) {
	target := *w.target
	target.Policy.Timeout = timeout
	w.target = &target
	w.step(DesiredStateChanged{Target: w.target})
}

func TestEachTryOfAJobHasTheWholeTimeout(t *testing.T) {
	w := newWorld(t, half)
	w.program = func(n int) (time.Duration, Exit) { return 50 * time.Minute, Exit{Known: true, Code: 2 - n} }
	w.wantOnce(7)
	w.limitTo(time.Hour)
	w.run(24 * time.Hour)
	if st := w.s.Status(); st.Completed != 7 || w.stops != 0 {
		t.Errorf("%d stops, %+v", w.stops, st)
	}
}

func TestTimeoutEndsAJobThatAlreadyHangs(t *testing.T) {
	w := newWorld(t, half)
	w.wantOnce(7)
	w.run(2 * time.Hour)
	w.s.SetFreeze(Freeze{Frozen: true})
	w.limitTo(time.Hour)
	if w.run(time.Minute); w.stops != 0 {
		t.Fatal("stopped during a freeze")
	}
	w.s.SetFreeze(Freeze{})
	if w.step(Tick{}); w.stops != 1 {
		t.Fatal("not stopped after the thaw")
	}
	w.run(24 * time.Hour)
	if st := w.s.Status(); st.State != StateFailed || !st.Failed || !strings.Contains(st.Why, "run.timeout of 1h") {
		t.Errorf("%+v", st)
	}
	if got := w.kinds(); got != "started ready needs_human stopped" {
		t.Errorf("events: %s", got)
	}
}

func TestTimeoutIsIgnoredOutsideOfJobs(t *testing.T) {
	w := newWorld(t, half)
	w.want("v1", 1)
	w.limitTo(time.Hour)
	if w.run(24 * time.Hour); w.stops != 0 {
		t.Errorf("%d stops", w.stops)
	}
}
