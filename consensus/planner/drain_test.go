package planner

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// serving counts the copies of an app that are ready, wherever, and those that run.
func (s *sim) serving(app string) (ready, running int) {
	for _, name := range s.names {
		for key, x := range s.hosts[name].procs {
			if key.App != app || x.gone {
				continue
			}
			if running++; x.ready(s.now) {
				ready++
			}
		}
	}
	return ready, running
}

// TestDrainStartsReplacementsFirst: hosts are drained one by one. Apps whose copies may start elsewhere
// first never lack a copy, and their surge is at most parallel. Other apps follow their update
// policy. Every drain ends.
func TestDrainStartsReplacementsFirst(t *testing.T) {
	relieved, stopped := 0, 0
	for _, seed := range seeds(t, 150) {
		s := &sim{World: NewWorld(t), rnd: rand.New(rand.NewPCG(uint64(seed), 11)), hosts: map[string]*simHost{}, excused: map[string]bool{}}
		for i := range 3 + s.rnd.IntN(4) {
			s.addHost(fmt.Sprintf("h%d", i+1), []string{"a", "b"}[i%2])
		}
		count, parallel, numbered := 1+s.rnd.IntN(5), 1+s.rnd.IntN(3), s.rnd.IntN(4) == 0
		s.Put(NewApp("web", count, func(a *intent.App) {
			a.Run.Env = map[string]string{"GOES": []string{"well", "slow"}[s.rnd.IntN(2)]}
			a.Ports = map[string]intent.Port{"http": {}}
			a.Update.Parallel = parallel
			if numbered {
				a.Run.Command = []string{"/bin/web", "-shard=${copy.n}"}
			}
		}))
		s.settle(t, 60)
		least := count
		if numbered {
			least = max(0, count-parallel)
		}
		for range 3 {
			name := s.names[s.rnd.IntN(len(s.names))]
			moves := len(s.State.PlacementsOn(name))
			s.say("user: drain %s", name)
			s.Must(Command{SetDrain: &SetDrain{Host: name, Drain: DrainDraining}})
			for range 40 * (moves + 1) {
				if s.rnd.IntN(20) == 0 {
					s.office = s.now // a new leader
				}
				s.tick()
				if ready, running := s.serving("web"); ready < least || running > count+parallel {
					s.mistake("%d of %d copies are ready, %d run, parallel %d", ready, count, running, parallel)
				}
				if h, _ := s.State.Host(name); h.Drain == DrainDrained {
					break
				}
			}
			if h, _ := s.State.Host(name); h.Drain != DrainDrained {
				s.mistake("%s is not drained", name)
			}
			if stopped += moves; !numbered {
				stopped -= moves
			}
			s.Must(Command{SetDrain: &SetDrain{Host: name, Drain: DrainNone}})
		}
		if relieved += s.balance.drained; numbered && s.balance.drained > 0 {
			s.mistake("copies changed their numbers")
		}
		if len(s.mistakes) > 0 {
			t.Fatalf("seed %d:\n%s\n\n%s", seed, strings.Join(s.log, "\n"), strings.Join(s.mistakes, "\n"))
		}
	}
	t.Logf("%d copies were taken over from, %d stopped first", relieved, stopped)
	if relieved < 150 || stopped < 20 {
		tiertest.TooFew(t, "too few: nothing is proved")
	}
}

// Cancelling a drain cancels its replacement. If a replacement does not become ready, the copy
// stays, and the drain waits for a user.
func TestSurgeCopyOfADrainIsDroppedOnUndrainOrIfItNeverGetsReady(t *testing.T) {
	w, obs := lopsidedMesh(t, Rebalance{})
	w.Must(Command{SetDrain: &SetDrain{Host: "h1", Drain: DrainDraining}})
	p := begin(t, w, obs)
	if p.Host != "h2" || p.Relief.Balance || !strings.Contains(p.Relief.Why, "is being emptied") {
		t.Fatalf("%+v", p)
	}
	well(w.State, obs)
	w.Must(Command{SetDrain: &SetDrain{Host: "h1", Drain: DrainNone}})
	converge(w, obs)
	if list := w.State.PlacementsOf("web"); len(list) != 2 || list[0].Host != "h1" || list[1].Host != "h1" || list[0].Relief != nil {
		t.Errorf("after the drain is taken back: %+v", list)
	}
	w.Must(Command{SetDrain: &SetDrain{Host: "h1", Drain: DrainDraining}})
	for range 12 {
		for _, c := range Decide(w.State, obs).Commands {
			w.Apply(c)
		}
		well(w.State, obs)
		for _, p := range w.State.PlacementsOf("web") {
			if p.Relief != nil {
				sick := obs.Hosts[p.Host].Copies[p.Key()]
				sick.Ready, sick.ReadyFor, sick.Failed = false, 0, true
				obs.Hosts[p.Host].Copies[p.Key()] = sick
			}
		}
	}
	if h, _ := w.State.Host("h1"); h.Drain != DrainDraining || len(w.State.PlacementsOf("web")) != 2 || len(w.State.PlacementsOn("h1")) != 2 ||
		len(w.App("web").Unfit) != 1 || w.App("web").Unfit[0].Why == "" {
		t.Errorf("%+v, %+v, unfit %+v", h, w.State.PlacementsOf("web"), w.App("web").Unfit)
	}
}

// User requests continue while the failure gate is closed. A proven replacement takes over for
// a drain, but not for rebalancing.
func TestDrainContinuesDuringAMassFailure(t *testing.T) {
	for _, drained := range []bool{true, false} {
		set := tenIn10m
		if drained {
			set = Rebalance{}
		}
		w, obs := lopsidedMesh(t, set)
		if drained {
			w.Must(Command{SetDrain: &SetDrain{Host: "h1", Drain: DrainDraining}})
		}
		begin(t, w, obs)
		well(w.State, obs)
		obs.GateShut = true // the calm period has not begun
		if d := Decide(w.State, obs); !d.GateShut || (len(d.Moves) == 1) != drained {
			t.Errorf("drained %t: gate shut %t, moves %+v", drained, d.GateShut, d.Moves)
		}
	}
}

// A rebalance leaves an app that uses its numbers alone, and a drain keeps them.
func TestMovesKeepCopyNumbersThatAppsUse(t *testing.T) {
	for where, change := range map[string]func(*intent.App){
		"nowhere":  func(*intent.App) {},
		"env":      func(a *intent.App) { a.Run.Env = map[string]string{"SHARD": "${copy.n}"} },
		"file":     func(a *intent.App) { a.Files = map[string]intent.File{"conf": {Content: "shard ${copy.n}"}} },
		"hostname": func(a *intent.App) { a.Run.Hostname = "shard${copy.n}" },
	} {
		r := newReleaseSim(t)
		for _, app := range []intent.App{NewApp("web", 2, change, func(a *intent.App) { a.Place.Host = "h1" }), NewApp("web", 2, change)} {
			r.settle(r.applyWhatIf(WhatIf{Put: &PutIntents{Intents: intent.Intents{Apps: []intent.App{app}}.Normalize()}}))
		}
		drained := Plan(r.state, r.obs, WhatIf{Drain: []string{"h1"}}).Moves
		if len(drained) != 2 || (drained[0].As != nil) != (where == "nowhere") {
			t.Errorf("number in %s: a drain moves %+v", where, drained)
		}
		if err := r.apply(Command{Rebalance: &SetRebalance{Rebalance: DefaultRebalance()}}); err != nil {
			t.Fatal(err)
		}
		if d := Decide(r.state, r.obs); (d.Balance != "") != (where == "nowhere") {
			t.Errorf("number in %s: rebalancing says %q", where, d.Balance)
		}
	}
}
