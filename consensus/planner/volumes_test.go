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

// homeWorld is three healthy hosts and an app with a volume.
type homeWorld struct {
	*World
	obs Observations
}

func withData(onLoss string) func(*intent.App) {
	return func(a *intent.App) { a.Volumes = map[string]intent.Volume{"data": {OnLoss: onLoss}} }
}

func newHomeWorld(t *testing.T, apps ...intent.App) *homeWorld {
	w := &homeWorld{World: NewWorld(t), obs: Observations{Settled: true, Hosts: map[string]HostObs{}}}
	for _, name := range []string{"box1", "box2", "box3"} {
		w.Enrol(name)
		w.obs.Hosts[name] = HostObs{Alive: true, Reported: true, HostFacts: HostFacts{CPU: 4, Memory: 8 << 30, PortMin: 20000, PortMax: 21000, Kernel: "boot"}}
	}
	w.Put(apps...)
	w.settle()
	return w
}

// settle lets the mesh converge. Hosts that are up follow their assignments at once.
func (w *homeWorld) settle() Decision {
	w.T.Helper()
	for range 50 {
		before := w.State
		if d := w.round(); w.State == before {
			return d
		}
	}
	w.T.Fatal("the mesh does not come to rest")
	return Decision{}
}

// round lets the hosts that are up follow their assignments, and commits one decision.
func (w *homeWorld) round() Decision {
	w.T.Helper()
	for name, o := range w.obs.Hosts {
		if !o.Alive {
			continue
		}
		slice := w.State.AssignmentsOf(name)
		o.SliceIndex, o.Copies, o.Transfers = slice.Index, map[CopyKey]CopyObs{}, map[uint64]TransferObs{}
		for _, a := range slice.Assignments {
			c := simulatedCopyReport(&a.Placement, CopyObs{})
			c.DataBytes = 120_000_000
			o.Copies[a.Placement.Key()] = c
		}
		for _, x := range slice.Transfers {
			o.Transfers[x.ID] = TransferObs{Synced: true, Done: x.Final || x.Source.Snapshot != ""}
		}
		w.obs.Hosts[name] = o
	}
	w.obs.Leases = simulatedLeases(w.State, w.obs)
	d := Decide(w.State, w.obs)
	for _, c := range d.Commands {
		w.Must(c)
	}
	return d
}

func (w *homeWorld) lose(host string) {
	o := w.obs.Hosts[host]
	o.Alive, o.DownFor, o.ReportAge = false, time.Hour, time.Hour
	w.obs.Hosts[host] = o
}

func (w *homeWorld) revive(host string) {
	o := w.obs.Hosts[host]
	o.Alive, o.DownFor, o.ReportAge = true, 0, 0
	w.obs.Hosts[host] = o
}

func (w *homeWorld) hostOf(app string) string {
	p, _ := w.State.Placement(CopyKey{App: app})
	return p.Host
}

func (w *homeWorld) other(host string) string {
	for _, name := range []string{"box1", "box2", "box3"} {
		if name != host {
			return name
		}
	}
	return ""
}

func (w *homeWorld) why(app string) (string, AppStatus) {
	for _, st := range Status(w.State, w.obs) {
		if st.App == app {
			return st.Copies[0].Why, st
		}
	}
	return "", AppStatus{}
}

// Events that move the copies of other apps do not move a copy with data on its host.
func TestCopyWithDataIsNotMovedAutomatically(t *testing.T) {
	singleton := func(a *intent.App) { a.Count, a.Singleton = nil, true }
	for name, shape := range map[string]func(*intent.App){"replicated": func(*intent.App) {}, "singleton": singleton} {
		t.Run(name, func(t *testing.T) {
			a := NewApp("redis", 1, withData(intent.OnLossWait), shape)
			if name == "singleton" {
				a.Count = nil
			}
			w := newHomeWorld(t, a)
			home := w.hostOf("redis")
			w.lose(home)
			w.settle()
			if why, _ := w.why("redis"); w.hostOf("redis") != home || !strings.Contains(why, "waits for "+home+", which has its data (120 MB)") {
				t.Errorf("lost host: on %s, %q", w.hostOf("redis"), why)
			}
			w.revive(home)
			w.settle()
			if _, st := w.why("redis"); st.State != AppSteady || w.hostOf("redis") != home {
				t.Errorf("host is back: %+v", st)
			}
			w.Must(Command{SetDrain: &SetDrain{Host: home, Drain: DrainDraining}})
			w.settle()
			if p, ok := w.State.Placement(CopyKey{App: "redis"}); ok && p.Host != home {
				t.Errorf("drained host: on %s", p.Host)
			}
			w.Must(Command{SetDrain: &SetDrain{Host: home, Drain: DrainNone}})
			w.settle()
			if _, st := w.why("redis"); st.State != AppSteady || w.hostOf("redis") != home {
				t.Errorf("drain is over: %+v", st)
			}
		})
	}
}

// A copy that has no placement for a while comes back to its data.
func TestUnplacedCopyReturnsToItsData(t *testing.T) {
	w := newHomeWorld(t, NewApp("db", 3, withData(intent.OnLossWait)))
	was := map[int]string{}
	for _, p := range w.State.PlacementsOf("db") {
		was[p.N] = p.Host
	}
	w.Put(NewApp("db", 0, withData(intent.OnLossWait)))
	w.settle()
	w.Put(NewApp("web", 3), NewApp("db", 3, withData(intent.OnLossWait)))
	w.settle()
	for _, p := range w.State.PlacementsOf("db") {
		if p.Host != was[p.N] {
			t.Errorf("%s is on %s, its data on %s", p.Key(), p.Host, was[p.N])
		}
	}
	w.Must(Command{DeleteApp: &DeleteApp{Name: "db"}})
	w.settle()
	w.Put(NewApp("db", 1, withData(intent.OnLossWait)))
	if a := w.App("db"); len(a.Homes) != 0 {
		t.Errorf("a new app has data on %+v", a.Homes)
	}
}

// An app that gets its first volume has its data where its copies run, and is not restarted.
func TestAddingAFirstVolumeRestartsNothing(t *testing.T) {
	w := newHomeWorld(t, NewApp("db", 2))
	before := w.State.PlacementsOf("db")
	w.Put(NewApp("db", 2, withData(intent.OnLossWait)))
	w.settle()
	for i, p := range w.State.PlacementsOf("db") {
		h, ok := w.App("db").DataLocation(p.N)
		if !ok || h.Host != p.Host || p.Generation != before[i].Generation {
			t.Errorf("%+v was %+v; its data is on %+v", p, before[i], h)
		}
	}
	w.Put(NewApp("db", 2))
	if a := w.App("db"); len(a.Homes) != 0 {
		t.Errorf("without a volume its data is on %+v", a.Homes)
	}
}

func TestCopyOfALostHostRestartsWithAnEmptyVolumeIfAllowed(t *testing.T) {
	w := newHomeWorld(t, NewApp("cache", 1, withData(intent.OnLossEmpty)))
	old := w.hostOf("cache")
	w.lose(old)
	w.settle()
	now := w.hostOf("cache")
	h, _ := w.App("cache").DataLocation(0)
	if now == old || h.Host != now || h.Data.Origin != DataEmpty || h.Older == nil || h.Older.Host != old {
		t.Fatalf("on %s, was on %s: %+v", now, old, h)
	}
	if _, st := w.why("cache"); st.Why != "cache/0 began empty on "+now+"; its older data is on "+old || st.Data[0].OlderHost != old {
		t.Errorf("status: %+v", st)
	}
	told := false
	for _, f := range w.State.UnpublishedEvents(0) {
		told = told || f.Copy != nil && f.Copy.From == old && strings.Contains(f.Copy.Why, "older data is on "+old)
	}
	if !told {
		t.Error("no event says where the older data is")
	}
	// The data that it left is never used again.
	w.revive(old)
	w.settle()
	w.lose(now)
	w.settle()
	if again, _ := w.App("cache").DataLocation(0); again.Data.Origin != DataEmpty || again.Data.ID == h.Data.ID {
		t.Errorf("after another loss: %+v, before %+v", again, h)
	}
}

func TestMoveTakesTheDataAlong(t *testing.T) {
	for _, singleton := range []bool{false, true} {
		w := newHomeWorld(t, NewApp("redis", 1, withData(intent.OnLossWait), func(a *intent.App) {
			if singleton {
				a.Count, a.Singleton = nil, true
			}
		}))
		from := w.hostOf("redis")
		to := w.other(from)
		w.Must(Command{MoveCopy: &MoveCopy{App: "redis", Host: to}})
		if list := w.State.AssignmentsOf(to).Transfers; len(list) != 1 || list[0].From != from || list[0].Spec.Name != "redis" {
			t.Errorf("%s is told %+v", to, list)
		}
		if _, st := w.why("redis"); st.Data[0].Moving == nil || st.Data[0].Moving.To != to {
			t.Errorf("status: %+v", st.Data)
		}
		w.settle()
		h, _ := w.App("redis").DataLocation(0)
		if w.hostOf("redis") != to || h.Host != to || h.Data.Origin != DataMoved || len(w.State.Transfers()) != 0 {
			t.Errorf("singleton %v: on %s, want %s: %+v, %+v", singleton, w.hostOf("redis"), to, h, w.State.Transfers())
		}
		if a := w.State.AssignmentsOf(to).Assignments[0]; a.Data != h.Data {
			t.Errorf("%s is told to use %+v", to, a.Data)
		}
	}
}

// A transfer that cannot continue leaves the copy in place, and reports why.
func TestFailedDataTransferLeavesTheCopyInPlace(t *testing.T) {
	w := newHomeWorld(t, NewApp("redis", 1, withData(intent.OnLossWait)))
	from := w.hostOf("redis")
	to := w.other(from)
	w.Must(Command{MoveCopy: &MoveCopy{App: "redis", Host: to}})
	w.lose(to)
	w.settle()
	if _, st := w.why("redis"); w.hostOf("redis") != from || st.State != AppSteady || !strings.Contains(st.Data[0].Stayed, "host "+to+" is lost") {
		t.Errorf("%+v", st)
	}
	w.revive(to)
	w.Must(Command{MoveCopy: &MoveCopy{App: "redis", Host: to}})
	w.Must(Command{MoveCopy: &MoveCopy{App: "redis", Host: from}})
	if w.settle(); w.hostOf("redis") != from {
		t.Error("a move back does not end the move")
	}
}

// After a user removes a copy's home, the copy waits, unless the user allows it to start
// empty.
func TestCopyWaitsAfterItsDataHostIsRemoved(t *testing.T) {
	w := newHomeWorld(t, NewApp("redis", 1, withData(intent.OnLossWait)))
	old := w.hostOf("redis")
	w.lose(old)
	w.Must(Command{RemoveHost: &RemoveHost{Name: old, ID: "id-" + old}})
	delete(w.obs.Hosts, old)
	w.settle()
	if why, _ := w.why("redis"); !strings.Contains(why, "ganglion move redis/0 "+w.other(old)+" --empty") {
		t.Errorf("why %q", why)
	}
	to := w.other(old)
	if why := w.Refuse(RejectConflict, Command{MoveCopy: &MoveCopy{App: "redis", Host: to}}); !strings.Contains(why, "ganglion why redis") {
		t.Errorf("refused: %s", why)
	}
	w.Must(Command{MoveCopy: &MoveCopy{App: "redis", Host: to, Empty: true}})
	w.settle()
	if h, _ := w.App("redis").DataLocation(0); w.hostOf("redis") != to || h.Data.Origin != DataEmpty || h.Older.Host != old {
		t.Errorf("on %s, %+v", w.hostOf("redis"), h)
	}
}

func TestCopyWithoutVolumesMovesOnRequest(t *testing.T) {
	for _, singleton := range []bool{false, true} {
		w := newHomeWorld(t, NewApp("web", 1, func(a *intent.App) {
			if singleton {
				a.Count, a.Singleton = nil, true
			}
		}))
		to := w.other(w.hostOf("web"))
		w.Must(Command{MoveCopy: &MoveCopy{App: "web", Host: to}})
		w.settle()
		if list := w.State.PlacementsOf("web"); len(list) != 1 || list[0].Host != to || list[0].Goal != "" {
			t.Errorf("singleton %v: %+v, want it on %s", singleton, list, to)
		}
	}
}

func TestApplyRefusesToSeparateACopyFromItsData(t *testing.T) {
	w := newHomeWorld(t, NewApp("redis", 1, withData(intent.OnLossWait)))
	p, _ := w.State.Placement(CopyKey{App: "redis"})
	from := p.Host
	p.Host = w.other(from)
	for _, c := range []*UpdatePlacements{
		{Put: []Placement{p}},
		{Put: []Placement{p}, Rehomed: []DataRelocation{{Copy: p.Key()}}},
		{Put: []Placement{p}, Rehomed: []DataRelocation{{Copy: p.Key(), Transfer: 7}}},
	} {
		w.Refuse(RejectConflict, Command{Place: c})
	}
	w.Must(Command{MoveCopy: &MoveCopy{App: "redis", Host: p.Host}})
	x, _ := w.State.Transfer(p.Key())
	w.Refuse(RejectConflict, Command{Place: &UpdatePlacements{Put: []Placement{p}, Rehomed: []DataRelocation{{Copy: p.Key(), Transfer: x.ID}}}})
	w.Refuse(RejectConflict, Command{SetTransfer: &AdvanceTransfer{Copy: p.Key(), ID: x.ID, Final: true}})
	back, err := Read(bytes.NewReader(SnapshotOf(t, w.State)))
	if err != nil || len(back.Transfers()) != 1 || len(back.AssignmentsOf(from).Transfers) != 1 {
		t.Errorf("a snapshot has %+v, %v", back, err)
	}
	w.Refuse(RejectInvalid, Command{Evict: &Evict{App: "redis", Host: from, Why: "a reflex wants it", Loan: 1}})
}

// A backup that brings a deleted app back knows where its data was.
func TestRestoredAppIsPlacedOnTheHostThatHadItsData(t *testing.T) {
	w := newHomeWorld(t, NewApp("redis", 1, withData(intent.OnLossWait)))
	saved, home := w.State.ToRestoreCommand(), w.hostOf("redis")
	w.Must(Command{DeleteApp: &DeleteApp{Name: "redis"}})
	w.settle()
	w.Must(Command{Restore: &saved})
	w.settle()
	if h, ok := w.App("redis").DataLocation(0); !ok || h.Host != home || w.hostOf("redis") != home {
		t.Errorf("on %s, its data on %+v, before on %s", w.hostOf("redis"), h, home)
	}
}

// A drain that takes the data along stops no copy for good, though users agreed to that.
func TestDrainTakesTheDataAlong(t *testing.T) {
	w := newHomeWorld(t, NewApp("db", 3, withData(intent.OnLossWait)), NewApp("log", 1, withData(intent.OnLossWait)))
	host := w.hostOf("log")
	moves, stay := Evacuation(w.State, w.obs, host)
	if len(moves) != len(w.State.PlacementsOn(host)) || len(stay) > 0 {
		t.Fatalf("of %+v it moves %+v, not %+v", w.State.PlacementsOn(host), moves, stay)
	}
	for _, m := range moves {
		w.Must(Command{MoveCopy: &m})
	}
	w.Must(Command{SetDrain: &SetDrain{Host: host, Drain: DrainDraining, MayStop: true}})
	w.settle()
	if h, _ := w.State.Host(host); h.Drain != DrainDrained {
		t.Errorf("%s is %s, with %+v", host, h.Drain, w.State.PlacementsOn(host))
	}
	for _, name := range []string{"db", "log"} {
		for _, h := range w.App(name).Homes {
			if p, ok := w.State.Placement(CopyKey{App: name, N: h.N}); !ok || p.Host != h.Host || h.Host == host || h.Data.Origin == DataEmpty {
				t.Errorf("%s/%d is on %q, its data on %+v", name, h.N, p.Host, h)
			}
		}
	}
}
