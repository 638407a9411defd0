package copies

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

func TestViewOfAStuckRunnerProvesNothing(t *testing.T) {
	for name, c := range map[string]struct {
		events []func(*reportStaleness)
		after  time.Duration
		why    string
	}{
		"it waits for input":        {[]func(*reportStaleness){(*reportStaleness).beginWork, (*reportStaleness).endWork}, time.Hour, ""},
		"it works":                  {[]func(*reportStaleness){(*reportStaleness).beginWork}, time.Second, ""},
		"its work does not end":     {[]func(*reportStaleness){(*reportStaleness).beginWork}, stalledAfter, stalledWhy},
		"a restart does not end":    {[]func(*reportStaleness){(*reportStaleness).noteExit, (*reportStaleness).beginWork}, exitShownAfter, exitedWhy},
		"the restart was published": {[]func(*reportStaleness){(*reportStaleness).noteExit, (*reportStaleness).notePublished, (*reportStaleness).endWork}, time.Hour, ""},
	} {
		var age reportStaleness
		for _, event := range c.events {
			event(&age)
		}
		rep := CopyReport{CopyObs: topology.CopyObs{State: topology.CopyRunning, Ready: true, Pid: 7}}
		age.markNotReadyIfStale(&rep, time.Now().Add(c.after))
		if rep.Why != c.why || rep.Ready != (c.why == "") || (rep.Pid == 0) != (c.why == exitedWhy) {
			t.Errorf("%s: %+v", name, rep)
		}
	}
}
