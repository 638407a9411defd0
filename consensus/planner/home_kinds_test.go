package planner

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// The paths of volumes are part of a version. A rollback restores them and keeps the data.
func TestRollbackRestoresVolumePaths(t *testing.T) {
	at := func(path, env string) intent.App {
		return NewApp("db", 1, func(a *intent.App) {
			a.Volumes = map[string]intent.Volume{"data": {Path: path}}
			a.Run.Env = map[string]string{"V": env}
		})
	}
	w := newHomeWorld(t, at("/srv/one", "1"))
	before, _ := w.App("db").DataLocation(0)
	w.Put(at("/srv/two", "2"))
	w.settle()
	if a := w.State.AssignmentsOf(before.Host).Assignments[0]; a.Spec.Volumes["data"].Path != "/srv/two" || a.Data != before.Data {
		t.Errorf("after the change: %+v", a)
	}
	w.Must(Command{Rollback: &Rollback{App: "db"}})
	w.settle()
	now, _ := w.App("db").DataLocation(0)
	if a := w.State.AssignmentsOf(before.Host).Assignments[0]; a.Spec.Volumes["data"].Path != "/srv/one" || !reflect.DeepEqual(now, before) {
		t.Errorf("after the rollback: %+v, its data on %+v, before on %+v", a, now, before)
	}
}

// A per-host copy keeps its number on its home, whatever happened to the host meanwhile.
func TestPerHostCopiesKeepTheirData(t *testing.T) {
	perHost := NewApp("agent", 1, withData(intent.OnLossWait), func(a *intent.App) { a.Count, a.PerHost = nil, true })
	w := newHomeWorld(t, perHost)
	was := map[string]int{}
	for _, p := range w.State.PlacementsOf("agent") {
		was[p.Host] = p.N
	}
	for _, drain := range []Drain{DrainDraining, DrainNone} {
		for _, host := range []string{"box1", "box2"} {
			w.Must(Command{SetDrain: &SetDrain{Host: host, Drain: drain}})
		}
		w.settle()
	}
	for _, p := range w.State.PlacementsOf("agent") {
		if was[p.Host] != p.N {
			t.Errorf("%s has %s, and the data of number %d", p.Host, p.Key(), was[p.Host])
		}
	}
	w.Must(Command{RemoveHost: &RemoveHost{Name: "box1", ID: "id-box1"}})
	if a := w.App("agent"); len(a.Homes) != 2 {
		t.Errorf("of a removed host it waits for the data: %+v", a.Homes)
	}
	w.Refuse(RejectInvalid, Command{MoveCopy: &MoveCopy{App: "agent", N: was["box2"], Host: "box3"}})
}

// Each run of a job goes where the runs before it have left their data.
func TestJobRunsArePlacedWithTheirData(t *testing.T) {
	once := func(version string) intent.App {
		return NewApp("report", 1, withData(intent.OnLossWait), func(a *intent.App) {
			a.Count, a.Once, a.Run.Env = nil, true, map[string]string{"V": version}
		})
	}
	w := newHomeWorld(t, once("1"))
	home := w.hostOf("report")
	w.Put(once("2"), NewApp("web", 6))
	w.settle()
	if on := w.hostOf("report"); on != home {
		t.Errorf("the next run is on %s, its data on %s", on, home)
	}
	w.lose(home)
	w.Put(once("3"))
	w.settle()
	if p, ok := w.State.Placement(CopyKey{App: "report"}); ok && p.Host != home {
		t.Errorf("it runs on %s without its data", p.Host)
	}
}

func TestApplyRefusesChangesThatHideVolumeData(t *testing.T) {
	type volumes = map[string]intent.Volume
	db := func(v volumes) intent.App { return NewApp("db", 1, func(a *intent.App) { a.Volumes = v }) }
	p, q := intent.Volume{Path: "/srv/p"}, intent.Volume{Path: "/srv/q"}
	for name, c := range map[string]struct {
		from, to volumes
		refused  bool
	}{
		"renamed":             {volumes{"data": p}, volumes{"other": p}, true},
		"path added":          {volumes{"data": {}}, volumes{"data": p}, true},
		"path removed":        {volumes{"data": p}, volumes{"data": {}}, true},
		"STATE_DIR handed on": {volumes{"data": {}}, volumes{"data": p, "other": {}}, true},
		"STATE_DIR renamed":   {volumes{"data": {}}, volumes{"other": {}}, false},
		"path changed":        {volumes{"data": p}, volumes{"data": q}, false},
		"second added":        {volumes{"data": p}, volumes{"data": p, "other": q}, false},
		"first removed":       {volumes{"data": p, "other": q}, volumes{"other": p}, false},
	} {
		w := newHomeWorld(t, db(c.from))
		res := w.Apply(Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{db(c.to)}}}})
		if (res.Err != nil) != c.refused || c.refused && !strings.Contains(res.Err.Why, `keep volume "data"`) {
			t.Errorf("%s: %v", name, res.Err)
		}
	}
}

func TestStalledMoveNamesTheLostHost(t *testing.T) {
	w := newHomeWorld(t, NewApp("db", 1, withData(intent.OnLossWait)))
	home := w.hostOf("db")
	w.Must(Command{MoveCopy: &MoveCopy{App: "db", Host: w.other(home)}})
	w.lose(home)
	w.settle()
	if _, st := w.why("db"); !strings.Contains(st.Data[0].Moving.Why, "waits for "+home+", which has its data and is off") {
		t.Errorf("%+v", st.Data[0].Moving)
	}
}

// The saved mesh has one host more than the new one, and the same names.
func TestRestoredPerHostAppStartsEmptyOnlyIfConfirmed(t *testing.T) {
	for onLoss, waits := range map[string]bool{intent.OnLossWait: true, intent.OnLossEmpty: false} {
		old := newHomeWorld(t, NewApp("agent", 1, withData(onLoss), func(a *intent.App) { a.Count, a.PerHost = nil, true }))
		recordFiles(old.World, "agent")
		saved := old.State.ToRestoreCommand()
		saved.MeshID, saved.Apps[0].Homes = "another", slices.Clone(saved.Apps[0].Homes)
		for i := range saved.Apps[0].Homes {
			saved.Apps[0].Homes[i].HostID = "of another mesh"
		}
		w := newHomeWorld(t)
		w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: Level}})
		w.Must(Command{Restore: new(saved.AdaptedToMesh(w.State))})
		w.Must(Command{RemoveHost: &RemoveHost{Name: "box1", ID: "id-box1"}})
		w.settle()
		if why, st := w.why("agent"); waits != (st.Ready == 0 && len(st.Copies) == 3 && st.State != AppSteady && strings.Contains(why, "move agent/0 box2 --empty")) {
			t.Fatalf("on_loss = %s: %+v", onLoss, st)
		}
		for n := 0; waits && n < 3; n++ {
			if on := w.State.PlacementsOn("box3"); len(on) > 0 {
				t.Errorf("%v began before the choice for agent/%d", on, n)
			}
			w.Must(Command{MoveCopy: &MoveCopy{App: "agent", N: n, Host: "box2", Empty: true}})
			w.settle()
		}
		if _, st := w.why("agent"); st.State != AppSteady || st.Ready != 2 || len(st.Data) != 2 {
			t.Errorf("on_loss = %s: %+v", onLoss, st)
		}
	}
}

// A drain gives a copy without data another number, which it keeps when it gets a volume.
func TestRenumberedCopyKeepsItsData(t *testing.T) {
	w := newHomeWorld(t, NewApp("db", 1))
	w.Must(Command{SetDrain: &SetDrain{Host: w.hostOf("db"), Drain: DrainDraining}})
	w.settle()
	w.Put(NewApp("db", 1, withData(intent.OnLossWait)))
	w.settle()
	home := w.App("db").Homes[0]
	if home.N != 1 {
		t.Fatalf("the test needs a copy with the number 1: %+v", home)
	}
	for _, count := range []int{0, 1} {
		w.Put(NewApp("db", count, withData(intent.OnLossWait)))
		w.settle()
	}
	if on := w.State.PlacementsOf("db"); len(on) != 1 || on[0].N != 1 || on[0].Host != home.Host {
		t.Errorf("after count = 0 it runs as %+v, and its data is %+v", on, home)
	}
	w.Must(Command{RemoveHost: &RemoveHost{Name: home.Host, ID: home.HostID}})
	w.settle()
	if why, st := w.why("db"); st.Ready != 0 || st.Copies[0].NoPlace == "" || !strings.Contains(why, "ganglion move db/1 box3 --empty") {
		t.Errorf("after the removal of its host: %+v", st)
	}
}

func TestScaleDownKeepsTheFirstCopyWithData(t *testing.T) {
	for onLoss, want := range map[string]int{intent.OnLossWait: 0, intent.OnLossEmpty: 1} {
		w := newHomeWorld(t, NewApp("db", 2, withData(onLoss)))
		w.lose(w.hostOf("db"))
		w.Put(NewApp("db", 1, withData(onLoss)))
		w.settle()
		if on := w.State.PlacementsOf("db"); len(on) != 1 || on[0].N != want {
			t.Errorf("on_loss = %s: %+v stays, want number %d", onLoss, on, want)
		}
	}
}

func TestScaleDownKeepsCopyZeroEvenIfItIsNotPlacedOnAHost(t *testing.T) {
	w := newHomeWorld(t, NewApp("db", 2, withData(intent.OnLossWait)))
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: LineageLevel}})
	w.Must(Command{SetRunning: &SetRunning{App: "db", Stopped: true}})
	w.Must(Command{Place: &UpdatePlacements{Remove: []CopyKey{db0}}})
	w.Put(NewApp("db", 1, withData(intent.OnLossWait)))
	w.Must(Command{SetRunning: &SetRunning{App: "db"}})
	w.expectOnlyCopy(0)
}

// A copy that an earlier count ended does not return in place of one that runs.
func TestScaleDownIgnoresDataOfARemovedCopy(t *testing.T) {
	w := newHomeWorld(t, NewApp("db", 3, withData(intent.OnLossEmpty)))
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: LineageLevel}})
	w.lose(w.hostOf("db"))
	w.Put(NewApp("db", 2, withData(intent.OnLossEmpty)))
	w.settle()
	w.Put(NewApp("db", 2, withData(intent.OnLossWait)))
	w.Put(NewApp("db", 1, withData(intent.OnLossWait)))
	w.expectOnlyCopy(1)
}

func TestScaleDownKeepsCopyZeroWaitingForDataOnARemovedHost(t *testing.T) {
	w := newHomeWorld(t, NewApp("db", 2, withData(intent.OnLossWait)))
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: LineageLevel}})
	home := w.hostOf("db")
	w.Must(Command{RemoveHost: &RemoveHost{Name: home, ID: "id-" + home}})
	w.Put(NewApp("db", 1, withData(intent.OnLossWait)))
	w.settle()
	expectText(t, w.statusOf("db").Copies[0].Why, "waits for "+home)
}

// expectOnlyCopy lets the mesh converge, and checks that only copy n of db is placed.
func (w *homeWorld) expectOnlyCopy(n int) {
	w.T.Helper()
	w.settle()
	if on := w.State.PlacementsOf("db"); len(on) != 1 || on[0].N != n {
		w.T.Errorf("%+v stays, want number %d", on, n)
	}
}
