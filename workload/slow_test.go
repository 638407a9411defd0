package workload

import (
	"strings"
	"testing"
	"time"
)

func TestAgeOfAGenerationExcludesTheStopOfThePrevious(t *testing.T) {
	w := newWorld(t, half)
	w.want("v1", 1)
	w.run(time.Minute)
	w.target = &Target{Version: "v2", Generation: 2, Policy: testPolicy()}
	w.s.Step(w.now, Want{Target: w.target})
	w.now, w.inst = w.now.Add(time.Hour), nil
	w.step(StopEnded{})
	if st := w.s.Status(); st.State != StateRunning || !st.Born.Equal(w.now) {
		t.Errorf("%s, with an age of %s", st.State, w.now.Sub(st.Born))
	}
}

func TestReasonOfASlowStartNamesTheGrace(t *testing.T) {
	for name, c := range map[string]struct{ adopted, passed, hint bool }{
		"never passed": {hint: true},
		"passed once":  {passed: true},
		"adopted":      {adopted: true},
	} {
		h := newHealth(epoch, oneCheck(1, 10*time.Second), c.adopted)
		if c.passed {
			h.result(epoch, Probed{Outcome: Passed})
		}
		h.result(epoch.Add(time.Minute), Probed{Outcome: Failed, Why: "refused"})
		if a, bad := h.unhealthy(); !bad || strings.Contains(a.why, "raise check.grace (10s)") != c.hint {
			t.Errorf("%s: %+v", name, a)
		}
	}
}

func TestTimeoutOnABusyHostIsAReasonToWait(t *testing.T) {
	for adopted, want := range map[bool]string{false: "c: no answer; the host is busy", true: ""} {
		h := newHealth(epoch, oneCheck(1, 0), adopted)
		if h.result(epoch, Probed{Outcome: Unknown, Why: "no answer"}); h.waiting() != want {
			t.Errorf("adopted %v: %q, want %q", adopted, h.waiting(), want)
		}
	}
}
