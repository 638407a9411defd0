package state_test

import (
	"fmt"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func place(w *world, a string, n int, host string) Command {
	return Command{Place: &UpdatePlacements{Put: []Placement{{App: a, N: n, Host: host, Version: w.App(a).Version}}}}
}

func TestMeshIsBootstrappedOnlyOnce(t *testing.T) {
	w := newWorld(t)
	if w.State.Era() != 1 || w.State.MeshID() != "mesh-id" || w.State.MeshName() != "main" || string(w.State.Trust().CAKey) != "key" {
		t.Fatalf("founded state is %+v", w.State)
	}
	w.Refuse(RejectConflict, Command{Found: &InitializeMesh{MeshID: "other", Name: "main"}})
	if w.State.MeshID() != "mesh-id" {
		t.Fatal("a second Found changed the mesh")
	}
}

func TestRevisionMovesOnlyWithChanges(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1")
	w.Put(NewApp("web", 1))
	still := []Command{
		{Heartbeat: &Heartbeat{}},
		{EnrolHost: &EnrolHost{Name: "h1", ID: "id-h1"}},
		{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{NewApp("web", 1)}}}},
		{SetRunning: &SetRunning{App: "web"}},
		{SetDrain: &SetDrain{Host: "h1", Drain: DrainNone}},
		{Place: &UpdatePlacements{Remove: []CopyKey{{App: "web", N: 7}}}},
	}
	for _, c := range still {
		before := w.State
		if r := w.Apply(c); r.Err != nil || r.Changed || w.State.Revision() != before.Revision() {
			t.Errorf("%+v: result %+v, revision %d → %d", c, r, before.Revision(), w.State.Revision())
		}
	}
	moves := []Command{
		place(w, "web", 0, "h1"),
		{SetDrain: &SetDrain{Host: "h1", Drain: DrainDraining}},
		{PutToken: &PutToken{ID: "t", Role: "host", Hash: []byte{1}}},
		{RestartApp: &RestartApp{App: "web"}},
		{SetRunning: &SetRunning{App: "web", Stopped: true}},
	}
	for _, c := range moves {
		if r := w.Apply(c); r.Err != nil || !r.Changed || w.State.Revision() != w.Index || r.Revision != w.Index {
			t.Errorf("%+v: result %+v, revision %d at index %d", c, r, w.State.Revision(), w.Index)
		}
	}
}

func TestCompareAndSetConflictErrorNamesTheAppAndBothIndexes(t *testing.T) {
	w := newWorld(t)
	w.Put(NewApp("web", 1))
	seen := w.App("web").Modified
	w.Put(NewApp("web", 2))
	now := w.App("web").Modified
	put := &PutIntents{Intents: intent.Intents{Apps: []intent.App{NewApp("web", 3), NewApp("db", 1)}}, Expect: map[string]uint64{"web": seen}}
	why := w.Refuse(RejectConflict, Command{PutIntents: put})
	if !strings.Contains(why, "app web") || !strings.Contains(why, "index 3") || !strings.Contains(why, "index 2") {
		t.Errorf("why: %s", why)
	}
	if _, ok := w.State.App("db"); ok {
		t.Error("a rejected command stored one of its apps")
	}
	put.Expect = map[string]uint64{"web": now, "db": 0}
	w.Must(Command{PutIntents: put})
	put.Expect = map[string]uint64{"db": 0}
	w.Refuse(RejectConflict, Command{PutIntents: put})
}

func TestPruneRemovesOnlyAppsOfItsApplySet(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1")
	for _, set := range []string{"a", "b", ""} {
		w.Must(Command{PutIntents: &PutIntents{Set: set, Intents: intent.Intents{Apps: []intent.App{NewApp("x"+set, 1), NewApp("y"+set, 1)}}}})
	}
	w.Must(place(w, "ya", 0, "h1"))
	w.Refuse(RejectInvalid, Command{PutIntents: &PutIntents{Prune: true}})
	w.Must(Command{PutIntents: &PutIntents{Set: "a", Prune: true, Intents: intent.Intents{Apps: []intent.App{NewApp("xa", 1)}}}})
	var names []string
	for _, a := range w.State.Apps() {
		names = append(names, a.Spec.Name)
	}
	if got := strings.Join(names, " "); got != "x xa xb y yb" {
		t.Errorf("apps left: %s", got)
	}
	if len(w.State.Placements()) != 0 || len(w.State.AssignmentsOf("h1").Assignments) != 0 {
		t.Error("a pruned app left its placement behind")
	}
}

func TestRequestIDIsRememberedAndForgotten(t *testing.T) {
	w := newWorld(t)
	c := Command{PutToken: &PutToken{ID: "t", Role: "host"}, RequestID: "req"}
	first := w.Apply(c)
	w.Must(Command{DropToken: &DropToken{ID: "t"}})
	again := w.Apply(c)
	if !again.Repeated || again.Changed || again.Revision != first.Revision {
		t.Errorf("repeated: %+v, first: %+v", again, first)
	}
	if _, ok := w.State.Token("t"); ok {
		t.Error("the repeated request acted again")
	}
	w.Refuse(RejectConflict, Command{Heartbeat: &Heartbeat{}, RequestID: "req"})
	w.Refuse(RejectInvalid, Command{Heartbeat: &Heartbeat{}, RequestID: strings.Repeat("x", 129)})
	for i := range MaxRequests {
		w.Must(Command{Heartbeat: &Heartbeat{}, RequestID: "r" + CopyKey{App: "x", N: i}.String()})
	}
	if byID, byIndex := w.State.Remembered(); byID != MaxRequests || byIndex != MaxRequests {
		t.Errorf("remembered %d, %d", byID, byIndex)
	}
	if r := w.Apply(c); r.Repeated {
		t.Error("the window does not slide")
	}
	rejected := Command{DropToken: &DropToken{ID: "none"}, RequestID: "rejected"}
	w.Refuse(RejectUnknown, rejected)
	w.Must(Command{PutToken: &PutToken{ID: "none"}})
	w.Must(rejected)
}

func TestApplyRejectsInvalidCommands(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1", "h2")
	w.Put(NewApp("web", 2))
	w.Must(place(w, "web", 0, "h1"))
	minus, one, big := -1, 1, 100_000
	version := w.App("web").Version
	put := func(p ...Placement) Command {
		return Command{Place: &UpdatePlacements{Put: p}}
	}
	for _, tc := range []struct {
		kind RejectKind
		c    Command
	}{
		{RejectInvalid, Command{EnrolHost: &EnrolHost{Name: "H1", ID: "x"}}},
		{RejectInvalid, Command{EnrolHost: &EnrolHost{Name: "h3"}}},
		{RejectConflict, Command{EnrolHost: &EnrolHost{Name: "h1", ID: "other"}}},
		{RejectConflict, Command{EnrolHost: &EnrolHost{Name: "h3", ID: "id-h1"}}},
		{RejectUnknown, Command{RemoveHost: &RemoveHost{Name: "h9", ID: "x"}}},
		{RejectConflict, Command{RemoveHost: &RemoveHost{Name: "h1", ID: "x"}}},
		{RejectUnknown, Command{SetDrain: &SetDrain{Host: "h9", Drain: DrainDraining}}},
		{RejectInvalid, Command{SetDrain: &SetDrain{Host: "h1", Drain: "dry"}}},
		{RejectConflict, Command{SetDrain: &SetDrain{Host: "h2", Drain: DrainDrained}}},
		{RejectUnknown, Command{DeleteApp: &DeleteApp{Name: "db"}}},
		{RejectUnknown, Command{SetRunning: &SetRunning{App: "db"}}},
		{RejectUnknown, Command{SetRunning: &SetRunning{App: "web", N: &minus, Stopped: true}}},
		{RejectUnknown, Command{SetRunning: &SetRunning{App: "web", N: &one, Stopped: true}}},
		{RejectUnknown, Command{RestartApp: &RestartApp{App: "db"}}},
		{RejectUnknown, Command{RestartApp: &RestartApp{App: "web", N: &big}}},
		{RejectUnknown, Command{SetRollout: &SetRollout{App: "db"}}},
		{RejectConflict, Command{SetRollout: &SetRollout{App: "web", Rollout: Rollout{Version: "old"}}}},
		{RejectInvalid, Command{PutToken: &PutToken{}}},
		{RejectInvalid, Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{NewApp("a/b", 1)}}}}},
		{RejectInvalid, Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{NewApp("a", 1), NewApp("a", 1)}}}}},
		{RejectInvalid, Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{NewApp("a", big)}}}}},
		{RejectInvalid, Command{PutIntents: &PutIntents{Intents: intent.Intents{Reflexes: []intent.Reflex{{Name: "a/b"}}}}}},
		{RejectInvalid, Command{PutIntents: &PutIntents{Intents: intent.Intents{Reflexes: []intent.Reflex{{Name: "r"}, {Name: "r"}}}}}},
		{RejectUnknown, Command{DeleteReflex: &DeleteReflex{Name: "r"}}},
		{RejectUnknown, put(Placement{App: "db", Host: "h1"})},
		{RejectUnknown, put(Placement{App: "web", N: 1, Host: "h9", Version: version})},
		{RejectUnknown, put(Placement{App: "web", N: 1, Host: "h1", Version: "none"})},
		{RejectInvalid, put(Placement{App: "web", N: -1, Host: "h1", Version: version})},
		{RejectInvalid, put(Placement{App: "web", N: 1, Host: "h1", Version: version, Ports: map[string]int{"p": 0}})},
		{RejectInvalid, put(Placement{App: "web", N: 1, Host: "h1", Version: version}, Placement{App: "web", N: 1, Host: "h2", Version: version})},
		{RejectConflict, put(Placement{App: "web", N: 1, Host: "h1", Version: version, Ports: map[string]int{"p": 80, "q": 80}})},
		{RejectConflict, put(Placement{App: "web", N: 1, Host: "h1", Version: version}, Placement{App: "web", N: 2, Host: "h1", Version: version})},
		{RejectConflict, Command{Place: &UpdatePlacements{Expect: 1}}},
	} {
		w.Refuse(tc.kind, tc.c)
	}
	for _, c := range []Command{{}, {Heartbeat: &Heartbeat{}, DeleteApp: &DeleteApp{}}} {
		if next, r := w.State.Apply(w.Index+1, c); r.Err == nil || next != w.State {
			t.Errorf("%+v: %+v", c, r)
		}
	}
	if _, r := w.State.Apply(w.State.Revision(), Command{DeleteApp: &DeleteApp{Name: "web"}}); r.Err == nil {
		t.Error("an index that is not after the revision was accepted")
	}
}

// A host's index changes exactly when its assignments change.
func TestAssignmentsIndexRisesOnlyOnChange(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1", "h2", "h3")
	w.Put(NewApp("web", 2), NewApp("db", 1))
	w.Must(place(w, "web", 0, "h1"))
	w.Must(place(w, "web", 1, "h2"))
	w.Must(place(w, "db", 0, "h3"))
	zero := 0
	for _, tc := range []struct {
		name  string
		c     Command
		moves string
	}{
		{"count", Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{NewApp("web", 5)}}}}, ""},
		{
			"stop rule", Command{
				PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{NewApp("web", 5, func(a *intent.App) { a.Stop.Grace = intent.Minute })}}},
			}, "h1 h2",
		},
		{
			"new version, not placed yet", Command{
				PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{NewApp("db", 1, func(a *intent.App) { a.Run.Dir = "/x" })}}},
			}, "",
		},
		{"stop one copy", Command{SetRunning: &SetRunning{App: "web", N: &zero, Stopped: true}}, "h1"},
		{"stop the app", Command{SetRunning: &SetRunning{App: "web", Stopped: true}}, "h2"},
		{"start the app", Command{SetRunning: &SetRunning{App: "web"}}, "h1 h2"},
		{"restart one copy", Command{RestartApp: &RestartApp{App: "web", N: &zero}}, "h1"},
		{"restart the app", Command{RestartApp: &RestartApp{App: "web"}}, ""},
		{"drain", Command{SetDrain: &SetDrain{Host: "h3", Drain: DrainDraining}}, "h3"},
		{"move", Command{Place: &UpdatePlacements{Put: []Placement{{App: "web", N: 0, Host: "h3", Version: w.App("web").Version}}}}, "h1 h3"},
		{"token", Command{PutToken: &PutToken{ID: "t"}}, ""},
		{"delete", Command{DeleteApp: &DeleteApp{Name: "web"}}, "h2 h3"},
	} {
		before := w.State
		w.Must(tc.c)
		var moved []string
		for _, h := range []string{"h1", "h2", "h3"} {
			a, b := before.AssignmentsOf(h), w.State.AssignmentsOf(h)
			if a.Index != b.Index {
				moved = append(moved, h)
				if b.Index != w.Index {
					t.Errorf("%s: index of %s is %d, want %d", tc.name, h, b.Index, w.Index)
				}
			}
			if same := snapshotOf(t, a) == snapshotOf(t, b); same != (a.Index == b.Index) {
				t.Errorf("%s: %s: index %d → %d, equal content: %v", tc.name, h, a.Index, b.Index, same)
			}
		}
		if got := strings.Join(moved, " "); got != tc.moves {
			t.Errorf("%s moved %q, want %q", tc.name, got, tc.moves)
		}
	}
}

func snapshotOf(t *testing.T, s HostAssignments) string {
	t.Helper()
	s.Index = 0
	data, err := EncodeStored(s)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

func TestVersionsAreKeptWhileReferenced(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1")
	v := func(dir string) intent.App {
		return NewApp("web", 2, func(a *intent.App) { a.Run.Dir = dir })
	}
	w.Put(v("/1"))
	one := w.App("web").Version
	w.Must(place(w, "web", 0, "h1"))
	w.Must(w.ends("web", OutcomeDone))
	w.Put(v("/2"))
	two := w.App("web").Version
	w.Must(place(w, "web", 0, "h1"))
	w.Put(v("/3"))
	three := w.App("web").Version
	has := func(want ...string) {
		t.Helper()
		versions := w.App("web").Versions
		if len(versions) != len(want) {
			t.Errorf("%d versions, want %d", len(versions), len(want))
		}
		for _, v := range want {
			if _, ok := versions[v]; !ok {
				t.Errorf("version %s is missing", v)
			}
		}
	}
	has(one, two, three) // stable, placed, current
	if dir := w.State.AssignmentsOf("h1").Assignments[0].Spec.Run.Dir; dir != "/2" {
		t.Errorf("the host is told to run %s", dir)
	}
	w.Must(place(w, "web", 0, "h1"))
	has(one, two, three) // two is in the history
	w.Must(w.ends("web", OutcomeDone))
	has(one, two, three)
	for i := range MaxHistory {
		w.Put(v(fmt.Sprint("/more/", i)))
	}
	if n := len(w.App("web").Versions); n != MaxHistory+1 {
		t.Errorf("%d versions are kept: those of the history, and the one that is placed and stable, should be", n)
	}
}

func TestStoppedCopyStaysStoppedUntilStartedOrRemoved(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1", "h2")
	w.Put(NewApp("web", 2))
	w.Must(place(w, "web", 0, "h1"))
	w.Must(place(w, "web", 1, "h1"))
	one := 1
	w.Must(Command{SetRunning: &SetRunning{App: "web", N: &one, Stopped: true}})
	stopped := func() (list []bool) {
		for _, p := range w.State.PlacementsOf("web") {
			list = append(list, p.Stopped)
		}
		return list
	}
	if got := stopped(); got[0] || !got[1] {
		t.Errorf("stopped one: %v", got)
	}
	w.Must(place(w, "web", 1, "h2"))
	if got := stopped(); !got[1] {
		t.Errorf("a stopped copy was started by a move: %v", got)
	}
	w.Must(Command{SetRunning: &SetRunning{App: "web", Stopped: true}})
	w.Refuse(RejectConflict, Command{SetRunning: &SetRunning{App: "web", N: &one}})
	w.Must(Command{SetRunning: &SetRunning{App: "web"}})
	if got := stopped(); got[0] || got[1] {
		t.Errorf("started: %v", got)
	}
	if g := w.State.PlacementsOf("web")[0].Generation; g != w.Index {
		t.Errorf("start is not a new generation: %d at %d", g, w.Index)
	}
	w.Must(Command{SetRunning: &SetRunning{App: "web", N: &one, Stopped: true}})
	w.Must(Command{Place: &UpdatePlacements{Remove: []CopyKey{{App: "web", N: 1}}}})
	w.Must(place(w, "web", 1, "h2"))
	if got := stopped(); got[1] {
		t.Errorf("a number that was removed and placed anew is stopped: %v", got)
	}
}

func TestRemovingAHostUnassignsItsCopies(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1")
	w.Put(NewApp("web", 1))
	w.Must(place(w, "web", 0, "h1"))
	w.Must(Command{RemoveHost: &RemoveHost{Name: "h1", ID: "id-h1"}})
	if len(w.State.Placements()) != 0 || len(w.State.PlacementsOn("h1")) != 0 || len(w.State.Hosts()) != 0 {
		t.Errorf("left: %+v", w.State.Placements())
	}
	if s := w.State.AssignmentsOf("h1"); s.Index != 0 || s.MeshID != "mesh-id" || len(s.Assignments) != 0 {
		t.Errorf("slice of a removed host: %+v", s)
	}
}

func TestReapplyRetriesAHaltedRollout(t *testing.T) {
	w := newWorld(t)
	w.Put(NewApp("web", 1))
	v, modified := w.App("web").Version, w.App("web").Modified
	halted := w.ends("web", OutcomeHeld)
	halted.SetRollout.Rollout.Reason = "bad"
	w.Must(halted)
	if got := w.App("web"); got.Rollout != halted.SetRollout.Rollout || got.Modified != modified {
		t.Errorf("held: %+v", got)
	}
	if got := w.App("web").History; len(got) != 1 || got[0].Outcome != OutcomeHeld || got[0].Reason != "bad" {
		t.Errorf("its history: %+v", got)
	}
	w.Put(NewApp("web", 1))
	if got := w.App("web"); got.Rollout != (Rollout{Version: v, Started: w.Index}) || got.Modified != w.Index || got.History[0].Outcome != "" {
		t.Errorf("applied again: %+v", got)
	}
}

// TestAppReportsWhichVersionWasRolledBack: a rollback has nothing left to undo where the mesh was faster, or another
// rollback is under way, and only there.
func TestAppReportsWhichVersionWasRolledBack(t *testing.T) {
	w := newWorld(t)
	var versions []string
	put := func(n string) {
		w.Put(NewApp("web", 1, func(a *intent.App) { a.Run.Command = []string{"/bin/web", n} }))
		versions = append(versions, w.App("web").Version)
	}
	expect := func(when, version string) {
		t.Helper()
		if got, _ := w.App("web").RolledBackVersion(); got != version {
			t.Errorf("%s: %q was given up, want %q of %v", when, got, version, versions)
		}
	}
	fail := func() {
		r := w.App("web").Rollout
		r.Reason = "it fails"
		w.Must(Command{SetRollout: &SetRollout{App: "web", Rollout: r, Revert: true}})
	}
	put("1")
	w.Must(w.ends("web", OutcomeDone))
	put("2")
	w.Must(w.ends("web", OutcomeDone))
	expect("a version that works", "")
	put("3")
	expect("a version on trial", "")
	fail()
	expect("on its way back", versions[2])
	w.Must(w.ends("web", OutcomeHeld))
	expect("neither works", "")
	w.Must(w.ends("web", OutcomeRolledBack))
	expect("back", versions[2])
	w.Must(Command{RestartApp: &RestartApp{App: "web"}})
	expect("restarted", versions[2])
	put("4")
	expect("the next version on trial", "")
	w.Must(Command{Rollback: &Rollback{App: "web"}})
	expect("a user's rollback under way", versions[3])
	w.Must(w.ends("web", OutcomeRolledBack))
	expect("a user's rollback that is over", "")
	if now := w.App("web").Version; now != versions[1] {
		t.Errorf("it is at version %s, want %s", now, versions[1])
	}
}
