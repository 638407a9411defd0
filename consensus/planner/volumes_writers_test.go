package planner

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

const mountedPath = "/srv/up"

// writerWorld is a homeWorld at the newest level, whose hosts have mountedPath. The copies of the app "db" write to their
// directory in each round, if writes is set.
type writerWorld struct {
	*homeWorld
	writes   bool
	dirs     map[string]map[CopyKey]int // by host: the last write in each directory
	incoming map[uint64]int             // by transfer: the last write that the target has
	last     map[CopyKey]int            // the last write that must be in the directory of a running copy
	most     int                        // the most copies of db that were placed at once
}

func newWriterWorld(t *testing.T, storage Storage, writes bool, apps ...intent.App) *writerWorld {
	w := &writerWorld{
		homeWorld: newHomeWorld(t), writes: writes,
		dirs: map[string]map[CopyKey]int{}, incoming: map[uint64]int{}, last: map[CopyKey]int{},
	}
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: WriterLevel}})
	for name := range w.obs.Hosts {
		w.dirs[name] = map[CopyKey]int{}
		w.setStorage(name, storage)
	}
	w.Put(apps...)
	w.settle()
	return w
}

func (w *writerWorld) change(host string, f func(*HostObs)) {
	o := w.obs.Hosts[host]
	f(&o)
	w.obs.Hosts[host] = o
}

func (w *writerWorld) setStorage(host string, storage Storage) {
	w.change(host, func(o *HostObs) {
		o.CanUser = true
		o.Paths = &HostPathsObs{Allowed: HostPaths{"/srv"}, Found: []HostPath{{Path: mountedPath, Readable: true, Writable: true, Storage: storage}}}
	})
}

// round lets the copies write and the transfers copy, and then commits one decision.
func (w *writerWorld) round() Decision {
	w.T.Helper()
	copies := w.State.PlacementsOf("db")
	w.most = max(w.most, len(copies))
	for _, p := range copies {
		if !w.obs.Hosts[p.Host].Alive {
			delete(w.last, p.Key()) // the files of a lost host may stay behind
			continue
		}
		if n, arrived := w.incoming[p.FilesFrom]; arrived {
			w.dirs[p.Host][p.Key()] = n
			delete(w.incoming, p.FilesFrom)
		}
		if p.Stopped || !w.writes {
			continue
		}
		if n, known := w.last[p.Key()]; known && w.dirs[p.Host][p.Key()] != n {
			w.T.Fatalf("%s has written %d, and finds %d on %s", p.Key(), n, w.dirs[p.Host][p.Key()], p.Host)
		}
		w.dirs[p.Host][p.Key()], w.last[p.Key()] = int(w.Index), int(w.Index)
	}
	for _, x := range w.State.Transfers() {
		w.incoming[x.ID] = w.dirs[x.From][x.Key()]
	}
	for host, dirs := range w.dirs {
		w.change(host, func(o *HostObs) {
			o.Files = map[CopyKey]bool{}
			for key := range dirs {
				o.Files[key] = true
			}
		})
	}
	return w.homeWorld.round()
}

func (w *writerWorld) settle() Decision {
	w.T.Helper()
	for range 100 {
		before := w.State
		if d := w.round(); w.State == before {
			return d
		}
	}
	for range 4 {
		for _, c := range w.round().Commands {
			text, _ := json.Marshal(c)
			w.T.Logf("%s", text)
		}
	}
	w.T.Fatal("the mesh does not come to rest")
	return Decision{}
}

func (w *writerWorld) drain(host string, mayStop bool) Decision {
	w.Must(Command{SetDrain: &SetDrain{Host: host, Drain: DrainDraining, MayStop: mayStop}})
	return w.settle()
}

func (w *writerWorld) onlyHost() string {
	w.T.Helper()
	copies := w.State.PlacementsOf("db")
	if len(copies) != 1 {
		w.T.Fatalf("db has the copies %+v", copies)
	}
	return copies[0].Host
}

func mounting(m intent.Mount) func(*intent.App) {
	m.Host = mountedPath
	return func(a *intent.App) { a.Mounts = map[string]intent.Mount{"/data": m} }
}

func atVersion(v string) func(*intent.App) {
	return func(a *intent.App) { a.Run.Env = map[string]string{"V": v} }
}

func borrowing(readOnly bool) func(*intent.App) {
	return func(a *intent.App) {
		a.Volumes = map[string]intent.Volume{"data": {From: "lender", Path: "/data", ReadOnly: readOnly}}
	}
}

func lenderApp() intent.App {
	return NewApp("lender", 1, func(a *intent.App) { a.Volumes = map[string]intent.Volume{"data": {Shared: true, Path: "/data"}} })
}

func TestOnlyAppsThatWriteNoDataGetACopyBeyondTheirCount(t *testing.T) {
	plain := func(*intent.App) {}
	startFirst := func(a *intent.App) { a.Update.Order = intent.OrderStartFirst }
	blueGreen := func(a *intent.App) { a.Update.Strategy = intent.StrategyBlueGreen }
	canary := func(a *intent.App) { a.Update.Canary = 1 }
	for name, c := range map[string]struct {
		data, update func(*intent.App)
		storage      Storage
		files        bool
		count, most  int
	}{
		"no data":                     {data: plain, update: plain, count: 1, most: 2},
		"read-only volume":            {data: borrowing(true), update: plain, count: 1, most: 2},
		"read-only mount":             {data: mounting(intent.Mount{ReadOnly: true}), update: plain, count: 1, most: 2},
		"socket":                      {data: mounting(intent.Mount{}), storage: StorageNone, update: plain, count: 1, most: 2},
		"borrowed volume":             {data: borrowing(false), update: plain, count: 1, most: 1},
		"borrowed volume, two copies": {data: borrowing(false), update: plain, count: 2, most: 2},
		"borrowed, start-first":       {data: borrowing(false), update: startFirst, count: 1, most: 2},
		"borrowed, blue-green":        {data: borrowing(false), update: blueGreen, count: 1, most: 1},
		"mount":                       {data: mounting(intent.Mount{}), update: plain, count: 1, most: 1},
		"mount, canary":               {data: mounting(intent.Mount{}), update: canary, count: 1, most: 1},
		"mount, start-first":          {data: mounting(intent.Mount{}), update: startFirst, count: 1, most: 2},
		"mounts, blue-green":          {data: mounting(intent.Mount{}), update: blueGreen, count: 2, most: 2},
		"network mount":               {data: mounting(intent.Mount{}), storage: StorageNetwork, update: plain, count: 1, most: 1},
		"mount of the same files":     {data: mounting(intent.Mount{SameOnAllHosts: true}), update: plain, count: 1, most: 1},
		"files":                       {data: plain, files: true, update: plain, count: 1, most: 1},
		"files, blue-green":           {data: plain, files: true, update: blueGreen, count: 1, most: 1},
		"files, start-first":          {data: plain, files: true, update: startFirst, count: 1, most: 2},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWriterWorld(t, c.storage, c.files, lenderApp(), NewApp("db", c.count, c.data, c.update))
			w.Put(NewApp("db", c.count, c.data, c.update, atVersion("2")))
			w.settle()
			if a := w.App("db"); a.Stable != a.Version || w.most != c.most {
				t.Errorf("it had %d copies at once, want %d; the rollout is %+v", w.most, c.most, a.Rollout)
			}
		})
	}
}

func TestSurgeCopyStartsBesideTheMountedFilesAndInAnUnusedDirectory(t *testing.T) {
	startFirst := func(a *intent.App) { a.Update.Order = intent.OrderStartFirst }
	w := newWriterWorld(t, StorageLocal, false, NewApp("db", 1, mounting(intent.Mount{}), startFirst))
	home := w.onlyHost()
	w.dirs[w.other(home)][CopyKey{App: "db", N: 1}] = 1
	w.Put(NewApp("db", 1, mounting(intent.Mount{}), startFirst, atVersion("2")))
	w.round()
	if p, ok := w.State.Placement(CopyKey{App: "db", N: 2}); !ok || !p.Surge || p.Host != home {
		t.Errorf("db runs on %s, and has the copies %+v", home, w.State.PlacementsOf("db"))
	}
}

func TestWritableMountKeepsACopyOnItsHost(t *testing.T) {
	db := func(count int) intent.App { return NewApp("db", count, mounting(intent.Mount{})) }
	singleton := db(1)
	singleton.Count, singleton.Singleton = nil, true
	grouped, cache := db(1), db(1)
	grouped.Place.With = []string{"web"}
	withData(intent.OnLossEmpty)(&cache)
	for name, app := range map[string]intent.App{"plain": db(1), "singleton": singleton, "group": grouped, "with a cache": cache} {
		t.Run(name, func(t *testing.T) {
			w := newWriterWorld(t, StorageLocal, false, app, NewApp("web", 1))
			home := w.onlyHost()
			w.lose(home)
			if w.settle(); w.onlyHost() != home {
				t.Errorf("it has left its lost host %s for %s", home, w.onlyHost())
			}
			w.revive(home)
			w.settle()
			d := w.drain(home, false)
			if w.onlyHost() != home || !strings.Contains(fmt.Sprint(d.Stays), "same_on_all_hosts") {
				t.Errorf("a drain of %s has left it on %s, and says %v", home, w.onlyHost(), d.Stays)
			}
			if moves, _ := Evacuation(w.State, w.obs, home); len(moves) > 0 {
				t.Errorf("drain --move-data would begin %+v", moves)
			}
			if plan := PlanDataEvacuation(w.State, w.obs, home); len(plan.Stay) == 0 && !app.BeginsEmpty() {
				t.Error("remove would not refuse")
			}
			if w.drain(home, true); len(w.State.PlacementsOf("db")) > 0 {
				t.Errorf("drain --yes has left %+v", w.State.PlacementsOf("db"))
			}
			w.Must(Command{SetDrain: &SetDrain{Host: home, Drain: DrainNone}})
			if w.settle(); w.onlyHost() != home {
				t.Errorf("after the drain it runs on %s, and its files are on %s", w.onlyHost(), home)
			}
		})
	}

	w := newWriterWorld(t, StorageLocal, false, db(1))
	home := w.onlyHost()
	w.Put(db(0))
	w.settle()
	w.Put(NewApp("load", 1, func(a *intent.App) { a.Place.Host = home }))
	w.settle()
	w.Put(db(1))
	if w.settle(); w.onlyHost() != home {
		t.Errorf("after a count of 0 it runs on %s, and its files are on %s", w.onlyHost(), home)
	}
	if WhyNoOtherHostFits(w.State, w.obs, CopyKey{App: "db"}) == "" {
		t.Error("a reflex may evict it")
	}
	w.Must(Command{MoveCopy: &MoveCopy{App: "db", Host: w.other(home), LeavesFiles: true}})
	if w.settle(); w.onlyHost() != w.other(home) || w.most != 1 {
		t.Errorf("after move --empty it runs on %s, and had %d copies", w.onlyHost(), w.most)
	}
}

func TestMountWithoutLocalFilesGivesNoHome(t *testing.T) {
	for name, c := range map[string]struct {
		mount   intent.Mount
		storage Storage
	}{
		"read-only": {mount: intent.Mount{ReadOnly: true}}, "declared": {mount: intent.Mount{SameOnAllHosts: true}},
		"socket": {storage: StorageNone}, "network": {storage: StorageNetwork},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWriterWorld(t, c.storage, false, NewApp("db", 1, mounting(c.mount)))
			first := w.onlyHost()
			w.lose(first)
			w.change(first, func(o *HostObs) { o.Paths = nil }) // as for a new leader
			if w.settle(); w.onlyHost() == first {
				t.Error("it waits for its lost host")
			}
		})
	}
}

func TestCopyLeavesANetworkFileSystemOnlyForAHostThatHasIt(t *testing.T) {
	w := newWriterWorld(t, StorageNetwork, false, NewApp("db", 1, mounting(intent.Mount{})))
	first := w.onlyHost()
	unmounted := w.other(first)
	w.setStorage(unmounted, StorageLocal)
	if w.drain(first, false); w.onlyHost() == first || w.onlyHost() == unmounted || w.most != 1 {
		t.Errorf("it went from %s to %s, with %d copies; %s has a local directory", first, w.onlyHost(), w.most, unmounted)
	}
}

func TestDeclaringAMountTheSameOnAllHostsRestartsNothing(t *testing.T) {
	w := newWriterWorld(t, StorageLocal, false, NewApp("db", 1, mounting(intent.Mount{})))
	before := w.State.PlacementsOf("db")[0]
	w.Put(NewApp("db", 1, mounting(intent.Mount{SameOnAllHosts: true})))
	if w.settle(); w.State.PlacementsOf("db")[0].Generation != before.Generation {
		t.Error("it was restarted")
	}
	if w.drain(before.Host, false); w.onlyHost() == before.Host {
		t.Error("it stays in a drain")
	}
}

func TestNoticeNamesOnlyStoredAppsThatGainAHome(t *testing.T) {
	w := &writerWorld{homeWorld: newHomeWorld(t)}
	for name := range w.obs.Hosts {
		w.setStorage(name, StorageLocal)
	}
	w.Put(NewApp("stored", 1, mounting(intent.Mount{})), NewApp("reader", 1, mounting(intent.Mount{ReadOnly: true})))
	w.settle()
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: WriterLevel}})
	w.Put(NewApp("new", 1, mounting(intent.Mount{})))
	w.settle()
	for _, st := range Status(w.State, w.obs) {
		if (st.NewMountHome == mountedPath) != (st.App == "stored") {
			t.Errorf("%s has the new home %q", st.App, st.NewMountHome)
		}
	}
	w.Must(Command{Dismiss: &DismissAppWarnings{App: "stored", MountHome: true}})
	if _, st := w.why("stored"); st.NewMountHome != "" {
		t.Error("dismiss has not ended the notice")
	}
}

// fileWriters returns the shapes of an app "db" that writes to its directory, each with the apps that it needs.
func fileWriters() map[string][]intent.App {
	singleton := NewApp("db", 1)
	singleton.Count, singleton.Singleton = nil, true
	return map[string][]intent.App{
		"plain": {NewApp("db", 1)}, "two copies": {NewApp("db", 2)}, "singleton": {singleton},
		"group":           {NewApp("db", 1, func(a *intent.App) { a.Place.With = []string{"web"} }), NewApp("web", 1)},
		"group with data": {NewApp("db", 1, borrowing(true)), lenderApp()},
	}
}

func TestPlannedMovesTakeTheFilesOfACopyAlong(t *testing.T) {
	moves := map[string]func(w *writerWorld, from string){
		"move": func(w *writerWorld, from string) {
			w.Must(Command{MoveCopy: &MoveCopy{App: "db", Host: w.other(from)}})
		},
		"move while stopped": func(w *writerWorld, from string) {
			w.Must(Command{SetRunning: &SetRunning{App: "db", Stopped: true}})
			w.settle()
			w.Must(Command{MoveCopy: &MoveCopy{App: "db", Host: w.other(from)}})
			w.settle()
			w.Must(Command{SetRunning: &SetRunning{App: "db"}})
		},
		"drain": func(w *writerWorld, from string) {
			w.drain(from, false)
			evacuation, _ := Evacuation(w.State, w.obs, from)
			for _, move := range evacuation {
				w.Must(Command{MoveCopy: &move})
			}
		},
		"eviction": func(w *writerWorld, from string) {
			if w.Evict(from, "db", nil).Err != nil {
				w.Must(Command{MoveCopy: &MoveCopy{App: "db", Host: w.other(from)}}) // a reflex cannot evict a group
			}
		},
	}
	for shape, apps := range fileWriters() {
		for name, move := range moves {
			t.Run(shape+"/"+name, func(t *testing.T) {
				w := newWriterWorld(t, StorageLocal, true, apps...)
				from := w.hostOf("db")
				move(w, from)
				w.settle()
				if _, st := w.why("db"); w.hostOf("db") == from || st.State != AppSteady || w.most != apps[0].Copies() {
					t.Errorf("it went from %s to %s with %d copies, and is %s: %s", from, w.hostOf("db"), w.most, st.State, st.Why)
				}
			})
		}
	}
}

// The mesh remembers the host that a copy was evicted from. That must not abort each transfer of a later move to that host.
func TestFilesCanReturnToTheHostOfAnEviction(t *testing.T) {
	for _, shape := range []string{"plain", "singleton"} {
		for _, stopped := range []bool{false, true} {
			w := newWriterWorld(t, StorageLocal, true, fileWriters()[shape]...)
			first := w.hostOf("db")
			if err := w.Evict(first, "db", nil).Err; err != nil {
				t.Fatal(err)
			}
			w.settle()

			w.Must(Command{SetRunning: &SetRunning{App: "db", Stopped: stopped}})
			w.settle()
			w.Must(Command{MoveCopy: &MoveCopy{App: "db", Host: first}})
			if w.settle(); w.hostOf("db") != first {
				t.Errorf("%s, stopped %t: it is on %s, want %s", shape, stopped, w.hostOf("db"), first)
			}
		}
	}
}

func TestCopyReturnsToItsFilesAfterACountOfZero(t *testing.T) {
	w := newWriterWorld(t, StorageLocal, true, NewApp("db", 1))
	first := w.hostOf("db")
	w.Put(NewApp("db", 0))
	w.settle()

	w.drain(first, false)
	w.Put(NewApp("db", 1))
	w.settle()
	w.Must(Command{SetDrain: &SetDrain{Host: first, Drain: DrainNone}})
	if w.settle(); w.onlyHost() != first {
		t.Errorf("it is on %s, and its files are on %s", w.onlyHost(), first)
	}
}

func TestJobFindsItsFilesInEachRun(t *testing.T) {
	job := func(version string, change ...func(*intent.App)) intent.App {
		a := NewApp("db", 1, append(change, atVersion(version))...)
		a.Count, a.Once = nil, true
		return a
	}
	finish := func(w *writerWorld) {
		run := RunRecord{App: "db", Of: w.App("db").Job.Run.Index, Outcome: RunDone}
		w.Must(Command{RecordRuns: &RecordRuns{Runs: []RunRecord{run}}})
		w.settle()
	}
	w := newWriterWorld(t, StorageLocal, true, job("1"))
	first := w.onlyHost()
	finish(w)

	w.drain(first, false)
	second := w.onlyHost()
	if h, _ := w.State.Host(first); second == first || h.Drain != DrainDrained || w.App("db").Job.Active() {
		t.Fatalf("after the drain of %+v it is on %s: %+v", h, second, w.App("db").Job)
	}
	w.Must(Command{SetDrain: &SetDrain{Host: first, Drain: DrainNone}})
	w.Put(job("2"))
	if w.settle(); w.onlyHost() != second {
		t.Errorf("its second run is on %s, and its files are on %s", w.onlyHost(), second)
	}
	finish(w)

	w.Put(job("3", func(a *intent.App) { a.Place.Host = first }))
	w.settle()
	if p, _ := w.State.Placement(CopyKey{App: "db"}); p.Host != first || p.Stopped || p.Version != w.App("db").Version {
		t.Errorf("its third run is %+v", p)
	}
}

func TestCountOfZeroLetsTheHandoverOfFilesEnd(t *testing.T) {
	w := newWriterWorld(t, StorageLocal, true, NewApp("db", 1))
	key, to := CopyKey{App: "db"}, w.other(w.onlyHost())
	w.Must(Command{MoveCopy: &MoveCopy{App: "db", Host: to}})
	for x := (Transfer{}); !x.Final; x, _ = w.State.Transfer(key) {
		w.round()
	}

	w.Put(NewApp("db", 0))
	if w.round(); w.onlyHost() != to {
		t.Fatalf("it is on %s", w.onlyHost())
	}
	for _, c := range Decide(w.State, w.obs).Commands { // the new host still reports the transfer
		w.Must(c)
	}
	w.onlyHost()
	w.settle()
	w.Put(NewApp("db", 1))
	if w.settle(); w.onlyHost() != to {
		t.Errorf("it is on %s, and its files are on %s", w.onlyHost(), to)
	}
}

func TestFilesDoNotKeepACopyOnALostHost(t *testing.T) {
	for shape, apps := range fileWriters() {
		if shape == "group with data" {
			continue
		}
		t.Run(shape, func(t *testing.T) {
			w := newWriterWorld(t, StorageLocal, true, apps...)
			from := w.hostOf("db")
			w.Must(Command{MoveCopy: &MoveCopy{App: "db", Host: w.other(from)}})
			w.round() // the transfer begins
			w.lose(from)
			if w.settle(); w.hostOf("db") == from {
				t.Error("it waits for its lost host")
			}
		})
	}
}

func TestCopyStaysIfItsFilesCannotMove(t *testing.T) {
	for shape, apps := range fileWriters() {
		if shape == "group with data" {
			continue
		}
		t.Run(shape, func(t *testing.T) {
			w := newWriterWorld(t, StorageLocal, true, apps...)
			before, _ := w.State.Placement(CopyKey{App: "db"})
			w.Must(Command{SetDrain: &SetDrain{Host: before.Host, Drain: DrainDraining}})
			w.round()
			transfer, _ := w.State.Transfer(before.Key())
			w.change(transfer.To, func(o *HostObs) {
				o.Transfers = map[uint64]TransferObs{transfer.ID: {Why: "no space left"}}
			})
			for _, c := range Decide(w.State, w.obs).Commands {
				w.Must(c)
			}
			d := w.settle()
			if p, _ := w.State.Placement(before.Key()); p.Generation != before.Generation || !strings.Contains(fmt.Sprint(d.Stays), "no space left") {
				t.Errorf("it was %+v, is %+v, and the drain says %v", before, p, d.Stays)
			}

			w.drain(before.Host, true)
			if p, placed := w.State.Placement(before.Key()); placed {
				t.Errorf("after drain --yes it runs on %s", p.Host)
			}
			w.Must(Command{SetDrain: &SetDrain{Host: before.Host, Drain: DrainNone}})
			if w.settle(); w.hostOf("db") != before.Host {
				t.Errorf("after the drain it runs on %q", w.hostOf("db"))
			}
		})
	}
}

func TestCopyWithFilesStaysUntilAllHostsCanMoveThem(t *testing.T) {
	w := &writerWorld{homeWorld: newHomeWorld(t, NewApp("db", 1))}
	from := w.hostOf("db")
	w.dirs, w.incoming = map[string]map[CopyKey]int{from: {{App: "db"}: 1}, "box2": {}, "box3": {}}, map[uint64]int{}
	w.change(w.other(from), func(o *HostObs) { o.LevelsBehind = 1 })
	if d := w.drain(from, true); w.onlyHost() != from || !strings.Contains(fmt.Sprint(d.Stays), "upgraded") {
		t.Errorf("it is on %s, and the drain says %v", w.onlyHost(), d.Stays)
	}
	w.change(w.other(from), func(o *HostObs) { o.LevelsBehind = 0 })
	if w.settle(); w.onlyHost() == from {
		t.Error("it stays after the upgrade")
	}
}

// Operations and lost hosts interrupt each other at random. writerWorld.round checks the files of each running copy.
func TestFilesOfACopySurviveRandomOperations(t *testing.T) {
	shapes := []string{"plain", "two copies", "singleton", "group", "group with data"}
	for _, seed := range seeds(t, histories) {
		rnd := rand.New(rand.NewPCG(uint64(seed), 7))
		apps := fileWriters()[shapes[rnd.IntN(len(shapes))]]
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := newWriterWorld(t, StorageLocal, true, apps...)
			hosts := []string{"box1", "box2", "box3"}
			for i, host := range hosts {
				w.change(host, func(o *HostObs) { o.Memory = int64(i+1) * 4 << 30 })
			}
			for step := range 30 {
				w.operate(rnd, hosts[rnd.IntN(len(hosts))], apps[0], step)
				for range rnd.IntN(5) {
					w.round()
				}
				if rnd.IntN(4) == 0 {
					w.settle()
				}
			}

			for _, host := range hosts {
				w.revive(host)
				w.Apply(Command{SetDrain: &SetDrain{Host: host, Drain: DrainNone}})
			}
			w.Apply(Command{SetRunning: &SetRunning{App: "db"}})
			for _, p := range w.State.PlacementsOf("db") { // a move to a host that is too small would wait for ever
				w.Apply(Command{MoveCopy: &MoveCopy{App: "db", N: p.N, Host: p.Host}})
			}
			w.Put(apps[0])
			w.settle()
			if _, st := w.why("db"); st.State != AppSteady || len(w.State.Transfers()) > 0 || w.most > apps[0].Copies() {
				t.Errorf("it is %s (%s), had %d copies, and has the transfers %+v: %+v", st.State, st.Why, w.most, w.State.Transfers(), st.Copies)
			}
		})
	}
}

func (w *writerWorld) operate(rnd *rand.Rand, host string, db intent.App, step int) {
	switch rnd.IntN(12) {
	case 11:
		if !db.Singleton {
			db.Count = new(0)
			w.Put(db)
		}
	case 9:
		if loan := w.Borrow(host, 1); loan.Err == nil {
			w.Apply(Command{Evict: &Evict{App: "db", Host: host, Why: "evicted", Loan: loan.Loan}})
		}
	case 10:
		w.Apply(Command{SetRunning: &SetRunning{App: "db", N: new(rnd.IntN(2)), Stopped: true}})
	case 0, 1:
		w.Apply(Command{MoveCopy: &MoveCopy{App: "db", Host: host}})
	case 2:
		w.Apply(Command{SetDrain: &SetDrain{Host: host, Drain: DrainDraining, MayStop: rnd.IntN(3) == 0}})
	case 3:
		w.Apply(Command{SetDrain: &SetDrain{Host: host, Drain: DrainNone}})
	case 4:
		atVersion(fmt.Sprint(step))(&db)
		db.Resources.Memory = intent.Bytes(1+2*rnd.IntN(3)) << 30 // the largest does not fit on the first host
		w.Put(db)
	case 5:
		w.Apply(Command{SetRunning: &SetRunning{App: "db", Stopped: rnd.IntN(3) == 0}})
	case 6:
		w.Apply(Command{RestartApp: &RestartApp{App: "db"}})
	case 7:
		if !slices.ContainsFunc(w.State.Hosts(), func(h Host) bool { return !w.obs.Hosts[h.Name].Alive }) {
			w.lose(host)
			for key := range w.dirs[host] {
				delete(w.last, key)
			}
		}
	default:
		w.revive(host)
	}
}
