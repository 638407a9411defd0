package planner

import (
	"bytes"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// A restore returns deleted apps to their hosts where possible, removes apps declared since,
// and leaves unchanged apps alone.
func TestRestoreRecreatesDeletedApps(t *testing.T) {
	w, obs := ten(t)
	w.Put(NewApp("gone", 6, func(a *intent.App) { a.Ports = map[string]intent.Port{"http": {}} }))
	w.Put(NewApp("same", 3))
	converge(w, obs)
	saved := w.State
	where := map[CopyKey]string{}
	for _, p := range saved.PlacementsOf("gone") {
		where[p.Key()] = p.Host
	}
	removed, drained, taken := where[CopyKey{App: "gone", N: 0}], where[CopyKey{App: "gone", N: 1}], saved.PlacementsOf("gone")[2]

	w.Must(Command{DeleteApp: &DeleteApp{Name: "gone"}})
	w.Must(Command{PutToken: &PutToken{ID: "later", Hash: []byte{1}}})
	w.Put(NewApp("new", 1, func(a *intent.App) {
		a.Ports = map[string]intent.Port{"x": {Static: taken.Ports["http"]}}
		a.Place.Require = []string{"zone == 'here'"}
	}))
	w.Put(NewApp("web", 4))
	o := obs.Hosts[taken.Host]
	o.Labels = map[string]string{"zone": "here"}
	obs.Hosts[taken.Host] = o
	w.Must(Command{SetDrain: &SetDrain{Host: drained, Drain: DrainDraining}})
	h, _ := w.State.Host(removed)
	w.Must(Command{RemoveHost: &RemoveHost{Name: removed, ID: h.ID}})
	w.Enrol("h77")
	converge(w, obs)
	same := w.State.PlacementsOf("same")

	c := saved.ToRestoreCommand().WithoutObsoletePlacements(w.State, obs)
	if len(c.Placements) != 6 {
		t.Fatalf("%d placements travel", len(c.Placements))
	}
	if changes := RestoreChanges(w.State, c); len(changes) != 3 {
		t.Errorf("changes %+v", changes)
	}
	c.Placements[3].Leaving = "it was on its way"
	w.Must(Command{Restore: &c})
	if got := w.State.PlacementsOf("same"); !reflect.DeepEqual(got, same) {
		t.Errorf("copies that are as they were: %+v, before %+v", got, same)
	}
	if _, ok := w.State.App("new"); ok {
		t.Error("an app that was declared later is still there")
	}
	if w.App("web").Spec.Copies() != 10 || len(w.State.PlacementsOf("web")) > 10 {
		t.Error("web does not have its count back")
	}
	if was, _ := saved.App("gone"); w.App("gone").Created != was.Created {
		t.Error("its hosts will take it for another app, and remove its data")
	}
	back := w.State.PlacementsOf("gone")
	for _, p := range back {
		if p.Host != where[p.Key()] || p.Generation != w.State.Revision() || p.N < 3 && p.N != 2 || p.N == 3 {
			t.Errorf("%+v", p)
		}
	}
	if len(back) != 3 { // not on the removed host, nor on the drained one, nor the one that was leaving
		t.Errorf("%+v", back)
	}
	if _, ok := w.State.Token("later"); !ok {
		t.Error("a token made later is gone")
	}
	if _, ok := w.State.Host("h77"); !ok {
		t.Error("a host enrolled later is locked out")
	}
	if _, ok := w.State.Host(removed); ok {
		t.Error("a host removed later is back")
	}
	converge(w, obs)
	if n := len(w.State.PlacementsOf("gone")); n != 6 {
		t.Errorf("%d copies in the end", n)
	}
}

func TestRestoreDoesNotTakePortsInUse(t *testing.T) {
	w, obs := ten(t)
	w.Put(NewApp("gone", 1, func(a *intent.App) { a.Ports = map[string]intent.Port{"http": {Static: 80}} }))
	converge(w, obs)
	saved := w.State
	host := saved.PlacementsOf("gone")[0].Host
	w.Must(Command{DeleteApp: &DeleteApp{Name: "gone"}})
	w.Must(Command{Place: &UpdatePlacements{Put: []Placement{{App: "web", N: 0, Host: host, Version: w.App("web").Version, Ports: map[string]int{"x": 80}}}}})
	c := saved.ToRestoreCommand().WithoutObsoletePlacements(w.State, obs)
	w.Must(Command{Restore: &c})
	if back := w.State.PlacementsOf("gone"); len(back) != 0 {
		t.Errorf("its port is taken: %+v", back)
	}
	var bad = c
	bad.Apps = append([]App{}, c.Apps...)
	bad.Apps = append(bad.Apps, c.Apps[0])
	w.Refuse(RejectInvalid, Command{Restore: &bad})
	bad.Apps = []App{{Spec: intent.App{Name: "UP"}}}
	w.Refuse(RejectInvalid, Command{Restore: &bad})
	bad.Apps = []App{{Spec: NewApp("x", 1), Stable: "lost"}}
	w.Refuse(RejectInvalid, Command{Restore: &bad})
	bad.Apps = []App{{Spec: NewApp("x", 1), StoppedCopies: []int{1, 1}}}
	w.Refuse(RejectInvalid, Command{Restore: &bad})
	empty := &World{T: t, State: New()}
	empty.Refuse(RejectConflict, Command{Restore: &c})
}

// A restore at any moment breaks no bound, and the mesh converges to the backup.
func TestRestoreDuringFaultsConverges(t *testing.T) {
	for _, seed := range tiertest.Seeds(t, 40) {
		s := &sim{World: NewWorld(t), rnd: rand.New(rand.NewPCG(seed, 11)), hosts: map[string]*simHost{}, excused: map[string]bool{}}
		for i, zone := range []string{"a", "b", "c", "a"} {
			s.addHost("h"+string(rune('1'+i)), zone)
		}
		for range 3 {
			s.declare()
		}
		var saved *State
		for now := range 120 {
			if s.rnd.IntN(6) == 0 {
				s.trouble()
			}
			if s.tick(); now == 50 {
				saved = s.State
			}
		}
		if s.rnd.IntN(3) == 0 {
			name := s.anyApp()
			s.say("user: delete %s", name)
			s.Apply(Command{DeleteApp: &DeleteApp{Name: name}})
			s.tick()
		}
		s.say("restore")
		c := saved.ToRestoreCommand().WithoutObsoletePlacements(s.State, s.observe())
		s.Must(Command{Restore: &c})
		for _, name := range simApps {
			s.excused[name] = true // a halted rollout may be tried again
		}
		s.heal()
		for _, a := range saved.ToRestoreCommand().Apps {
			if got := s.App(a.Spec.Name); len(intent.Diff(intent.Intents{Apps: []intent.App{got.Spec}}, intent.Intents{Apps: []intent.App{a.Spec}})) > 0 &&
				got.Rollout.Failed != a.Version {
				s.mistake("%s: %+v, the backup has %+v", a.Spec.Name, got.Spec, a.Spec)
			}
		}
		if len(s.mistakes) > 0 {
			t.Fatalf("seed %d:\n%s\n\n%s", seed, strings.Join(s.log, "\n"), strings.Join(s.mistakes, "\n"))
		}
	}
}

func TestStateBackupRoundTripPreservesStateAndPlan(t *testing.T) {
	s, w := foretold(t, 3)
	s.Must(Command{PutToken: &PutToken{ID: "t", Hash: []byte{1}}})
	s.hosts["h1"].taken = []int{20001}
	b := Backup{State: s.State, Seen: s.observe(), Voters: []string{"h1", "h2"}, Saved: time.Unix(1234, 0), By: "v1"}
	var file bytes.Buffer
	if err := b.Write(&file); err != nil {
		t.Fatal(err)
	}
	back, err := ReadBackup(bytes.NewReader(file.Bytes()))
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(SnapshotOf(t, back.State), SnapshotOf(t, s.State)) ||
		!back.Saved.Equal(b.Saved) || back.By != "v1" || !reflect.DeepEqual(back.Voters, b.Voters) {
		t.Errorf("%+v", back)
	}
	if want, got := Plan(s.State, s.observe(), w), Plan(back.State, back.Seen, w); !reflect.DeepEqual(want, got) {
		t.Errorf("a plan from the file is another:\n%+v\n%+v", got, want)
	}
	bare := s.State.WithoutSecrets()
	if tr := bare.Trust(); len(tr.CAKey)+len(tr.GossipKey) > 0 || len(bare.Tokens()) > 0 || len(tr.CACert) == 0 {
		t.Errorf("%+v", tr)
	}
	whole, err := bare.WithKeys(s.State.Trust())
	if err != nil || !reflect.DeepEqual(whole.Trust(), s.State.Trust()) {
		t.Errorf("%+v, %v", whole, err)
	}
	if _, err := bare.WithKeys(Trust{CACert: []byte("x")}); err == nil {
		t.Error("keys of another mesh were taken")
	}
}

// A lease is not declared state: a restore neither ends nor grants one. The file was saved
// under an earlier grant, and the current holder is lost. The leader waits for the full grace,
// and the next token is higher than all earlier ones.
func TestRestoreLeavesLeasesUnchanged(t *testing.T) {
	l := newLeased(t, "h1", "h2", "h3")
	saved, old := l.State, l.lease()
	holder := l.host()
	l.Must(Command{SetDrain: &SetDrain{Host: holder, Drain: DrainDraining}})
	l.settle() // to another host, under another grant
	granted := l.lease()
	if granted.Token <= old.Token || l.host() == holder {
		t.Fatalf("%+v after %+v", granted, old)
	}
	l.Must(Command{DeleteApp: &DeleteApp{Name: "db"}})
	lose(l.obs, time.Minute, granted.Host)
	c := saved.ToRestoreCommand().WithoutObsoletePlacements(l.State, l.obs)
	l.Must(Command{Restore: &c})
	if now := l.lease(); now != granted {
		t.Fatalf("the restore made %+v of %+v", now, granted)
	}
	for _, age := range []time.Duration{0, granted.Timers.Hold, granted.Timers.Grace - 1} {
		l.age(age)
		for _, c := range Decide(l.State, l.obs).Commands {
			if c.Place != nil && len(c.Place.Grant) > 0 {
				t.Fatalf("granted after %s: %+v", age, c.Place)
			}
			l.Apply(c)
		}
	}
	l.age(granted.Timers.Grace)
	l.settle()
	if now := l.lease(); now.Token <= granted.Token || now.Host == granted.Host {
		t.Errorf("%+v after %+v", now, granted)
	}
}

// A one-shot that has run does not run again because it was restored.
func TestRestoreDoesNotRerunCompletedJobs(t *testing.T) {
	w, obs := ten(t)
	once := NewApp("once", 0, func(a *intent.App) { a.Count, a.Once = nil, true })
	w.Put(once)
	converge(w, obs)
	a := w.App("once")
	w.Must(Command{RecordRuns: &RecordRuns{Runs: []RunRecord{{App: "once", Of: a.Job.Run.Index, At: 1, Outcome: RunDone, Host: "h1"}}}})
	converge(w, obs)
	saved := w.State
	w.Must(Command{DeleteApp: &DeleteApp{Name: "once"}})
	converge(w, obs)
	c := saved.ToRestoreCommand().WithoutObsoletePlacements(w.State, obs)
	w.Must(Command{Restore: &c})
	converge(w, obs)
	if a := w.App("once"); a.Job.Active() || a.Job.Run.Outcome != RunDone {
		t.Errorf("%+v", a.Job)
	}
}
