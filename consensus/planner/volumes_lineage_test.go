package planner

import (
	"slices"
	"strings"
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

var db0 = CopyKey{App: "db"}

// observe changes the observations of a host.
func (w *homeWorld) observe(host string, change func(*HostObs)) {
	o := w.obs.Hosts[host]
	change(&o)
	w.obs.Hosts[host] = o
}

// changeMirror changes the report of a holder about db/0.
func (w *homeWorld) changeMirror(host string, change func(*MirrorObs)) {
	o := w.obs.Hosts[host].Mirrors[db0]
	change(&o)
	w.obs.Hosts[host].Mirrors[db0] = o
}

// reportLineage has the home of db/0 report its timeline.
func (w *homeWorld) reportLineage(l Lineage) {
	h, _ := w.App("db").DataLocation(0)
	w.observe(h.Host, func(o *HostObs) {
		o.Lineages = []CopyLineage{{Copy: db0, Data: h.Data.ID, Lineage: l}}
	})
}

func TestNoAutomaticFailoverToAMirrorThatIsTooOldOrSuperseded(t *testing.T) {
	const off = time.Hour // see lose
	for name, c := range map[string]struct {
		age, maxAge time.Duration // at the loss
		home        Lineage
		why         string
	}{
		"in time":       {age: 2 * time.Minute},
		"late":          {age: 4 * time.Minute, why: "was 4m0s old when box1 was lost, and mirror.max_age allows 3m0s"},
		"late, allowed": {age: 4 * time.Minute, maxAge: 5 * time.Minute},
		"a tight bound": {age: 2 * time.Minute, maxAge: 90 * time.Second, why: "allows 1m30s"},
		"given up":      {home: "1:2.0", why: "has data that db/0 has since replaced"},
	} {
		w := newHomeWorld(t, NewApp("db", 1, withMirror(intent.OnLossMirror, 1), func(a *intent.App) { a.Volumes["data"].Mirror.MaxAge = intent.Duration(c.maxAge) }))
		holder := w.holders()[0]
		w.mirror(holder, 1, off+c.age)
		w.reportLineage(c.home)
		w.lose(w.hostOf("db"))
		w.settle()
		_, began := w.State.Transfer(db0)
		why, _ := w.why("db")
		if began != (c.why == "") || !began && !(strings.Contains(why, c.why) && strings.Contains(why, "move db/0 "+holder+" --from-mirror")) {
			t.Errorf("%s: began %t: %s", name, began, why)
		}
	}
}

func TestRecoveryPrefersAnOlderMirrorToOneWithDivergedData(t *testing.T) {
	w := newHomeWorld(t, NewApp("db", 1, withMirror("", 2)))
	holders := w.holders()
	w.mirror(holders[0], 9, 0)
	w.mirror(holders[1], 2, time.Hour)
	w.reportLineage("1:1.3:2.0")
	w.lose(w.hostOf("db"))
	if c, err := ResolveRecoveryRequest(w.State, w.obs, MoveCopy{App: "db"}); err != nil || c.Source.Holder.Host != holders[1] {
		t.Errorf("%+v, %v; want the mirror on %s", c, err, holders[1])
	}
}

func TestMirrorHostsAreChosenByFreeSpaceAndName(t *testing.T) {
	for name, c := range map[string]struct {
		free2, free3 int64
		named, want  []string
	}{
		"more room":            {free2: 1 << 30, free3: 100 << 30, want: []string{"box3"}},
		"more room, the other": {free2: 100 << 30, free3: 1 << 30, want: []string{"box2"}},
		"named":                {free2: 100 << 30, free3: 1 << 30, named: []string{"box3"}, want: []string{"box3"}},
		"only the home":        {named: []string{"box1"}},
	} {
		w := newHomeWorld(t)
		w.observe("box2", func(o *HostObs) { o.Free = c.free2 })
		w.observe("box3", func(o *HostObs) { o.Free = c.free3 })
		w.Put(NewApp("db", 1, withMirror("", 1), func(a *intent.App) { a.Place.Host, a.Place.Holders = "box1", c.named }))
		w.settle()
		if _, st := w.why("db"); !slices.Equal(w.holders(), c.want) || c.want == nil && !strings.Contains(st.Why, "place.holders") {
			t.Errorf("%s: the holders are %v: %s", name, w.holders(), st.Why)
		}
	}
}

func TestFullMirrorHostIsReplacedOnlyByOneWithFreeSpace(t *testing.T) {
	w := newHomeWorld(t, NewApp("db", 1, withMirror("", 1)))
	full, other := w.holders()[0], "box3"
	w.mirror(full, 1, 0)
	w.changeMirror(full, func(o *MirrorObs) { o.Full, o.Bytes = true, 1<<30 })
	w.observe(other, func(o *HostObs) { o.Free = 1 << 30 })
	if w.settle(); !slices.Equal(w.holders(), []string{full}) {
		t.Errorf("without room elsewhere the holders are %v", w.holders())
	}
	w.observe(other, func(o *HostObs) { o.Free = 2 << 30 })
	if w.settle(); !slices.Equal(w.holders(), []string{other, full}) {
		t.Errorf("the holders are %v", w.holders())
	}
}

func TestDrainWaitsForTheFinalMirrorSync(t *testing.T) {
	w := newHomeWorld(t, NewApp("db", 1, withMirror("", 1)))
	home, holder := w.hostOf("db"), w.holders()[0]
	w.mirror(holder, 1, time.Second)
	rest := CopyRest{Copy: db0, Since: w.obs.Now.UnixMilli()}
	w.observe(home, func(o *HostObs) { o.Rests = []CopyRest{rest} })
	w.Must(Command{SetDrain: &SetDrain{Host: home, Drain: DrainDraining, MayStop: true}})
	drained := func() bool { h, _ := w.State.Host(home); return h.Drain == DrainDrained }
	if d := w.settle(); drained() || !slices.Equal(d.Rounds[holder], []CopyRest{rest}) {
		t.Errorf("before the round: drained %t, rounds %v", drained(), d.Rounds)
	}
	w.changeMirror(holder, func(o *MirrorObs) { o.Served = rest.Since }) // it has failed
	w.settle()
	if _, st := w.why("db"); !drained() || !st.Data[0].Mirror.Behind {
		t.Errorf("after the round: drained %t, %+v", drained(), st.Data[0].Mirror)
	}
}

func TestDataRecoveryOptionsAreOrderedByDataLoss(t *testing.T) {
	w := newHomeWorld(t)
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: LineageLevel}})
	w.Must(Command{PutSecret: new(NewPutSecret(w.State, "pw", SecretValue{Version: 1, ID: "id", Key: "key", Sealed: []byte("sealed")}))})
	w.Must(Command{PutIntents: &PutIntents{Intents: intent.Intents{
		BackupTargets: []intent.BackupTarget{{Name: "vault", Repository: "/vault", Password: "pw"}},
		Apps: []intent.App{NewApp("db", 1, func(a *intent.App) {
			a.Volumes = map[string]intent.Volume{"data": {Backup: &intent.Backup{To: "vault"}}}
		})},
	}.Normalize()}})
	w.settle()
	holder := w.holders()[0]
	w.mirror(holder, 1, 0)
	w.reportLineage("1:1.0")
	older, newer, foreign := RetainedDataID("older"), RetainedDataID("newer"), RetainedDataID("foreign")
	w.observe("box3", func(o *HostObs) {
		o.Kept = []KeptData{
			{ID: foreign, Copy: db0, Lineage: "2:2.9", Written: w.obs.Now},
			{ID: newer, Copy: db0, Lineage: "1:1.5"}, {ID: older, Copy: db0, Lineage: "1:1.4", Written: w.obs.Now},
		}
	})
	w.lose(w.hostOf("db"))
	want := "; to start from its mirror, without the writes since 2027-01-15 08:00:00 UTC: ganglion move db/0 box2 --from-mirror" +
		"; to start from its backup, without the later writes: ganglion backup restore db/0" +
		"; to start from data that box3 keeps, without the later writes: ganglion volume restore db/0 " + newer
	if got := RemediesFor(w.State, w.obs, db0, "box2").String(); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	c, _ := ResolveRecoveryRequest(w.State, w.obs, MoveCopy{App: "db"})
	if got := strings.Join(RecoveryWarnings(w.State, w.obs, c), "\n"); !strings.Contains(got, "two writers; switch box1 off first") ||
		!strings.Contains(got, "box3 keeps newer data") {
		t.Errorf("the warnings are %q", got)
	}
}

// Commands take a stopped copy for one that is to stay stopped, and would end before its start.
func TestCopyRestoredOnItsHostIsShownAsPendingNotStopped(t *testing.T) {
	w := newHomeWorld(t, NewApp("db", 1, withData(intent.OnLossWait)))
	home := w.hostOf("db")
	w.observe(home, func(o *HostObs) {
		o.Copies[db0] = CopyObs{CopyFacts: CopyFacts{Generation: o.Copies[db0].Generation - 1, State: CopyStopped}}
	})
	if _, st := w.why("db"); st.Copies[0].State != CopyPending {
		t.Errorf("with the report of the last generation: %+v", st.Copies[0])
	}
}

func TestDataMoveIsCancelledIfTheCopyStartsAfterTheFinalSync(t *testing.T) {
	w := newHomeWorld(t, NewApp("db", 1, withData(intent.OnLossWait)))
	home := w.hostOf("db")
	to := w.other(home)
	w.Must(Command{MoveCopy: &MoveCopy{App: "db", Host: to}})
	for x := (Transfer{}); !x.Final; x, _ = w.State.Transfer(db0) {
		w.round()
	}
	p, _ := w.State.Placement(db0)
	p.Stopped, p.Leaving = false, "" // as the leader of an earlier release allows
	w.Must(Command{Place: &UpdatePlacements{Put: []Placement{p}}})
	w.settle()
	if h, _ := w.App("db").DataLocation(0); h.Host != home || !strings.Contains(h.Stayed, "during the move") {
		t.Errorf("the home is %+v", h)
	}
}

func TestAppStartedDuringTheFinalSyncOfAMoveWaitsForTheMove(t *testing.T) {
	w := newHomeWorld(t, NewApp("db", 1, withData(intent.OnLossWait)))
	to := w.other(w.hostOf("db"))
	w.Must(Command{SetRunning: &SetRunning{App: "db", Stopped: true}})
	w.Must(Command{MoveCopy: &MoveCopy{App: "db", Host: to}})
	for x := (Transfer{}); !x.Final; x, _ = w.State.Transfer(db0) {
		w.round()
	}
	w.Must(Command{SetRunning: &SetRunning{App: "db"}})
	if p, _ := w.State.Placement(db0); !p.Stopped {
		t.Fatal("the copy writes during the last pass")
	}
	w.settle()
	if p, _ := w.State.Placement(db0); p.Stopped || p.Host != to {
		t.Errorf("the placement is %+v", p)
	}
}
