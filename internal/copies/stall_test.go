package copies

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

func TestStuckRunnerStatusIsNotTrusted(t *testing.T) {
	for name, c := range map[string]struct {
		events []func(*runnerStallDetector)
		after  time.Duration
		why    string
	}{
		"it waits for input":    {[]func(*runnerStallDetector){(*runnerStallDetector).markRunnerBusy, (*runnerStallDetector).markRunnerIdle}, time.Hour, ""},
		"it works":              {[]func(*runnerStallDetector){(*runnerStallDetector).markRunnerBusy}, time.Second, ""},
		"its work does not end": {[]func(*runnerStallDetector){(*runnerStallDetector).markRunnerBusy}, stalledAfter, reasonRunnerStalled},
		"a restart does not end": {
			[]func(*runnerStallDetector){(*runnerStallDetector).markProcessExited, (*runnerStallDetector).markRunnerBusy},
			exitShownAfter, reasonRestartStalled,
		},
		"the restart was published": {
			[]func(*runnerStallDetector){
				(*runnerStallDetector).markProcessExited, (*runnerStallDetector).markStatusPublished, (*runnerStallDetector).markRunnerIdle,
			}, time.Hour, "",
		},
	} {
		var age runnerStallDetector
		for _, event := range c.events {
			event(&age)
		}
		rep := CopyReport{CopyObs: state.CopyObs{CopyFacts: state.CopyFacts{State: topology.CopyRunning, Ready: true, Pid: 7}}}
		age.markNotReadyIfStale(&rep, time.Now().Add(c.after))
		if rep.Why != c.why || rep.Ready != (c.why == "") || (rep.Pid == 0) != (c.why == reasonRestartStalled) {
			t.Errorf("%s: %+v", name, rep)
		}
	}
}
