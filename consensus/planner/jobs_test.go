package planner

import (
	"strings"
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// jobWorld is a mesh of healthy hosts in which the test sets the states of copies.
type jobWorld struct {
	*World
	now   time.Time
	hosts []string
	obs   map[string]HostObs

	freeze Freeze
}

func newJobWorld(t *testing.T, hosts ...string) *jobWorld {
	w := &jobWorld{World: NewWorld(t), now: noon, hosts: hosts, obs: map[string]HostObs{}}
	w.Enrol(hosts...)
	for _, h := range hosts {
		w.obs[h] = HostObs{
			Alive: true, Reported: true,
			HostFacts: HostFacts{SliceIndex: UpToDate, CPU: 4, Memory: 8 << 30, PortMin: 20000, PortMax: 20010},
			Copies:    map[CopyKey]CopyObs{},
		}
	}
	return w
}

func (w *jobWorld) observations() Observations {
	return Observations{Hosts: w.obs, Settled: true, Now: w.now, Freeze: w.freeze}
}

// settle decides until there is nothing left to decide.
func (w *jobWorld) settle() {
	w.T.Helper()
	for range 20 {
		d := Decide(w.State, w.observations())
		if len(d.Commands) == 0 {
			return
		}
		for _, c := range d.Commands {
			w.Must(c)
		}
	}
	w.T.Fatal("decisions do not come to an end")
}

// at lets time pass until now and decides.
func (w *jobWorld) at(now string) {
	w.T.Helper()
	t, err := time.Parse("2006-01-02 15:04:05", now)
	if err != nil {
		w.T.Fatal(err)
	}
	w.now = t
	w.settle()
}

// is makes the host of an app's copy report it.
func (w *jobWorld) is(app string, state CopyState, change ...func(*CopyObs)) {
	w.T.Helper()
	p, ok := w.State.Placement(CopyKey{App: app})
	if !ok {
		w.T.Fatalf("%s has no place", app)
	}
	o := CopyObs{CopyFacts: CopyFacts{Version: p.Version, Generation: p.Generation, State: state, Ready: state == CopyRunning}}
	for _, f := range change {
		f(&o)
	}
	for _, h := range w.hosts {
		delete(w.obs[h].Copies, p.Key())
	}
	w.obs[p.Host].Copies[p.Key()] = o
	w.settle()
}

func (w *jobWorld) done(app string) {
	w.is(app, CopyStopped, func(o *CopyObs) { o.Done, o.Why = o.Generation, "exited with code 0 after 1s" })
}

func (w *jobWorld) fails(app string) {
	w.is(app, CopyFailed, func(o *CopyObs) { o.Failed, o.Why = true, "exited with code 1; tried 6 times" })
}

func (w *jobWorld) run(app string) Run { return w.App(app).Job.Run }

func (w *jobWorld) status(app string) AppStatus {
	w.T.Helper()
	for _, st := range Status(w.State, w.observations()) {
		if st.App == app {
			return st
		}
	}
	w.T.Fatalf("%s has no status", app)
	return AppStatus{}
}

func once(name string, change ...func(*intent.App)) intent.App {
	return NewApp(name, 0, append(change, func(a *intent.App) { a.Count, a.Once = nil, true })...)
}

func scheduled(name, when string, change ...func(*intent.App)) intent.App {
	return NewApp(name, 0, append(change, func(a *intent.App) { a.Count, a.Schedule = nil, when })...)
}

func env(v string) func(*intent.App) {
	return func(a *intent.App) { a.Run.Env = map[string]string{"V": v} }
}

func TestOneShotJobRunsOncePerVersion(t *testing.T) {
	w := newJobWorld(t, "h1", "h2")
	w.Put(once("job"))
	if st := w.status("job"); st.State != AppPending {
		t.Fatalf("%+v", st)
	}
	w.settle()
	first := w.run("job")
	w.is("job", CopyRunning)
	if st := w.status("job"); st.State != AppRolling || st.Want != 1 || st.Ready != 1 {
		t.Fatalf("running: %+v", st)
	}
	w.done("job")
	check := func(when string) {
		t.Helper()
		st := w.status("job")
		if st.State != AppSteady || st.Want != 0 || len(st.Copies) != 1 || st.Copies[0].State != CopyStopped || st.Last == nil || st.Last.Outcome != RunDone {
			t.Fatalf("%s: %+v", when, st)
		}
		if w.run("job").Index != first.Index {
			t.Fatalf("%s: it ran again", when)
		}
	}
	check("done")
	if a := w.App("job"); a.History[0].Outcome != OutcomeDone {
		t.Fatalf("history %+v", a.History)
	}
	w.Put(once("job"))                                                                          // the same
	w.Put(once("job", func(a *intent.App) { a.Stop.Grace = 3 * intent.Second; a.Once = true })) // the same version
	w.settle()
	check("applied again")
	w.is("job", CopyStopped) // reported by an agent that has lost the result
	check("reported again")
	w.Must(Command{SetRunning: &SetRunning{App: "job", Stopped: true}})
	w.Must(Command{SetRunning: &SetRunning{App: "job"}})
	w.settle()
	check("stopped and started")
	w.Must(Command{RestartApp: &RestartApp{App: "job"}})
	if st := w.status("job"); st.State != AppPending {
		t.Fatalf("a restart was asked for: %+v", st)
	}
	w.settle()
	if w.run("job").Index == first.Index || w.status("job").State != AppRolling {
		t.Fatal("a restart runs it again")
	}
	w.Put(once("job", env("2"))) // while it runs
	w.settle()
	if a := w.App("job"); a.Job.Last.Outcome != RunReplaced || a.Job.Run.Version != a.Version {
		t.Fatalf("%+v", a.Job)
	}
}

func TestFailedOneShotIsTriedAgainWhenApplied(t *testing.T) {
	w := newJobWorld(t, "h1")
	w.Put(once("job", func(a *intent.App) { a.Ports = map[string]intent.Port{"http": {}} }))
	w.settle()
	w.fails("job")
	st := w.status("job")
	if st.State != AppDegraded || st.Copies[0].State != CopyFailed || !strings.Contains(st.Why, "tried 6 times") {
		t.Fatalf("%+v", st)
	}
	if p, _ := w.State.Placement(CopyKey{App: "job"}); !p.Stopped || len(p.Ports) > 0 {
		t.Fatalf("what has failed keeps its ports, or is not stopped: %+v", p)
	}
	failed := w.run("job")
	w.Put(once("job", func(a *intent.App) { a.Ports = map[string]intent.Port{"http": {}} }))
	if st := w.status("job"); st.State != AppPending || st.Copies[0].State == CopyFailed {
		t.Fatalf("applied again: %+v", st)
	}
	w.settle()
	if w.run("job").Index == failed.Index {
		t.Fatal("it was not tried again")
	}
	if p, _ := w.State.Placement(CopyKey{App: "job"}); p.Stopped || p.Ports["http"] == 0 {
		t.Fatalf("%+v", p)
	}
}

func TestScheduledRunsStartOnTimeWithoutOverlap(t *testing.T) {
	w := newJobWorld(t, "h1", "h2")
	w.Put(scheduled("job", "@hourly"))
	if st := w.status("job"); st.State != AppPending {
		t.Fatalf("%+v", st)
	}
	w.settle()
	if st := w.status("job"); st.State != AppSteady || st.Want != 0 || !st.Next.Equal(noon.Add(time.Hour)) || w.run("job").Index != 0 {
		t.Fatalf("declared at noon: %+v", st)
	}
	w.at("2026-03-01 12:59:59")
	if w.run("job").Index != 0 {
		t.Fatal("it began before it was due")
	}
	w.at("2026-03-01 13:00:00")
	first := w.run("job")
	if first.Due != noon.Add(time.Hour).Unix() {
		t.Fatalf("%+v", first)
	}
	w.is("job", CopyRunning)
	w.at("2026-03-01 14:00:10")
	if w.run("job").Index != first.Index {
		t.Fatal("two runs overlap")
	}
	w.done("job")
	w.at("2026-03-01 14:59:00")
	if w.run("job").Index != first.Index {
		t.Fatal("what was skipped was made up for")
	}
	if st := w.status("job"); st.State != AppSteady || st.Ready != 0 || st.Last.Outcome != RunDone ||
		!strings.Contains(st.Why, "next due at 2026-03-01 15:00:00 UTC; the last run: done") {
		t.Fatalf("%+v", st)
	}
	w.at("2026-03-01 15:00:00")
	second := w.run("job")
	w.fails("job")
	if st := w.status("job"); second.Index == first.Index || st.State != AppDegraded || st.Last.Outcome != RunFailed {
		t.Fatalf("%+v", st)
	}
	w.Put(scheduled("job", "@hourly")) // applying again starts no run
	w.at("2026-03-01 15:30:00")
	if w.run("job").Index != second.Index {
		t.Fatal("an apply began a run")
	}
	w.Must(Command{RestartApp: &RestartApp{App: "job"}}) // a restart starts a run
	w.settle()
	if r := w.run("job"); r.Index == second.Index || r.Due != 0 {
		t.Fatalf("%+v", r)
	}
	w.is("job", CopyBackoff, func(o *CopyObs) { o.Why = "exited with code 1: " + strings.Repeat("ж", 1000) })
	w.at("2026-03-01 16:00:00")
	if a := w.App("job"); a.Job.Run.Due != noon.Add(4*time.Hour).Unix() ||
		a.Job.Last.Outcome != RunFailed || !strings.Contains(a.Job.Last.Why, "exited with code 1") {
		t.Fatalf("a run between two tries keeps the next from beginning: %+v", a.Job)
	}
}

func TestMissedScheduledRunsAreMadeUpAtMostOnce(t *testing.T) {
	cases := []struct {
		schedule, back string
		due            string // of the one run that is begun at the return; empty: none
	}{
		{"@every 10s", "2026-03-01 18:00:03", "2026-03-01 18:00:00"}, // one, not two thousand
		{"0 3 * * *", "2026-03-02 09:00:00", "2026-03-02 03:00:00"},
		{"0 3 * * *", "2026-03-05 02:00:00", "2026-03-04 03:00:00"},
		{"0 0 3 * *", "2026-03-05 00:00:00", ""},
		{"@hourly", "2026-03-01 12:59:59", ""},
	}
	for _, c := range cases {
		w := newJobWorld(t, "h1")
		w.Put(scheduled("job", c.schedule))
		w.settle()
		w.at(c.back)
		r := w.run("job")
		if c.due == "" {
			if r.Index != 0 {
				t.Errorf("%s at %s: begun for %s", c.schedule, c.back, timeFromUnix(r.Due))
			}
			continue
		}
		if got := timeFromUnix(r.Due).Format("2006-01-02 15:04:05"); got != c.due {
			t.Errorf("%s at %s: begun for %s, want %s", c.schedule, c.back, got, c.due)
		}
		w.done("job")
		w.now = w.now.Add(time.Second)
		w.settle()
		if w.run("job").Index != r.Index {
			t.Errorf("%s at %s: more than one run was made up for", c.schedule, c.back)
		}
	}
}

func TestScheduledJobDoesNotRunAgainWhenTheClockIsSetBack(t *testing.T) {
	w := newJobWorld(t, "h1")
	w.Put(scheduled("job", "@hourly"))
	w.settle()
	w.at("2026-03-01 13:00:00")
	first := w.run("job")
	w.done("job")
	for _, now := range []string{"2026-03-01 12:30:00", "2026-03-01 13:00:00", "2026-02-01 00:00:00", "2026-03-01 13:59:59"} {
		w.at(now)
		if w.run("job").Index != first.Index {
			t.Fatalf("at %s it ran again", now)
		}
	}
	w.at("2026-03-01 14:00:00")
	if w.run("job").Index == first.Index {
		t.Fatal("it does not go on")
	}
	w.done("job")
}

// TestScheduledJobRunsOnTimeAfterTheClockWasBrieflyWrong sets the leader's clock wrong for a moment. The
// next run begins when it is due by the right clock, and none begins twice.
func TestScheduledJobRunsOnTimeAfterTheClockWasBrieflyWrong(t *testing.T) {
	for _, c := range []struct{ schedule, wrong, next string }{
		{"@hourly", "2028-03-01 13:30:00", "2026-03-01 14:00:00"},
		{"@hourly", "2028-03-01 14:00:00", "2026-03-01 14:00:00"},
		{"@hourly", "2026-03-01 20:00:00", "2026-03-01 14:00:00"},
		{"@hourly", "1970-01-01 00:00:05", "2026-03-01 14:00:00"},
		{"@every 1m", "2028-03-01 13:30:00", "2026-03-01 13:31:00"},
		{"0 13 * * *", "2028-03-01 13:30:00", "2026-03-02 13:00:00"},
		{"0 13 * * *", "2036-12-24 13:30:00", "2026-03-02 13:00:00"},
		{"0 13 * * *", "2024-03-01 13:30:00", "2026-03-02 13:00:00"},
		{"0 13 * * SUN", "2028-03-01 13:30:00", "2026-03-08 13:00:00"},
		{"0 13 1 * *", "2028-03-01 13:30:00", "2026-04-01 13:00:00"},
	} {
		w := newJobWorld(t, "h1")
		w.Put(scheduled("job", c.schedule))
		w.settle()
		w.at("2026-03-01 13:00:00")
		w.done("job")
		w.at("2026-03-01 13:30:00")
		if w.App("job").Job.Active() {
			w.done("job")
		}
		w.at(c.wrong)
		if w.App("job").Job.Active() {
			w.done("job")
		}
		w.at("2026-03-01 13:30:05")
		before := w.run("job")
		if next := w.status("job").Next; next != at(t, c.next) {
			t.Errorf("%s after %s: next due at %s", c.schedule, c.wrong, next)
		}
		w.now = at(t, c.next).Add(-time.Second)
		if w.settle(); w.run("job").Index != before.Index {
			t.Errorf("%s after %s: a run began before %s", c.schedule, c.wrong, c.next)
		}
		w.at(c.next)
		if r := w.run("job"); timeFromUnix(r.Due) != at(t, c.next) {
			t.Errorf("%s after %s: the run due at %s has not begun: %+v", c.schedule, c.wrong, c.next, r)
		}
	}
}

func at(t *testing.T, s string) time.Time {
	t.Helper()
	at, err := time.Parse(time.DateTime, s)
	if err != nil {
		t.Fatal(err)
	}
	return at
}

func TestNewScheduleAppliesAtOnceAndAStoppedJobSkipsItsRuns(t *testing.T) {
	w := newJobWorld(t, "h1")
	w.Put(scheduled("job", "@daily"))
	w.settle()
	w.Put(scheduled("job", "CRON_TZ=Europe/Berlin 30 13 * * *")) // 12:30 UTC
	w.settle()
	if next := w.status("job").Next; !next.Equal(noon.Add(30 * time.Minute)) {
		t.Fatalf("next due at %s", next)
	}
	w.Must(Command{SetRunning: &SetRunning{App: "job", Stopped: true}})
	w.at("2026-03-01 18:00:00")
	if st := w.status("job"); st.State != AppStopped || !st.Next.IsZero() || w.run("job").Index != 0 {
		t.Fatalf("%+v", st)
	}
	w.Must(Command{SetRunning: &SetRunning{App: "job"}})
	w.settle()
	if w.run("job").Index != 0 || w.status("job").Next.Day() != 2 {
		t.Fatal("what was due while it was stopped was made up for")
	}
	w.at("2026-03-02 12:30:00")
	first := w.run("job")
	w.is("job", CopyRunning)
	w.Must(Command{SetRunning: &SetRunning{App: "job", Stopped: true}})
	w.Must(Command{SetRunning: &SetRunning{App: "job"}})
	w.settle()
	if a := w.App("job"); a.Job.Last.Outcome != RunStopped || a.Job.Run.Index != first.Index || a.Job.Active() {
		t.Fatalf("%+v", a.Job)
	}
}

// A run that waits for its next try leaves a draining host.
func TestJobLeavesADrainedHost(t *testing.T) {
	w := newJobWorld(t, "h1", "h2")
	w.Put(once("job"), once("old"))
	w.settle()
	w.done("old")
	w.is("job", CopyBackoff)
	p, _ := w.State.Placement(CopyKey{App: "job"})
	other := map[string]string{"h1": "h2", "h2": "h1"}[p.Host]
	for _, h := range w.hosts {
		w.Must(Command{SetDrain: &SetDrain{Host: h, Drain: DrainDraining}})
	}
	w.settle()
	if now, _ := w.State.Placement(p.Key()); now.Generation != p.Generation || !strings.Contains(w.status("job").Copies[0].Why, "no host will do") {
		t.Fatalf("it was stopped though no other host takes it: %+v", now)
	}
	if _, ok := w.State.Placement(CopyKey{App: "old"}); ok {
		t.Fatal("what a run has left keeps a host from being drained")
	}
	w.Must(Command{SetDrain: &SetDrain{Host: other, Drain: DrainNone}})
	w.settle()
	if now, _ := w.State.Placement(p.Key()); now.Leaving == "" || now.Host != p.Host {
		t.Fatalf("%+v", now)
	}
	w.is("job", CopyStopping)
	w.is("job", CopyStopped)
	if now, _ := w.State.Placement(p.Key()); now.Host != other || now.Stopped || w.run("job").Outcome != "" {
		t.Fatalf("%+v", now)
	}
	if h, _ := w.State.Host(p.Host); h.Drain != DrainDrained {
		t.Fatalf("%s is %s", p.Host, h.Drain)
	}
}

// A drain waits for a job that is at work, and the status says how to end the wait.
func TestDrainLetsAJobFinish(t *testing.T) {
	w := newJobWorld(t, "h1", "h2")
	w.Put(once("job"))
	w.settle()
	w.is("job", CopyRunning)
	p, _ := w.State.Placement(CopyKey{App: "job"})
	w.Must(Command{SetDrain: &SetDrain{Host: p.Host, Drain: DrainDraining, MayStop: true}})
	w.settle()
	if now, _ := w.State.Placement(p.Key()); now.Generation != p.Generation || now.Stopped ||
		!strings.Contains(w.status("job").Copies[0].Why, "ganglion restart job") {
		t.Fatalf("%+v: %s", now, w.status("job").Copies[0].Why)
	}
	w.done("job")
	if h, _ := w.State.Host(p.Host); h.Drain != DrainDrained || w.run("job").Outcome != RunDone {
		t.Fatalf("%s is %s after %+v", p.Host, h.Drain, w.run("job"))
	}
}

// With restart.limit = 0 a run fails with its host, and no other host begins it again.
func TestJobWithoutRetriesIsNotMoved(t *testing.T) {
	w := newJobWorld(t, "h1", "h2", "h3")
	w.Put(once("job", func(a *intent.App) { a.Restart.Never = true }))
	w.settle()
	w.is("job", CopyPending)
	p, _ := w.State.Placement(CopyKey{App: "job"})
	w.Must(Command{SetDrain: &SetDrain{Host: p.Host, Drain: DrainDraining}})
	w.settle()
	if now, _ := w.State.Placement(p.Key()); now.Generation != p.Generation {
		t.Fatalf("a drain has moved it, though it may have begun since the last report: %+v", now)
	}
	w.obs[p.Host] = HostObs{ReportAge: time.Hour, DownFor: time.Hour}
	w.settle()
	now, placed := w.State.Placement(p.Key())
	if r := w.run("job"); r.Outcome != RunFailed || !strings.Contains(r.Why, "is lost") || placed && now.Host != p.Host {
		t.Fatalf("run %+v, placed %+v", r, now)
	}
}

// A run that finishes just as it is ordered off its host counts as finished.
func TestJobThatFinishesDuringADrainCountsAsDone(t *testing.T) {
	w := newJobWorld(t, "h1", "h2")
	w.Put(once("job"))
	w.settle()
	w.is("job", CopyBackoff)
	p, _ := w.State.Placement(CopyKey{App: "job"})
	w.Must(Command{SetDrain: &SetDrain{Host: p.Host, Drain: DrainDraining}})
	w.settle()
	w.is("job", CopyStopped, func(o *CopyObs) { o.Done = p.Generation })
	if r := w.run("job"); r.Outcome != RunDone {
		t.Fatalf("%+v", r)
	}
	if _, ok := w.State.Placement(p.Key()); ok {
		t.Fatalf("it keeps the host from being drained: %+v", w.App("job").Job)
	}
}

func TestJobOfALostHostFollowsItsDisconnectPolicy(t *testing.T) {
	for _, policy := range []string{intent.DisconnectReplace, intent.DisconnectKeep} {
		w := newJobWorld(t, "h1", "h2", "h3", "h4")
		w.Put(once("job", func(a *intent.App) { a.Disconnect.Policy = policy }), once("old"))
		w.settle()
		w.done("old")
		w.is("job", CopyRunning)
		p, _ := w.State.Placement(CopyKey{App: "job"})
		spent, _ := w.State.Placement(CopyKey{App: "old"})
		for _, h := range []string{p.Host, spent.Host} {
			o := w.obs[h]
			o.Alive, o.DownFor, o.ReportAge = false, time.Minute, time.Minute
			w.obs[h] = o
			if p.Host != spent.Host {
				break
			}
		}
		w.settle()
		now, _ := w.State.Placement(p.Key())
		if moved := now.Host != p.Host; moved != (policy == intent.DisconnectReplace) {
			t.Fatalf("%s: %+v", policy, now)
		}
		if policy == intent.DisconnectReplace {
			w.done("job")
			if r := w.run("job"); r.Outcome != RunDone || r.Host != now.Host {
				t.Fatalf("%+v", r)
			}
		}
		if w.run("old").Outcome != RunDone {
			t.Fatalf("%+v", w.run("old"))
		}
	}
}

func TestChangingAnAppsKind(t *testing.T) {
	w := newJobWorld(t, "h1", "h2")
	w.Put(NewApp("job", 3))
	w.settle()
	for n := range 3 {
		p, _ := w.State.Placement(CopyKey{App: "job", N: n})
		w.obs[p.Host].Copies[p.Key()] = CopyObs{CopyFacts: CopyFacts{Version: p.Version, Generation: p.Generation, State: CopyRunning, Ready: true}, ReadyFor: time.Hour}
	}
	w.settle()
	w.Must(Command{RestartApp: &RestartApp{App: "job"}})
	w.Put(once("job"))
	w.settle()
	if ps := w.State.PlacementsOf("job"); len(ps) != 1 || !ps[0].Stopped {
		t.Fatalf("its copy is still to stop, the others are gone: %+v", ps)
	}
	w.is("job", CopyStopped)
	if ps := w.State.PlacementsOf("job"); len(ps) != 1 || ps[0].Stopped {
		t.Fatalf("%+v", ps)
	}
	w.done("job")
	w.Put(scheduled("job", "@daily"))
	w.settle()
	if a := w.App("job"); a.Job.Run.Index != 0 || a.Job.Schedule == "" {
		t.Fatalf("%+v", a.Job)
	}
	w.Put(NewApp("job", 1))
	w.settle()
	if ps := w.State.PlacementsOf("job"); len(ps) != 1 || ps[0].Stopped || w.App("job").Job != (Job{}) {
		t.Fatalf("%+v, %+v", ps, w.App("job").Job)
	}
}

func TestInvalidJobRunRecordsAreRefused(t *testing.T) {
	w := newJobWorld(t, "h1")
	w.Put(once("job"), scheduled("cron", "@daily"), NewApp("web", 1))
	w.settle()
	index, version := w.run("job").Index, w.App("job").Version
	refuse := func(kind RejectKind, r ...RunRecord) {
		t.Helper()
		w.Refuse(kind, Command{RecordRuns: &RecordRuns{Runs: r}})
	}
	refuse(RejectUnknown, RunRecord{App: "none"})
	refuse(RejectConflict, RunRecord{App: "web"})
	refuse(RejectConflict, RunRecord{App: "job", Of: index + 1, Outcome: RunDone})
	refuse(RejectConflict, RunRecord{App: "job", Of: index, Begin: true, Ver: version})
	refuse(RejectConflict, RunRecord{App: "job", Of: index, Begin: true, Ver: "other", Outcome: RunReplaced})
	refuse(RejectConflict, RunRecord{App: "cron", Schedule: "@hourly", From: 1})
	refuse(RejectConflict, RunRecord{App: "cron", Outcome: RunDone})
	refuse(RejectInvalid, RunRecord{App: "job", Of: index, Outcome: "perhaps"})
	refuse(RejectInvalid, RunRecord{App: "job", Of: index, Outcome: RunDone}, RunRecord{App: "job", Of: index})
	refuse(RejectInvalid, RunRecord{App: "job", Of: index, Outcome: RunDone, Why: strings.Repeat("x", 2000)})
	w.Must(Command{SetRunning: &SetRunning{App: "cron", Stopped: true}})
	refuse(RejectConflict, RunRecord{App: "cron", Begin: true, Ver: w.App("cron").Version})
	if n := 1; true {
		w.Refuse(RejectUnknown, Command{RestartApp: &RestartApp{App: "job", N: &n}})
	}
}

func TestConsecutiveFailedJobRunsAreCounted(t *testing.T) {
	w := newJobWorld(t, "h1")
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: Level}})
	w.Put(scheduled("job", "@hourly"))
	w.settle()
	for i, want := range []int{1, 2, 0, 1} {
		w.now = w.now.Add(time.Hour)
		if w.settle(); want == 0 {
			w.done("job")
		} else {
			w.fails("job")
		}
		if got := w.status("job").FailedRuns; got != want {
			t.Errorf("after run %d: %d failed runs, want %d", i+1, got, want)
		}
	}
}
