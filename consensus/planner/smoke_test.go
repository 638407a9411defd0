package planner

import (
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// The smoke result of an earlier attempt does not count for the current one, although the copy
// is the same and its host still reports that result.
func TestSmokeResultOfAnEarlierAttemptIsIgnored(t *testing.T) {
	w, obs := NewWorld(t), Observations{Settled: true, Hosts: map[string]HostObs{}}
	w.Enrol("h1")
	obs.Hosts["h1"] = HostObs{Alive: true, Reported: true, HostFacts: HostFacts{SliceIndex: UpToDate, CPU: 4, Memory: 8 << 30, PortMin: 20000, PortMax: 20100}}
	spec := NewApp("web", 1, func(a *intent.App) {
		a.Checks = []intent.Check{{Type: intent.CheckSmoke, Command: []string{"/bin/try"}}}
		a.Update.OnFailure = intent.OnFailureHold
	})
	tried := func(id uint64, end SmokeState) { // sets the host's report
		well(w.State, obs)
		c := obs.Hosts["h1"].Copies[CopyKey{App: "web", N: 0}]
		c.Smoke, c.SmokeEnd = id, end
		obs.Hosts["h1"].Copies[CopyKey{App: "web", N: 0}] = c
	}
	asked := func(id uint64, end SmokeState) uint64 { // decides until the checks are asked for
		t.Helper()
		for range 10 {
			tried(id, end)
			for _, c := range Decide(w.State, obs).Commands {
				w.Must(c)
			}
			if r := w.App("web").Rollout; r.Phase == PhaseSmoke && r.SmokeID > id && r.Outcome == "" {
				return r.SmokeID
			}
		}
		t.Fatalf("not asked for: %+v", w.App("web").Rollout)
		return 0
	}
	w.Put(spec)
	first := asked(0, "")
	tried(first, SmokeFailed)
	w.Must(Decide(w.State, obs).Commands[0])
	if r := w.App("web").Rollout; r.Outcome != OutcomeHeld {
		t.Fatalf("it failed: %+v", r)
	}
	w.Put(spec)
	second := asked(first, SmokeFailed)
	for _, end := range []SmokeState{SmokeFailed, SmokePassed, ""} {
		tried(first, end)
		if d := Decide(w.State, obs); len(d.Commands) > 0 {
			t.Errorf("%q of try %d decides try %d: %+v", end, first, second, d.Commands[0].SetRollout)
		}
	}
	tried(second, SmokePassed)
	w.Must(Decide(w.State, obs).Commands[0])
	if a := w.App("web"); a.Rollout.Outcome != OutcomeDone || a.Stable != a.Version {
		t.Errorf("it passed: %+v", a.Rollout)
	}
}
