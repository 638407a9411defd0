package state_test

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/planner"
	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func uses(name, onChange string) func(*intent.App) {
	return func(a *intent.App) {
		if a.Secrets == nil {
			a.Secrets = map[string]intent.Secret{}
		}
		a.Secrets[name] = intent.Secret{OnChange: onChange}
	}
}

func runs(command string) func(*intent.App) {
	return func(a *intent.App) { a.Run.Command = []string{command} }
}

func (w *world) nextValue(name string) Command {
	x, _ := SecretsOf(w.State).Get(name)
	id := fmt.Sprint("id-", w.Index)
	return Command{PutSecret: new(NewPutSecret(w.State, name, SecretValue{Version: x.Last + 1, ID: id, Key: "key", Sealed: []byte(id)}))}
}

func (w *world) putBound(apps ...intent.App) {
	w.T.Helper()
	w.Put(SecretsOf(w.State).PinCurrentVersions(intent.Intents{Apps: apps}).Apps...)
}

// roll places copy 0 of an app on a host at the app's version, and returns the placement.
func (w *world) roll(name, host string) Placement {
	w.T.Helper()
	w.Must(Command{Place: &UpdatePlacements{Put: []Placement{{App: name, Host: host, Version: w.App(name).Version}}}})
	p, _ := w.State.Placement(CopyKey{App: name})
	return p
}

func (w *world) prove(name, host string) {
	w.T.Helper()
	w.roll(name, host)
	w.Must(w.ends(name, OutcomeDone))
}

func (w *world) keeps(name string, want ...int) {
	w.T.Helper()
	x, _ := SecretsOf(w.State).Get(name)
	var got []int
	for _, v := range x.Values {
		got = append(got, v.Version)
	}
	if !slices.Equal(got, want) {
		w.T.Fatalf("secret %s has the versions %v, want %v", name, got, want)
	}
	if back, err := Read(bytes.NewReader(SnapshotOf(w.T, w.State))); err != nil || !bytes.Equal(SnapshotOf(w.T, back), SnapshotOf(w.T, w.State)) {
		w.T.Fatalf("the snapshot does not read back: %v", err)
	}
}

// withSecret returns a world in which app db is proved on h1 with version 1 of secret pw.
func withSecret(t *testing.T, onChange string) *world {
	w := newWorld(t)
	w.Enrol("h1", "h2", "h3")
	w.Must(w.nextValue("pw"))
	w.putBound(NewApp("db", 1, uses("pw", onChange)))
	w.prove("db", "h1")
	return w
}

func TestOldSecretValueIsKeptUntilTheRolloutSucceeds(t *testing.T) {
	w := withSecret(t, "")
	first := w.App("db").Version
	w.Must(w.nextValue("pw"))
	if a := w.App("db"); a.Version == first || !a.NewVersionNotYetStable() || a.Spec.Secrets["pw"].Version != 2 {
		t.Fatalf("after a new value: %+v", a)
	}
	w.roll("db", "h1")
	w.keeps("pw", 1, 2)

	w.Must(Command{SetRollout: &SetRollout{App: "db", Rollout: w.App("db").Rollout, Revert: true}})
	w.roll("db", "h1")
	if got := w.State.AssignmentsOf("h1"); got.Assignments[0].Spec.Secrets["pw"].Version != 1 || len(got.Secrets) != 1 || got.Secrets[0].Version != 1 {
		t.Fatalf("after the rollback: %+v", got)
	}
	plan := planner.Plan(w.State, Observations{}, WhatIf{Put: &PutIntents{Intents: intent.Intents{Apps: []intent.App{NewApp("db", 1, uses("pw", ""))}}}})
	if got := fmt.Sprint(plan.Changes); got != "[{change app db [{secrets.pw.version 1 2}]}]" {
		t.Errorf("plan: %s", got)
	}

	w.Must(w.nextValue("pw"))
	w.keeps("pw", 1, 3)
	w.prove("db", "h1")
	w.keeps("pw", 3)
}

func TestSecretWriteBasedOnOutdatedStateIsRejected(t *testing.T) {
	w := withSecret(t, "")
	stale := w.nextValue("pw")
	w.putBound(NewApp("db", 1, uses("pw", ""), runs("/bin/other")))
	w.Refuse(RejectConflict, stale)
	stale = w.nextValue("other")
	w.Must(w.nextValue("other"))
	w.Refuse(RejectConflict, stale)
	w.Refuse(RejectInvalid, Command{PutSecret: &PutSecret{Name: "pw", Value: SecretValue{Version: 7}}})
	w.Refuse(RejectInvalid, Command{PutSecret: &PutSecret{Name: "../pw", Value: SecretValue{Version: 1, ID: "x"}}})
	if why := w.Refuse(RejectUnknown, Command{
		PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{NewApp("web", 1, uses("none", ""))}}},
	}); !strings.Contains(why, "ganglion secret set none") {
		t.Error(why)
	}
}

func TestTotalSizeOfSecretsIsLimited(t *testing.T) {
	w := newWorld(t)
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: RetentionLevel}})
	large := func(name string) Command {
		c := w.nextValue(name)
		c.PutSecret.Value.Sealed = make([]byte, MaxSecretBytes)
		return c
	}
	for i := range MaxAllSealed / MaxSecretBytes {
		w.Must(large(fmt.Sprint("s", i)))
	}
	w.Refuse(RejectLimit, large("more"))
	w.Must(large("s0")) // the old value makes room
}

func TestDeletingASecretInUseIsRefusedAndNamesTheApps(t *testing.T) {
	w := withSecret(t, "")
	w.putBound(NewApp("web", 1, uses("pw", "")))
	del := Command{DeleteSecret: &DeleteSecret{Name: "pw"}}
	if why := w.Refuse(RejectConflict, del); !strings.Contains(why, "used by db, web") {
		t.Error(why)
	}
	w.Must(Command{DeleteApp: &DeleteApp{Name: "web"}})
	w.Put(NewApp("db", 1))
	w.Refuse(RejectConflict, del) // the rollout may still go back
	w.prove("db", "h1")
	w.Must(del)
	w.Refuse(RejectUnknown, del)
	if why := w.Refuse(RejectUnknown, w.State.FillInComputedFields(Command{Rollback: &Rollback{App: "db"}})); !strings.Contains(why, `no secret "pw"`) {
		t.Error(why)
	}
}

func TestRollbackKeepsTheAppsCurrentSecretValue(t *testing.T) {
	w := withSecret(t, "")
	first := w.App("db").Version
	w.putBound(NewApp("db", 1, uses("pw", ""), runs("/bin/next")))
	w.prove("db", "h1")
	w.Must(w.nextValue("pw"))
	w.prove("db", "h1")
	if why := w.Refuse(RejectConflict,
		w.State.FillInComputedFields(Command{Rollback: &Rollback{App: "db"}})); !strings.Contains(why, "differs only in an old value") {
		t.Error(why)
	}
	w.Must(Command{PutSecret: &PutSecret{Name: "pw", Value: w.nextValue("pw").PutSecret.Value}}) // without a rollout
	w.Must(w.State.FillInComputedFields(Command{Rollback: &Rollback{App: "db", To: first}}))
	if a := w.App("db"); a.Spec.Run.Command[0] != "/bin/db" || a.Spec.Secrets["pw"].Version != 2 || a.Version != a.Spec.Version() {
		t.Fatalf("%+v", a)
	}
}

func TestOnlySecretChangesThatNeedNoRestartReloadACopy(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1", "h2")
	all := []func(*intent.App){uses("restart", ""), uses("signal", intent.OnChangeSignal), uses("none", intent.OnChangeNone)}
	set := func(names ...string) {
		for _, name := range names {
			w.Must(w.nextValue(name))
		}
	}
	set("restart", "signal", "none")
	w.putBound(NewApp("db", 1, all...))
	started := w.roll("db", "h1").Generation

	set("none")
	if p := w.roll("db", "h1"); p.Reload != (Reload{Since: started}) {
		t.Errorf("none: %+v", p)
	}
	set("signal")
	signalled := w.roll("db", "h1")
	set("none") // a host that skips a generation still sends the signal
	if p := w.roll("db", "h1"); p.Reload != (Reload{Since: started, Signal: signalled.Generation}) {
		t.Errorf("signal, then none: %+v", p)
	}
	for name, change := range map[string]func() (host string){
		"restart":    func() string { set("signal", "restart"); return "h1" },
		"no change":  func() string { return "h1" },
		"other host": func() string { set("signal"); return "h2" },
		"asked to restart": func() string {
			set("signal")
			w.Must(Command{RestartApp: &RestartApp{App: "db"}})
			return "h1"
		},
		"other command": func() string {
			set("signal")
			w.putBound(NewApp("db", 1, append(all, runs(fmt.Sprint("/", w.Index)))...))
			return "h1"
		},
	} {
		w.roll("db", "h1")
		if p := w.roll("db", change()); p.Reload != (Reload{}) {
			t.Errorf("%s: %+v", name, p)
		}
	}
}

func TestRemovalListsTheSecretsThatAHostCouldRead(t *testing.T) {
	w := withSecret(t, "")
	w.Enrol("h4")
	w.Must(w.nextValue("unused"))
	w.Must(Command{ShareSecrets: &ShareSecrets{Host: "h3"}})
	w.Must(w.nextValue("pw"))
	w.prove("db", "h2")
	w.roll("db", "h4") // h2 has no copy now, and has had the current value; h1 has had a deleted one
	for host, want := range map[string][]string{"h1": nil, "h2": {"pw"}, "h3": {"pw", "unused"}} {
		w.Must(Command{RemoveHost: &RemoveHost{Name: host, ID: "id-" + host}})
		if r, _ := w.State.RevocationByHostName(host); !slices.Equal(r.Secrets, want) {
			t.Errorf("%s: %v, want %v", host, r.Secrets, want)
		}
	}
}

func TestSnapshotRestoreKeepsCurrentSecretsAndListsUndecryptableOnes(t *testing.T) {
	w := withSecret(t, "")
	saved := w.State.ToRestoreCommand()
	restore := func(w *world, opens bool) []string {
		c, lost := saved.AdaptedToMesh(w.State).WithSecrets(w.State, func(v SecretValue) bool { return v.Key != "" }, func(_ string, v SecretValue) SecretValue {
			if !opens {
				v.Key, v.Sealed = "", nil
			}
			return v
		})
		w.Must(Command{Restore: &c})
		return lost
	}
	w.Must(w.nextValue("pw"))
	w.prove("db", "h1")
	before := w.App("db")
	if lost := restore(w, true); lost != nil || !SameStored(w.App("db"), before) {
		t.Errorf("a restore took an app back to an old value: %+v, lost %v", w.App("db"), lost)
	}
	w.Must(Command{DeleteApp: &DeleteApp{Name: "db"}})
	restore(w, false)
	if w.keeps("pw", 2); w.App("db").Version != before.Version {
		t.Errorf("a deleted app came back as %+v", w.App("db"))
	}

	other := &world{&World{T: t, State: New()}}
	other.Must(Command{Found: &InitializeMesh{MeshID: "other", Name: "new", CACert: []byte("c"), CAKey: []byte("k"), GossipKey: []byte("g")}})
	if lost := restore(other, false); !slices.Equal(lost, []string{"pw"}) {
		t.Errorf("without keys: lost %v", lost)
	}
	lost := restore(other, true)
	if v, _ := SecretsOf(other.State).Value("pw", 1); lost != nil || v.Key == "" || len(other.State.Placements()) > 0 {
		t.Errorf("then with keys: %+v, lost %v", v, lost)
	}
}

func TestReplacedSecretValuesAreKeptForSevenDays(t *testing.T) {
	w := withSecret(t, "")
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: RetentionLevel}})
	onDay := func(day int64, c Command) {
		c.At = day * 24 * time.Hour.Milliseconds()
		w.Must(c)
	}
	change := func(day int64, c Command) {
		w.Must(c)
		w.roll("db", "h1")
		onDay(day, w.ends("db", OutcomeDone))
	}
	change(10, w.nextValue("pw")) // the days count from the last use
	change(12, w.nextValue("pw"))
	w.keeps("pw", 1, 2, 3)
	w.Refuse(RejectConflict, w.State.FillInComputedFields(Command{Rollback: &Rollback{App: "db"}}))
	if x, _ := SecretsOf(w.State).Get("pw"); x.Previous() != 2 {
		t.Errorf("a rollback of the secret goes to v%d", x.Previous())
	}
	change(16, Command{PutSecret: new(NewPutSecret(w.State, "pw", SecretValue{Version: 1}))})
	onDay(18, w.nextValue("other"))
	w.keeps("pw", 1, 2, 3)
	onDay(19, w.nextValue("other"))
	w.keeps("pw", 1, 3)
	onDay(23, w.nextValue("other"))
	w.keeps("pw", 1)
}
