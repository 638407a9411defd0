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
