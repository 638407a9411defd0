package copies

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

func TestViewOfAStuckRunnerProvesNothing(t *testing.T) {
	for name, c := range map[string]struct {
		events []func(*viewAge)
		after  time.Duration
		why    string
	}{
		"it waits for input":        {[]func(*viewAge){(*viewAge).beginWork, (*viewAge).endWork}, time.Hour, ""},
		"it works":                  {[]func(*viewAge){(*viewAge).beginWork}, time.Second, ""},
		"its work does not end":     {[]func(*viewAge){(*viewAge).beginWork}, stalledAfter, stalledWhy},
		"a restart does not end":    {[]func(*viewAge){(*viewAge).noteExit, (*viewAge).beginWork}, exitShownAfter, exitedWhy},
		"the restart was published": {[]func(*viewAge){(*viewAge).noteExit, (*viewAge).notePublished, (*viewAge).endWork}, time.Hour, ""},
	} {
		var age viewAge
		for _, event := range c.events {
			event(&age)
		}
		rep := CopyReport{CopyObs: topology.CopyObs{State: topology.CopyRunning, Ready: true, Pid: 7}}
		age.correct(&rep, time.Now().Add(c.after))
		if rep.Why != c.why || rep.Ready != (c.why == "") || (rep.Pid == 0) != (c.why == exitedWhy) {
			t.Errorf("%s: %+v", name, rep)
		}
	}
}
