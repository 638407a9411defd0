package workload

import (
	"testing"
	"time"
)

var selecting = CheckPolicy{Name: "role", Every: time.Second, Failures: 3, Live: true, Selects: "primary"}

func TestRoleCheckDoesNotAffectHealth(t *testing.T) {
	w := newWorld(t, half)
	w.target = &DesiredState{Version: "v1", Generation: 1, Policy: testPolicy()}
	w.target.Policy.Checks = []CheckPolicy{selecting}
	outcome := Failed
	w.probe = func(int, time.Duration) Outcome { return outcome }
	w.step(DesiredStateChanged{Target: w.target})
	if w.s.Status().Ready {
		t.Error("the copy is ready before it has settled")
	}
	w.run(time.Minute)
	for _, outcome = range []Outcome{Failed, Passed, Failed} {
		w.run(selecting.Every)
		if st := w.s.Status(); !st.Ready || st.Failures != 0 || (len(st.Selected) == 1) != (outcome == Passed) {
			t.Errorf("after the outcome %d: %+v", outcome, st)
		}
	}
	if got := w.kinds(); got != "started ready selected deselected" {
		t.Errorf("emitted %q", got)
	}
}

func TestCopyKeepsItsRoleUntilItsRoleCheckTimesOutThreeTimes(t *testing.T) {
	h := newHealthTracker(epoch, Policy{Checks: []CheckPolicy{selecting}}, true)
	timeout := Probed{Outcome: Failed, Timeout: true}
	if h.recordProbeResult(epoch, timeout); h.isReady(epoch) {
		t.Error("an adopted copy is ready before its role is known, so its host would report that it has none")
	}
	for i, in := range []Probed{{Outcome: Passed}, timeout, {Outcome: Unknown}, timeout} {
		if h.recordProbeResult(epoch, in); len(h.portsPassingRoleCheck()) != 1 {
			t.Fatalf("result %d ended the selection", i)
		}
	}
	if h.recordProbeResult(epoch, timeout); len(h.portsPassingRoleCheck()) != 0 || !h.isReady(epoch) {
		t.Error("want a ready copy without the role after three timeouts")
	}
}
