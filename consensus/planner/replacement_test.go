package planner

import (
	"bytes"
	"strings"
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// lopsidedMesh is one host with two copies of an app, and a new host that has been healthy for
// long enough. Rebalancing is on.
func lopsidedMesh(t *testing.T, set Rebalance, change ...func(*intent.App)) (*World, Observations) {
	w := NewWorld(t)
	obs := Observations{Settled: true, Hosts: map[string]HostObs{}}
	for _, name := range []string{"h1", "h2"} {
		w.Enrol(name)
		obs.Hosts[name] = HostObs{
			Alive: true, Reported: true,
			HostFacts: HostFacts{SliceIndex: UpToDate, CPU: 4, Memory: 8 << 30, PortMin: 20000, PortMax: 29999},
			WellFor:   requiredHealthyTime,
		}
		if name == "h1" {
			w.Put(NewApp("web", 2, change...))
			converge(w, obs)
		}
	}
	w.Must(Command{Rebalance: &SetRebalance{Rebalance: set}})
	return w, obs
}

// begin makes the one decision that begins a move.
func begin(t *testing.T, w *World, obs Observations) Placement {
	t.Helper()
	d := Decide(w.State, obs)
	if len(d.Commands) != 1 || d.Commands[0].Place == nil || len(d.Commands[0].Place.Put) != 1 || len(d.Moves) != 0 {
		t.Fatalf("no move begins: %+v", d)
	}
	w.Must(d.Commands[0])
	p, ok := w.State.Placement(d.Commands[0].Place.Put[0].Key())
	if !ok || p.Relief == nil || !p.Surge {
		t.Fatalf("%+v", p)
	}
	return p
}

func TestRebalancingReplacesACopyOnceItsSurgeCopyIsHealthy(t *testing.T) {
	w, obs := lopsidedMesh(t, tenIn10m)
	p := begin(t, w, obs)
	if p.Host != "h2" || p.Relief.N != 0 && p.Relief.N != 1 || p.Relief.From != "h1" || p.Relief.Why != "moved to balance: host h1 has 2 copies of web, h2 has 0" {
		t.Fatalf("%+v, %+v", p, p.Relief)
	}
	well(w.State, obs)
	young := obs.Hosts["h2"].Copies[p.Key()]
	young.ReadyFor, young.Age = time.Second, time.Second // healthy_for is 5 s
	obs.Hosts["h2"].Copies[p.Key()] = young
	if d := Decide(w.State, obs); len(d.Commands) != 0 || d.Wake != 4*time.Second || !strings.Contains(d.Balance, "take over") {
		t.Fatalf("before it is proved: %+v", d)
	}
	if st := Status(w.State, obs)[0]; st.State != AppSteady || st.Ready != 3 ||
		st.Copies[2].Role != RoleSurge || !strings.Contains(st.Copies[2].Why, "moved to balance") {
		t.Errorf("status: %+v", st)
	}
	well(w.State, obs)
	slice := w.State.AssignmentsOf("h2").Index
	d := Decide(w.State, obs)
	w.Must(d.Commands[0])
	now, _ := w.State.Placement(p.Key())
	if now.Surge || now.Relief != nil || now.Generation != p.Generation || w.State.AssignmentsOf("h2").Index != slice {
		t.Errorf("it begins anew: %+v", now)
	}
	if len(d.Moves) != 1 || d.Moves[0].From != "h1" || d.Moves[0].To != "h2" || *d.Moves[0].As != p.Key() || len(w.State.PlacementsOf("web")) != 2 {
		t.Errorf("%+v", d.Moves)
	}
	well(w.State, obs)
	if d := Decide(w.State, obs); len(acts(d)) > 0 || d.Balance != "" {
		t.Errorf("it does not come to rest: %+v", d)
	}
}

// A replacement is cancelled when it becomes unnecessary or another change begins. The
// original copy is unaffected.
func TestReplacementCopyIsCancelledIfUnneededOrAnotherChangeBegins(t *testing.T) {
	stop := 0
	for name, f := range map[string]func(w *World, obs Observations, p Placement){
		"the setting is off": func(w *World, _ Observations, _ Placement) {
			w.Must(Command{Rebalance: &SetRebalance{}})
		},
		"a version comes": func(w *World, _ Observations, _ Placement) {
			w.Put(NewApp("web", 2, func(a *intent.App) { a.Run.Env = map[string]string{"V": "2"} }))
		},
		"a restart": func(w *World, _ Observations, _ Placement) {
			w.Must(Command{RestartApp: &RestartApp{App: "web"}})
		},
		"the app is stopped": func(w *World, _ Observations, _ Placement) {
			w.Must(Command{SetRunning: &SetRunning{App: "web", Stopped: true}})
		},
		"the copy is stopped": func(w *World, _ Observations, p Placement) {
			stop = p.Relief.N
			w.Must(Command{SetRunning: &SetRunning{App: "web", N: &stop, Stopped: true}})
		},
		"its host is drained": func(w *World, _ Observations, p Placement) {
			w.Must(Command{SetDrain: &SetDrain{Host: p.Host, Drain: DrainDraining}})
		},
		"its host is lost": func(_ *World, obs Observations, p Placement) {
			lose(obs, time.Minute, p.Host)
		},
	} {
		w, obs := lopsidedMesh(t, tenIn10m)
		p := begin(t, w, obs)
		well(w.State, obs)
		f(w, obs, p)
		for range 3 { // other decisions may come first
			for _, c := range Decide(w.State, obs).Commands {
				w.Apply(c)
			}
		}
		if now, ok := w.State.Placement(p.Key()); ok && now.Relief != nil {
			t.Errorf("%s: it is still to take over: %+v", name, now)
		}
		if old, ok := w.State.Placement(CopyKey{App: "web", N: p.Relief.N}); !ok || old.Host != "h1" {
			t.Errorf("%s: the other is at %+v", name, old)
		}
	}
}

// While another copy is unhealthy, a replacement takes over only from a copy that is not
// ready.
func TestReadyCopyIsNotReplacedWhileAnotherCopyIsUnhealthy(t *testing.T) {
	w, obs := lopsidedMesh(t, tenIn10m)
	p := begin(t, w, obs)
	well(w.State, obs)
	hurt := func(n int) {
		o := obs.Hosts["h1"].Copies[CopyKey{App: "web", N: n}]
		o.Ready, o.ReadyFor = false, 0
		obs.Hosts["h1"].Copies[CopyKey{App: "web", N: n}] = o
	}
	hurt(1 - p.Relief.N)
	if d := Decide(w.State, obs); len(d.Moves) > 0 {
		t.Errorf("a ready copy is stopped while another is not well: %+v", d.Moves)
	}
	hurt(p.Relief.N)
	if d := Decide(w.State, obs); len(d.Moves) != 1 {
		t.Errorf("a copy that is not ready is not replaced by one that is: %+v", d)
	}
}

// A host on which the copy does not become ready is not tried again. After two such hosts,
// attempts stop until a user changes the app.
func TestFailedReplacementsAreNotRetriedForever(t *testing.T) {
	w, obs := lopsidedMesh(t, tenIn10m)
	w.Enrol("h3", "h4")
	for _, name := range []string{"h3", "h4"} {
		obs.Hosts[name] = obs.Hosts["h2"]
	}
	tried := map[string]bool{}
	for range 20 {
		d := Decide(w.State, obs)
		for _, c := range d.Commands {
			w.Must(c)
		}
		well(w.State, obs)
		for _, p := range w.State.PlacementsOf("web") {
			if p.Relief != nil {
				tried[p.Host] = true
				obs.Hosts[p.Host].Copies[p.Key()] = CopyObs{CopyFacts: CopyFacts{Version: p.Version, Generation: p.Generation, State: CopyFailed, Failed: true, Why: "no"}}
			}
		}
	}
	if len(tried) != MaxTried || len(w.State.RebalanceMoveIndexes()) != MaxTried || len(w.State.PlacementsOf("web")) != 2 || len(w.App("web").Unfit) != MaxTried {
		t.Errorf("tried on %v, spent %v, %+v", tried, w.State.RebalanceMoveIndexes(), w.App("web").Unfit)
	}
	again := NewApp("web", 2, func(a *intent.App) { a.Update.Parallel = 2 })
	w.Put(again)
	converge(w, obs)
	if n := w.App("web").HostsToAvoid(); len(n) != 0 || len(w.State.PlacementsOn("h1")) != 1 {
		t.Errorf("after an apply: %+v, %d copies left", n, len(w.State.PlacementsOn("h1")))
	}
}

// Apply keeps the budget, whoever decided and whatever the setting was meanwhile.
func TestApplyEnforcesTheActionBudget(t *testing.T) {
	w, obs := lopsidedMesh(t, Rebalance{Moves: 1, Window: intent.Minute})
	p := begin(t, w, obs)
	another := p
	another.N, another.Relief = p.N+5, &Relief{N: 1 - p.Relief.N, From: "h1", Why: "x", Balance: true}
	w.Must(Command{Place: &UpdatePlacements{Remove: []CopyKey{p.Key()}}})
	w.Must(Command{Rebalance: &SetRebalance{}})
	w.Must(Command{Rebalance: &SetRebalance{Rebalance: Rebalance{Moves: 1, Window: intent.Minute}}})
	w.Refuse(RejectConflict, Command{Place: &UpdatePlacements{Put: []Placement{another}}})
	if len(w.State.RebalanceMoveIndexes()) != 1 {
		t.Errorf("spent: %v", w.State.RebalanceMoveIndexes())
	}
	back, err := Read(bytes.NewReader(SnapshotOf(t, w.State)))
	if err != nil || back.RebalanceSetting() != w.State.RebalanceSetting() || len(back.RebalanceMoveIndexes()) != 1 {
		t.Errorf("a snapshot has %s, %v (%v)", back.RebalanceSetting(), back.RebalanceMoveIndexes(), err)
	}
	w.Must(Command{Place: &UpdatePlacements{Put: []Placement{another}, Returned: w.State.RebalanceMoveIndexes()}})
	w.Refuse(RejectInvalid, Command{Rebalance: &SetRebalance{Rebalance: Rebalance{Moves: -1, Window: intent.Minute}}})
	w.Refuse(RejectInvalid, Command{Rebalance: &SetRebalance{Rebalance: Rebalance{Moves: 5}}})
	own := another
	own.Relief = &Relief{N: own.N}
	w.Refuse(RejectInvalid, Command{Place: &UpdatePlacements{Put: []Placement{own}}})
}

// A plan lists the copies that would move, by their current names.
func TestPlanListsRebalancingMoves(t *testing.T) {
	w, obs := lopsidedMesh(t, tenIn10m)
	p := Plan(w.State, obs, WhatIf{})
	if len(p.Moves) != 1 || len(p.Placed)+len(p.Ended)+len(p.Unplaced) != 0 || !p.Converged {
		t.Fatalf("%+v", p)
	}
	if m := p.Moves[0]; m.From != "h1" || m.To != "h2" || m.As == nil || !strings.HasPrefix(m.Reason, "moved to balance: ") {
		t.Errorf("%+v", m)
	}
}
