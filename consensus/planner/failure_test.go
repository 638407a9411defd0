package planner

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// A rollout fails as soon as a host reports that the version cannot run, before its deadline.
func TestRolloutFailsImmediatelyOnAFatalError(t *testing.T) {
	w, obs := NewWorld(t), Observations{Settled: true, Hosts: map[string]HostObs{}}
	w.Enrol("h1")
	obs.Hosts["h1"] = HostObs{Alive: true, Reported: true, HostFacts: HostFacts{SliceIndex: UpToDate, CPU: 4, Memory: 8 << 30, PortMin: 20000, PortMax: 20100}}
	w.Put(NewApp("web", 2))
	converge(w, obs)
	good := w.App("web").Version
	w.Put(NewApp("web", 2, func(a *intent.App) { a.Run.Command = []string{"/bin/broken"} }))
	bad, seen := w.App("web").Version, false
	for range 20 {
		for _, c := range Decide(w.State, obs).Commands {
			w.Must(c)
		}
		well(w.State, obs)
		for _, p := range w.State.PlacementsOf("web") {
			if p.Version == bad {
				seen = true
				obs.Hosts["h1"].Copies[p.Key()] = CopyObs{
					CopyFacts: CopyFacts{Version: p.Version, Generation: p.Generation, State: CopyFailed, Failed: true, Why: "no such file"},
					Age:       time.Second,
				}
			}
		}
	}
	if a := w.App("web"); !seen || a.Version != good || a.Rollout.Outcome != OutcomeRolledBack {
		t.Errorf("placed %v, version %s, want %s: %+v", seen, a.Version, good, a.Rollout)
	}
	if v, why := w.App("web").RolledBackVersion(); v != bad || !strings.Contains(why, "no such file") {
		t.Errorf("given up: %q, %q; want %s", v, why, bad)
	}
}

// On a mesh of one host, the status names the cause of a failure before the move that is not possible.
func TestUnmovableFailingCopyShowsItsFailureCause(t *testing.T) {
	w, obs := NewWorld(t), Observations{Settled: true, Hosts: map[string]HostObs{}}
	w.Enrol("h1")
	obs.Hosts["h1"] = HostObs{Alive: true, Reported: true, HostFacts: HostFacts{SliceIndex: UpToDate, CPU: 4, Memory: 8 << 30, PortMin: 20000, PortMax: 20100}}
	w.Put(NewApp("web", 1))
	converge(w, obs)
	p := w.State.PlacementsOf("web")[0]
	obs.Hosts["h1"].Copies[p.Key()] = CopyObs{
		CopyFacts: CopyFacts{Version: p.Version, Generation: p.Generation, State: CopyFailed, Failed: true, Why: "already running"},
		Age:       time.Minute,
	}
	if why := Status(w.State, obs)[0].Copies[0].Why; !strings.HasPrefix(why, "already running; stays on h1") {
		t.Errorf("the status says %q", why)
	}
}

// Moving failing copies off a host costs one token for all of its copies. Other hosts and
// reflexes wait until a token is free.
func TestMovesOfFailingCopiesAreRateLimitedByTheActionBudget(t *testing.T) {
	w, obs := ten(t)
	for i := range 20 {
		w.Put(NewApp(fmt.Sprintf("app%d", i), 1))
	}
	converge(w, obs)
	ill := map[string]bool{}
	for _, p := range w.State.Placements() {
		if p.App != "web" {
			ill[p.Host] = true
			obs.Hosts[p.Host].Copies[p.Key()] = CopyObs{CopyFacts: CopyFacts{Version: p.Version, Generation: p.Generation, State: CopyFailed, Failed: true}, Age: time.Minute}
		}
	}
	left := func() map[string]int {
		t.Helper()
		for range 5 {
			for _, c := range Decide(w.State, obs).Commands {
				w.Must(c)
			}
		}
		hosts := map[string]int{}
		for _, p := range w.State.Placements() {
			if p.Leaving != "" {
				hosts[p.Host]++
			}
		}
		return hosts
	}
	if hosts := left(); len(hosts) != 1 || len(ill) < 5 || slices.Max(slices.Collect(maps.Values(hosts))) != 2 {
		t.Errorf("of %d hosts copies leave %v", len(ill), hosts)
	}
	if d := Decide(w.State, obs); len(d.Unplaced) != 18 || !strings.Contains(d.Unplaced[0].Reason, budgetWhy) {
		t.Errorf("of the others it says %+v", d.Unplaced)
	}
	if r := w.Borrow("h1", 1); r.Err == nil {
		t.Error("a reflex got a token besides")
	}
	SnapshotOf(t, w.State)
	obs.Repaid = []uint64{w.State.ActionBudgetGrants()[0].ID}
	if hosts := left(); len(hosts) != 2 {
		t.Errorf("a window later copies leave %v", hosts)
	}
}
