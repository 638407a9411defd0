package workload

import (
	"strings"
	"testing"
	"time"
)

func TestAgeOfAnUpdatedCopyExcludesTheTimeToStopTheOldOne(t *testing.T) {
	w := newWorld(t, half)
	w.want("v1", 1)
	w.run(time.Minute)
	w.target = &DesiredState{Version: "v2", Generation: 2, Policy: testPolicy()}
	w.s.Step(w.now, DesiredStateChanged{Target: w.target})
	w.now, w.inst = w.now.Add(time.Hour), nil
	w.step(StopEnded{})
	if st := w.s.Status(); st.State != StateRunning || !st.Born.Equal(w.now) {
		t.Errorf("%s, with an age of %s", st.State, w.now.Sub(st.Born))
	}
}

func TestCheckThatNeverPassedSuggestsRaisingItsGracePeriod(t *testing.T) {
	for name, c := range map[string]struct{ adopted, passed, wasReady, hint bool }{
		"restarted":    {wasReady: true},
		"never passed": {hint: true},
		"passed once":  {passed: true},
		"adopted":      {adopted: true},
	} {
		h := newHealthTracker(epoch, oneCheck(1, 10*time.Second), c.adopted)
		if h.wasReady = c.wasReady; c.passed {
			h.recordProbeResult(epoch, Probed{Outcome: Passed})
		}
		h.recordProbeResult(epoch.Add(time.Minute), Probed{Outcome: Failed, Why: "refused"})
		if a, bad := h.failingCheck(); !bad || strings.Contains(a.why, "raise check.grace (10s)") != c.hint {
			t.Errorf("%s: %+v", name, a)
		}
	}
}

func TestCheckTimeoutOnABusyHostIsGivenAsTheNotReadyReason(t *testing.T) {
	for adopted, want := range map[bool]string{false: "c: no answer; the host is busy", true: ""} {
		h := newHealthTracker(epoch, oneCheck(1, 0), adopted)
		if h.recordProbeResult(epoch, Probed{Outcome: Unknown, Why: "no answer"}); h.notReadyReason() != want {
			t.Errorf("adopted %v: %q, want %q", adopted, h.notReadyReason(), want)
		}
	}
}

func TestSlowFirstStartIsToleratedIfAllowed(t *testing.T) {
	start := func(probe func(age time.Duration) bool) *world {
		w := newWorld(t, half)
		w.probe = func(_ int, age time.Duration) Outcome {
			if probe(age) {
				return Passed
			}
			return Failed
		}
		p := testPolicy()
		p.Checks, p.Patient = oneCheck(3, 10*time.Second).Checks, true
		w.target = &DesiredState{Version: "v2", Generation: 2, Policy: p}
		return w
	}

	w := start(func(age time.Duration) bool { return age > time.Hour && age < 2*time.Hour })
	w.step(DesiredStateChanged{Target: w.target})
	w.run(59 * time.Minute)
	if st := w.s.Status(); w.stops != 0 || st.Failed || !st.SlowStart {
		t.Errorf("before the first pass: %d stops, %+v", w.stops, st)
	}
	w.run(2 * time.Minute)
	if st := w.s.Status(); w.stops != 0 || st.Failed || st.SlowStart || !st.Ready {
		t.Errorf("after the first pass: %d stops, %+v", w.stops, st)
	}
	if w.run(time.Hour); w.stops < 2 {
		t.Errorf("%d stops after the check has failed again", w.stops)
	}

	for after, fails := range map[time.Duration]bool{time.Second: false, time.Minute: true} {
		w = start(func(time.Duration) bool { return false })
		w.program = exitsAfter(after, 1)
		w.step(DesiredStateChanged{Target: w.target})
		if w.run(after + time.Second/2); w.s.Status().Failed != fails {
			t.Errorf("one exit after %s: %+v", after, w.s.Status())
		}
	}
}
