package cordon

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

var (
	noon   = time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)
	broken = api.Cordon{Cause: topology.CordonDisk}
	byRule = api.Cordon{Cause: topology.CordonRule}
)

func TestFlappingHostStaysCordonedLonger(t *testing.T) {
	var s State
	now := noon
	episode := func() (hold time.Duration) {
		s.SetFault(Disk, broken)
		if got, _ := s.UpdateCordon(now, Limits{}); got != broken {
			t.Fatalf("with a broken disk: %+v", got)
		}
		s.SetFault(Disk, api.Cordon{})
		_, wake := s.UpdateCordon(now, Limits{})
		if got, _ := s.UpdateCordon(wake.Add(-time.Millisecond), Limits{}); got.Cause != topology.CordonReturning {
			t.Fatalf("within the hold: %+v", got)
		}
		if got, next := s.UpdateCordon(wake, Limits{}); got.Cause != "" || !next.IsZero() {
			t.Fatalf("after the hold: %+v until %v", got, next)
		}
		hold, now = wake.Sub(now), wake
		return hold
	}

	for i := range 100 {
		if got, want := episode(), min(firstHold<<min(i, 10), longestHold); got != want {
			t.Fatalf("episode %d: a hold of %v, want %v", i+1, got, want)
		}
	}
	if now = now.Add(relapseWithin); episode() != firstHold {
		t.Error("a long time in service does not reset the hold")
	}
}

func TestCordonLastsWhileAnySourceFindsAFault(t *testing.T) {
	var s State
	s.SetFault(Rules, byRule)
	s.SetFault(Disk, broken)
	if got, _ := s.UpdateCordon(noon, Limits{}); got != broken {
		t.Errorf("with both: %+v", got)
	}
	s.SetFault(Disk, api.Cordon{})
	if got, _ := s.UpdateCordon(noon.Add(time.Hour), Limits{}); got != byRule {
		t.Errorf("with the rule: %+v", got)
	}
}

func TestFreezeBlocksANewCordonAndTurningCordonsOffLiftsIt(t *testing.T) {
	var s State
	s.SetFault(Disk, broken)
	for i, step := range []struct {
		limits Limits
		want   api.Cordon
	}{
		{Limits{Frozen: true}, api.Cordon{}},
		{Limits{}, broken},
		{Limits{Frozen: true}, broken},
		{Limits{Off: true}, api.Cordon{}},
		{Limits{}, broken},
	} {
		if got, _ := s.UpdateCordon(noon, step.limits); got != step.want {
			t.Errorf("step %d, with %+v: %+v", i, step.limits, got)
		}
	}
}
