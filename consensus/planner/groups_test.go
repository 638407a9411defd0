package planner

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

type shape = func(*intent.App)

func lends(a *intent.App) { a.Volumes = map[string]intent.Volume{"up": {Path: "/up", Shared: true}} }

func borrows(app string) shape {
	return func(a *intent.App) { a.Volumes = map[string]intent.Volume{"up": {Path: "/up", From: app}} }
}

func with(apps ...string) shape { return func(a *intent.App) { a.Place.With = apps } }

func takesCPU(cores float64) shape { return func(a *intent.App) { a.Resources.CPU = cores } }

func ownVolume(v intent.Volume) shape {
	return func(a *intent.App) {
		if a.Volumes == nil {
			a.Volumes = map[string]intent.Volume{}
		}
		a.Volumes["own"] = v
	}
}

func put(apps ...intent.App) Command {
	return Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: apps}.Normalize()}}
}

// together returns the one host of all copies and homes in the group of an app. All copies run.
func (w *homeWorld) together(app string) string {
	w.T.Helper()
	g := w.State.ColocationGroup(app)
	hosts := hostsOf(w.State, g)
	for _, h := range w.State.DataLocationsOf(g) {
		hosts = append(hosts, h.Host)
	}
	for _, name := range g.Apps {
		placed := w.State.PlacementsOf(name)
		if len(placed) != w.App(name).Spec.Copies() || slices.ContainsFunc(placed, func(p Placement) bool { return p.Stopped }) {
			w.T.Fatalf("app %s has the copies %+v", name, placed)
		}
	}
	if hosts = slices.Compact(hosts); len(hosts) != 1 {
		w.T.Fatalf("%s is on %v", g, hosts)
	}
	return hosts[0]
}

func (w *homeWorld) expectGroup(app, host string) {
	w.T.Helper()
	if w.settle(); w.together(app) != host {
		w.T.Fatalf("the group of %s is on %s, want %s", app, w.together(app), host)
	}
}

func (w *homeWorld) statusOf(app string) AppStatus {
	list := Status(w.State, w.obs)
	return list[slices.IndexFunc(list, func(st AppStatus) bool { return st.App == app })]
}

func expectText(t *testing.T, got, want string) {
	t.Helper()
	if !strings.Contains(got, want) {
		t.Errorf("got %q, want %q in it", got, want)
	}
}

func TestGroupGetsAHostThatFitsAllMembers(t *testing.T) {
	w := newHomeWorld(t, NewApp("big", 1, onHost("box1"), takesCPU(2)))
	w.Put(NewApp("a", 2, takesCPU(1)), NewApp("b", 1, with("a"), takesCPU(1), func(a *intent.App) { a.Place.Hosts = []string{"box1", "box3"} }))
	w.expectGroup("a", "box3")

	w.Put(NewApp("c", 2, takesCPU(2)), NewApp("d", 1, with("c"), takesCPU(1)))
	if w.settle(); len(w.State.PlacementsOf("c")) > 0 {
		t.Error("a part of a group was placed, and no host takes the rest")
	}
	expectText(t, w.statusOf("c").Copies[0].Why, "1 without enough CPU (needs 1, 0 free) for d of group c, d")
}

func TestNewGroupsSpreadOverHosts(t *testing.T) {
	var apps []intent.App
	for i := range 3 {
		apps = append(apps, NewApp(fmt.Sprint("a", i), 1, takesCPU(1)), NewApp(fmt.Sprint("b", i), 1, takesCPU(3), with(fmt.Sprint("a", i))))
	}
	w := newHomeWorld(t, apps...)
	if hosts := []string{w.together("a0"), w.together("a1"), w.together("a2")}; !slices.Equal(hosts, []string{"box1", "box2", "box3"}) {
		t.Errorf("the groups are on %v", hosts)
	}
}

func TestGroupWithoutDataMovesAsAWhole(t *testing.T) {
	w := newHomeWorld(t, NewApp("a", 2), NewApp("b", 0, with("a"), func(a *intent.App) { a.Count, a.Singleton = nil, true }))
	w.lose(w.together("a"))
	w.expectGroup("a", "box2")
	w.revive("box1")
	w.Must(Command{SetDrain: &SetDrain{Host: "box2", Drain: DrainDraining}})
	w.expectGroup("a", "box1")
	if h, _ := w.State.Host("box2"); h.Drain != DrainDrained {
		t.Errorf("box2 is %s", h.Drain)
	}
	w.Must(Command{MoveCopy: &MoveCopy{App: "b", Host: "box3"}})
	w.expectGroup("a", "box3")
	w.Put(NewApp("a", 2, onHost("box1")))
	w.expectGroup("a", "box1")
	expectText(t, w.Evict("box1", "a", nil).Err.Why, "stay with group a, b")
}

// The lender has no copy, and still its data has a home, keeps the group there, and moves with it.
func TestGroupStaysAndMovesWithItsData(t *testing.T) {
	w := newHomeWorld(t, NewApp("files", 0, lends), NewApp("web", 2, borrows("files")), NewApp("db", 1, with("web"), ownVolume(intent.Volume{})))
	w.expectGroup("web", "box1")
	w.lose("box1")
	w.expectGroup("web", "box1")
	expectText(t, w.statusOf("web").Copies[0].Why, "waits for box1")
	w.revive("box1")
	w.Must(Command{SetDrain: &SetDrain{Host: "box1", Drain: DrainDraining}})
	w.expectGroup("web", "box1")
	expectText(t, w.statusOf("web").Copies[0].Stays, "the data of its group db, files, web is there")

	moves, stay := Evacuation(w.State, w.obs, "box1")
	if len(moves) != 1 || len(stay) != 0 {
		t.Fatalf("the evacuation is %+v, and leaves %+v", moves, stay)
	}
	w.Must(Command{MoveCopy: &moves[0]})
	w.expectGroup("web", "box2")
	home, _ := w.App("files").DataLocation(0)
	for _, a := range w.State.AssignmentsOf("box2").Assignments {
		if a.Placement.App == "web" &&
			(home.Data.Origin != DataMoved || len(a.Borrowed) != 1 || a.Borrowed[0].Data != home.Data || a.Borrowed[0].Dir != "volumes/up") {
			t.Errorf("%s borrows %+v; the lender has %+v", a.Placement.Key(), a.Borrowed, home)
		}
	}

	w.lose("box2")
	w.Must(Command{MoveCopy: &MoveCopy{App: "web", Host: "box3", Empty: true}})
	w.expectGroup("web", "box3")
	for _, h := range w.State.DataLocationsOf(w.State.ColocationGroup("web")) {
		if h.Data.Origin != DataEmpty || h.Older.Host != "box2" {
			t.Errorf("%s has %+v", h.Key(), h.Home)
		}
	}
}

// A move that ends after any number of decisions leaves the whole group running on one host.
func TestCancelledMoveLeavesTheGroupOnOneHost(t *testing.T) {
	for name, end := range map[string]func(*homeWorld){
		"cancel":      func(w *homeWorld) { w.Must(Command{MoveCopy: &MoveCopy{App: "db", Host: "box1"}}) },
		"lost target": func(w *homeWorld) { w.lose("box2") },
	} {
		for steps := range 4 {
			t.Run(fmt.Sprint(name, steps), func(t *testing.T) {
				w := newHomeWorld(t, NewApp("files", 2, lends), NewApp("web", 1, borrows("files")), NewApp("db", 1, with("web"), ownVolume(intent.Volume{})))
				w.Must(Command{MoveCopy: &MoveCopy{App: "web", Host: "box2"}})
				for range steps {
					w.round()
				}
				late := Decide(w.State, w.obs)
				end(w)
				for _, c := range late.Commands {
					if name == "cancel" && c.Sweep == nil && w.Apply(c).Changed {
						t.Errorf("a command of the cancelled move was accepted: %s", describe(c))
					}
				}
				if w.expectGroup("web", "box1"); len(w.State.Transfers()) > 0 {
					t.Errorf("transfers are left: %+v", w.State.Transfers())
				}
			})
		}
	}
}

func TestGroupWaitsForARunningJobBeforeItMoves(t *testing.T) {
	w := newHomeWorld(t, NewApp("files", 1, lends), NewApp("job", 0, borrows("files"), func(a *intent.App) { a.Count, a.Once = nil, true }))
	w.Must(Command{MoveCopy: &MoveCopy{App: "files", Host: "box2"}})
	w.expectGroup("files", "box1")
	expectText(t, w.statusOf("files").Group.Why, "waits until job/0 has finished its run")
	w.Must(Command{RecordRuns: &RecordRuns{Runs: []RunRecord{{App: "job", Of: w.App("job").Job.Run.Index, Host: "box1", Outcome: RunDone}}}})
	if w.settle(); w.hostOf("files") != "box2" || w.hostOf("job") != "" {
		t.Errorf("the copies are %+v", w.State.Placements())
	}
}

func TestColocatedAppsStartWithEmptyVolumesOnlyIfAllAllowIt(t *testing.T) {
	empty := ownVolume(intent.Volume{OnLoss: intent.OnLossEmpty})
	w := newHomeWorld(t, NewApp("a", 1, empty), NewApp("b", 0, with("a"), ownVolume(intent.Volume{})), NewApp("c", 1, with("a")))
	w.Put(NewApp("b", 1, with("a"), ownVolume(intent.Volume{})))
	w.settle()
	w.lose("box1")
	w.expectGroup("a", "box1")
	w.Put(NewApp("b", 0, with("a"), empty))
	w.expectGroup("a", "box2")
	w.Must(Command{RemoveHost: &RemoveHost{Name: "box1", ID: "id-box1"}})
	w.Must(Command{RemoveHost: &RemoveHost{Name: "box2", ID: "id-box2"}})
	w.expectGroup("a", "box3")
}

func TestColocatedAppsWithDataOnARemovedHostWaitForAManualMove(t *testing.T) {
	for _, move := range []MoveCopy{{Empty: true}, {Restore: true}} {
		w := newHomeWorld(t, NewApp("files", 1, lends), NewApp("web", 1, borrows("files")), NewApp("db", 1, with("web"), ownVolume(intent.Volume{})))
		w.Must(Command{RemoveHost: &RemoveHost{Name: "box1", ID: "id-box1"}})
		if w.settle(); len(w.State.Placements()) > 0 {
			t.Fatalf("copies run without the data: %+v", w.State.Placements())
		}
		expectText(t, w.statusOf("web").Copies[0].Why, "needs the data of db/0 in its group db, files, web, and waits for box1")
		expectText(t, w.Refuse(RejectConflict, Command{MoveCopy: &MoveCopy{App: "web", Host: "box2"}}), "ganglion why web")
		move.App, move.Host = "web", "box3"
		w.Must(Command{MoveCopy: &move})
		w.expectGroup("web", "box3")
	}
}

// All members stop for a restore. On another host each waits for a source of its own data.
func TestGroupIsRestoredTogether(t *testing.T) {
	w := newHomeWorld(t, NewApp("files", 1, lends), NewApp("web", 1, borrows("files")), NewApp("db", 1, with("web"), ownVolume(intent.Volume{})))
	restore := func(app, host string) {
		w.Must(Command{MoveCopy: &MoveCopy{App: app, Host: host, Source: Source{Target: "offsite", Snapshot: "1a2b"}}})
	}
	before, _ := w.App("db").DataLocation(0)
	restore("files", "box1")
	w.round()
	if web, _ := w.State.Placement(CopyKey{App: "web"}); !web.Stopped || len(w.State.Transfers()) != 1 {
		t.Fatalf("during the restore the borrower is %+v", web)
	}
	w.expectGroup("web", "box1")
	files, _ := w.App("files").DataLocation(0)
	if after, _ := w.App("db").DataLocation(0); after.Data != before.Data || files.Data.Origin != DataMoved {
		t.Errorf("db has %+v, and files %+v", after.Data, files.Data)
	}

	w.lose("box1")
	restore("files", "box2")
	w.expectGroup("web", "box1")
	expectText(t, w.statusOf("web").Group.Why, "waits for the data of db/0")
	restore("db", "box2")
	w.expectGroup("web", "box2")
}

func TestGroupMembersAreMirroredToTheSameHosts(t *testing.T) {
	mirrored := ownVolume(intent.Volume{Mirror: &intent.Mirror{}})
	w := newHomeWorld(t, NewApp("m", 2, lends, mirrored), NewApp("z", 1, with("m"), mirrored))
	w.Put(NewApp("a", 1, with("m"), mirrored))
	for _, want := range []string{"box2", "box3"} {
		w.settle()
		for _, h := range w.State.DataLocationsOf(w.State.ColocationGroup("m")) {
			if len(h.Holders) == 0 || h.Holders[0].Host != want {
				t.Fatalf("%s has the holders %+v, want %s", h.Key(), h.Holders, want)
			}
		}
		w.lose(want)
	}
}

// A copy with missing data keeps its holders. If the group followed them, each decision could choose
// another successor, and each change would set a mirror aside.
func TestColocatedAppsDoNotFollowTheMirrorHostOfACopyWithMissingData(t *testing.T) {
	mirrored := ownVolume(intent.Volume{Mirror: &intent.Mirror{}})
	w := newHomeWorld(t, NewApp("a", 1, mirrored), NewApp("z", 1, with("a"), mirrored))
	gone, _ := w.App("a").DataLocation(0)
	w.Must(Command{RecordData: &StoreDataCheckpoints{Checkpoints: []CopyCheckpoint{
		{Copy: CopyKey{App: "a"}, Data: gone.Data.ID, Checkpoint: Checkpoint{Serial: gone.Checkpoint.Serial + 1, Filled: "volumes/own", Missing: "volumes/own"}},
	}}})
	first := gone.Holders[0].Host
	w.lose(first)
	w.settle()
	w.revive(first)
	w.settle()
	if h, _ := w.App("z").DataLocation(0); h.Holders[0].Host == first {
		t.Errorf("z has gone back to %s: %+v", first, h.Holders)
	}
}

func TestAppJoinsAndLeavesAColocatedGroup(t *testing.T) {
	own := ownVolume(intent.Volume{})
	w := newHomeWorld(t, NewApp("files", 1, lends, onHost("box1")), NewApp("web", 3), NewApp("db", 1, own, onHost("box2")))
	w.Put(NewApp("files", 1, lends), NewApp("db", 1, own), NewApp("web", 3, borrows("files")))
	w.expectGroup("web", "box1")

	join := put(NewApp("db", 1, own, with("web")))
	expectText(t, w.Refuse(RejectConflict, join), "group db, files, web must run on one host, but has data on several; first run: ganglion move files/0 box2")
	w.Must(Command{MoveCopy: &MoveCopy{App: "files", Host: "box2"}})
	w.settle()
	w.Must(join)
	w.expectGroup("db", "box2")

	web, _ := w.State.Placement(CopyKey{App: "web"})
	web.Host = "box3"
	expectText(t, w.Refuse(RejectConflict, Command{Place: &UpdatePlacements{Put: []Placement{web}}}), "web/0 would run on host box3, and the data is on box2")
	w.Put(NewApp("web", 3, onHost("box3")), NewApp("db", 1, own))
	if w.settle(); !slices.Equal(hostsOf(w.State, &ColocationGroup{Apps: []string{"web"}}), []string{"box3"}) || w.State.ColocationGroup("web") != nil {
		t.Errorf("after it has left its group, web has %+v", w.State.PlacementsOf("web"))
	}
}

func TestVolumeOwnerOutlivesAppsThatMountIt(t *testing.T) {
	unshared := func(a *intent.App) { a.Volumes = map[string]intent.Volume{"up": {Path: "/up"}} }
	inSet := func(set string, prune bool, apps ...intent.App) Command {
		c := put(apps...)
		c.PutIntents.Set, c.PutIntents.Prune = set, prune
		return c
	}
	w := newHomeWorld(t)
	w.Must(inSet("shop", false, NewApp("files", 1, unshared)))
	w.settle()
	files, web := NewApp("files", 1, lends), NewApp("web", 1, borrows("files"))
	expectText(t, w.Refuse(RejectConflict, inSet("shop", false, web)), "keep that volume with shared = true")
	w.Must(inSet("shop", false, files))
	expectText(t, w.Refuse(RejectConflict, inSet("wiki", false, web)), "a group belongs to one set")
	w.Must(inSet("shop", false, web))

	// The lender's new version fails, and its stable one does not share.
	w.round()
	o, p := w.obs.Hosts["box1"], w.State.PlacementsOf("files")[0]
	o.Copies[p.Key()], o.SliceIndex = CopyObs{CopyFacts: CopyFacts{Version: p.Version, Generation: p.Generation, State: CopyFailed, Failed: true}}, w.Index
	w.obs.Hosts["box1"] = o
	for _, c := range Decide(w.State, w.obs).Commands {
		w.Must(c)
	}
	if r := w.App("files").Rollout; r.Outcome != OutcomeHeld || !strings.Contains(r.Reason, "cannot roll back app files: app web needs volume") {
		t.Errorf("its rollout is %+v", r)
	}
	for _, c := range []Command{
		{DeleteApp: &DeleteApp{Name: "files"}}, {Rollback: &Rollback{App: "files"}},
		inSet("shop", true, web), inSet("shop", false, NewApp("files", 1, unshared)),
	} {
		expectText(t, w.Refuse(RejectConflict, c), `app web needs volume "up" of app files`)
	}
	if w.Must(inSet("shop", true)); len(w.State.Apps()) > 0 || w.State.ColocationGroup("web") != nil {
		t.Errorf("left are %+v", w.State.Apps())
	}
}

func TestAppThatSharesItsNetworkNamespaceUpdatesWithoutAnExtraCopy(t *testing.T) {
	network := func(name string) shape { return func(a *intent.App) { a.Run.Network = name } }
	w := newHomeWorld(t, NewApp("vpn", 1, network("none")), NewApp("web", 1, network("app:vpn")))
	w.Put(NewApp("vpn", 1, network("none"), takesCPU(1)))
	for range 6 {
		if w.round(); len(w.State.PlacementsOf("vpn")) != 1 {
			t.Fatalf("vpn has %+v", w.State.PlacementsOf("vpn"))
		}
	}
	if vpn := w.App("vpn"); vpn.Stable != vpn.Version {
		t.Errorf("its rollout is %+v", vpn.Rollout)
	}
}

func TestSwitchToASharedVolumeIsReportedAsHidingACopysOwnFiles(t *testing.T) {
	a := App{Spec: NewApp("web", 2, func(a *intent.App) { a.Volumes = map[string]intent.Volume{"up": {Path: "/up"}} })}
	a.Homes = []Home{{N: 0, Checkpoint: Checkpoint{Filled: "volumes/up"}}, {N: 1, Checkpoint: Checkpoint{Filled: "volumes/up"}}}
	for want, next := range map[string]shape{
		"[app web would see the files of files in /up, and no longer its own]": borrows("files"),
		"[web/1 would see the files of web/0 in /up, and no longer its own]":   lends,
	} {
		expectText(t, fmt.Sprint(VolumesDetachedBySpec(a, NewApp("web", 2, next))), want)
	}
}

// BenchmarkGroupsAtRest decides on meshes whose apps are all in groups of three.
func BenchmarkGroupsAtRest(b *testing.B) {
	for _, groups := range []int{100, 1000} {
		w := &homeWorld{World: NewWorld(b), obs: Observations{Settled: true, Hosts: map[string]HostObs{}}}
		for i := range 20 {
			w.Enrol(fmt.Sprint("box", i))
			w.obs.Hosts[fmt.Sprint("box", i)] = HostObs{Alive: true, Reported: true, HostFacts: HostFacts{CPU: 4, Memory: 8 << 30}}
		}
		var apps []intent.App
		for i := range groups {
			files := fmt.Sprint("files", i)
			apps = append(apps, NewApp(files, 1, lends), NewApp(fmt.Sprint("web", i), 1, borrows(files)), NewApp(fmt.Sprint("db", i), 1, with(files)))
		}
		w.Put(apps...)
		w.settle()
		b.Run(fmt.Sprint(groups), func(b *testing.B) {
			for b.Loop() {
				Decide(w.State, w.obs)
			}
		})
	}
}

func TestMoveOfAGroupEndsWhenItsHostIsRemoved(t *testing.T) {
	w := newHomeWorld(t, NewApp("files", 1, lends), NewApp("web", 1, borrows("files")))
	w.Must(Command{MoveCopy: &MoveCopy{App: "web", Host: "box2"}})
	w.Must(Command{RemoveHost: &RemoveHost{Name: "box1", ID: "id-box1"}})
	if w.settle(); len(w.State.Transfers()) > 0 || len(w.State.Placements()) > 0 {
		t.Errorf("the transfers are %+v, and the copies %+v", w.State.Transfers(), w.State.Placements())
	}
}
