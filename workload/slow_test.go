package workload

import (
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
