package planner

import (
	"math/rand/v2"
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// checkFrozen checks a decision in a frozen mesh. Running copies change only at a user's
// request, or to finish a move that began earlier.
func (s *sim) checkFrozen(d Decision) (held int) {
	for _, c := range d.Commands {
		if r := c.SetRollout; r != nil {
			a := s.App(r.App)
			if r.Flip || r.Revert || a.NewVersionNotYetStable() || a.Stable != "" && r.Rollout.Phase != a.Rollout.Phase {
				s.mistake("frozen, and a rollout goes on: %s", describe(c))
			}
		}
		if c.Place == nil {
			continue
		}
		for _, p := range c.Place.Put {
			old, ok := s.State.Placement(p.Key())
			switch a := s.App(p.App); {
			case !ok && !p.Surge:
			case ok && (old.Leaving != "" || old.Generation < a.RestartAt && old.Host == p.Host && old.Version == p.Version):
			case ok && old.Stopped && old.Host == p.Host: // nothing runs
			case ok && old.Surge && !p.Surge && old.SameHostVersionAndPorts(p): // a user's count made the surge copy a regular one
			case ok && a.Spec.Kind() != intent.KindReplicated: // numbers of per-host copies come and go with hosts
			default:
				s.mistake("frozen, and %s", describe(c))
			}
		}
		surplus := map[string]int{}
		for _, key := range c.Place.Remove {
			p, _ := s.State.Placement(key)
			a := s.App(key.App)
			surplus[key.App]++
			regular := 0
			for _, o := range s.State.PlacementsOf(key.App) {
				if !o.Surge {
					regular++
				}
			}
			if p.Surge || !a.Spec.PerHost && regular-surplus[key.App] < a.Spec.Copies() {
				s.mistake("frozen, and %s", describe(c))
			}
		}
	}
	if d.Held != "" {
		held++
	}
	return held
}

// A frozen mesh starts no action, whatever happens. After the thaw it converges as usual.
func TestFrozenMeshStartsNoAction(t *testing.T) {
	held, frozen := 0, 0
	for _, seed := range tiertest.Seeds(t, 40) {
		s := &sim{World: NewWorld(t), rnd: rand.New(rand.NewPCG(seed, 77)), hosts: map[string]*simHost{}, excused: map[string]bool{}}
		for i, zone := range []string{"a", "b", "c", "a", "b"} {
			s.addHost([]string{"h1", "h2", "h3", "h4", "h5"}[i], zone)
		}
		s.declare()
		for range 250 {
			if s.rnd.IntN(25) == 0 {
				s.freeze.All = !s.freeze.All
			}
			if s.rnd.IntN(8) == 0 {
				s.trouble()
			}
			if s.freeze.All {
				frozen++
				held += s.checkFrozen(Decide(s.State, s.observe()))
			}
			s.tick()
		}
		if len(s.mistakes) > 0 {
			t.Fatalf("seed %d: %v", seed, s.mistakes)
		}
	}
	if frozen < 1000 || held == 0 {
		tiertest.TooFew(t, "frozen for %d s, held back %d times: nothing was tested", frozen, held)
	}
}

// A run that falls due while its app is frozen begins when it is thawed, once.
func TestScheduledJobOfAFrozenAppStartsOnceAfterTheThaw(t *testing.T) {
	w := newJobWorld(t, "h1")
	w.Put(scheduled("job", "@hourly"))
	w.settle()
	w.freeze.Apps = []string{"job"}
	w.at("2026-03-01 13:00:10")
	w.at("2026-03-01 15:00:10")
	if r := w.run("job"); r.Index != 0 {
		t.Fatalf("frozen, and a run began: %+v", r)
	}
	w.freeze = Freeze{}
	w.at("2026-03-01 15:10:00")
	if r := w.run("job"); r.Index == 0 || r.Due != noon.Add(3*time.Hour).Unix() {
		t.Fatalf("thawed, and the run is %+v", r)
	}
}

func TestPlanOfAFrozenMeshMovesNothingAndSaysSo(t *testing.T) {
	w := newHomeWorld(t, NewApp("web", 3), NewApp("db", 1, withData(""), pinnedTo("box1")))
	w.obs.Freeze.All = true
	update := &PutIntents{Intents: intent.Intents{Apps: []intent.App{NewApp("web", 3, pinnedTo("box2"))}}.Normalize()}
	for name, change := range map[string]WhatIf{"lose": {Lose: []string{"box1"}}, "drain": {Drain: []string{"box1"}}, "apply": {Put: update}} {
		if p := Plan(w.State, w.obs, change); len(p.Moves) > 0 || p.Frozen == nil || !p.Frozen.Mesh || !p.Converged {
			t.Errorf("%s: %+v", name, p)
		}
	}
	if p := Plan(w.State, w.obs, WhatIf{Drain: []string{"box1"}}); len(p.Stops) != 1 || p.Stops[0].Copy != db0 {
		t.Errorf("after the thaw, the drain stops %+v", p.Stops)
	}

	w.obs.Freeze = Freeze{Apps: []string{"db"}}
	if p := Plan(w.State, w.obs, WhatIf{Lose: []string{"box2"}}); len(p.Moves) == 0 || p.Frozen != nil {
		t.Errorf("with a freeze of an app on another host: %+v", p)
	}
}
