package state_test

import (
	"bytes"
	"reflect"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func putTarget(set, repository string, apps ...intent.App) Command {
	t := intent.BackupTarget{
		Name: "offsite", Repository: repository, Password: "pw",
		Secrets: map[string]string{"B2_ACCOUNT_KEY": "key"}, Mesh: &intent.MeshBackup{},
	}
	return Command{PutIntents: &PutIntents{Intents: intent.Intents{BackupTargets: []intent.BackupTarget{t}, Apps: apps}.Normalize(), Set: set}}
}

func savedApp(to string) intent.App {
	return intent.App{Name: "db", Run: intent.Run{Command: []string{"/db"}}, Volumes: map[string]intent.Volume{"data": {Backup: &intent.Backup{To: to}}}}
}

func withTargetSecrets(t *testing.T) *world {
	w := newWorld(t)
	w.Enrol("h1")
	w.Must(w.nextValue("pw"))
	w.Must(w.nextValue("key"))
	return w
}

func (w *world) refuseWith(kind RejectKind, c Command, want string) {
	w.T.Helper()
	if why := w.Refuse(kind, c); !strings.Contains(why, want) {
		w.T.Errorf("rejected with %q, want %q", why, want)
	}
}

func TestBackupTargetDependenciesCannotBeRemoved(t *testing.T) {
	w := newWorld(t)
	w.Must(w.nextValue("pw"))
	w.refuseWith(RejectUnknown, putTarget("ops", "/a"), "ganglion secret set key")
	w.Must(w.nextValue("key"))
	w.refuseWith(RejectUnknown, putTarget("ops", "/a", savedApp("elsewhere")), `no backup target "elsewhere"`)
	w.Must(putTarget("ops", "/a", savedApp("offsite")))

	w.refuseWith(RejectConflict, Command{DeleteSecret: &DeleteSecret{Name: "key"}}, "backup target offsite")
	w.refuseWith(RejectConflict, Command{DeleteTarget: &DeleteTarget{Name: "offsite"}}, "used by db")
	onlyApp := intent.Intents{Apps: []intent.App{savedApp("offsite")}}.Normalize()
	w.refuseWith(RejectConflict, Command{PutIntents: &PutIntents{Intents: onlyApp, Set: "ops", Prune: true}}, "used by db")
	stale := putTarget("", "/b")
	stale.PutIntents.Expect = map[string]uint64{BackupTargetKey("offsite"): 0}
	w.refuseWith(RejectConflict, stale, "apply backup_target/offsite")

	prune := PutIntents{Set: "ops", Prune: true}
	if got := Changes(w.State, prune); len(got) != 2 || got[1].Kind != intent.ChangeBackupTarget || got[1].Op != intent.OpRemove {
		t.Errorf("changes: %+v", got)
	}
	w.Must(Command{PutIntents: &prune})
	w.Must(Command{DeleteSecret: &DeleteSecret{Name: "key"}})
	w.Refuse(RejectUnknown, Command{DeleteTarget: &DeleteTarget{Name: "offsite"}})
	if why := w.Heard.Differs(w.State); why != "" {
		t.Error(why)
	}
}

func TestBackupTargetRefusesAGeneratedPassword(t *testing.T) {
	w := withTargetSecrets(t)
	generate := func(name string) Command {
		c := w.nextValue(name)
		c.PutSecret.Value.Generated = true
		return c
	}
	w.Must(generate("pw"))
	w.refuseWith(RejectConflict, putTarget("", "/a"), "ganglion secret set pw")
	w.Must(w.nextValue("pw"))
	w.Must(putTarget("", "/a"))
	w.refuseWith(RejectConflict, generate("pw"), "ganglion secret set pw")
	w.Must(generate("key"))
}

func TestBackupTargetChangeUpdatesAssignments(t *testing.T) {
	w := withTargetSecrets(t)
	w.Must(putTarget("", "/a"))
	for _, step := range []struct {
		what    string
		c       Command
		reaches bool
	}{
		{"the same target in a set", putTarget("ops", "/a"), false},
		{"an outcome", Command{RecordChore: &RecordChore{Target: "offsite", Repository: "/a", Kind: ChoreCheck, At: 1}}, false},
		{"another secret", w.nextValue("other"), false},
		{"its secret", w.nextValue("key"), true},
		{"another repository", putTarget("", "/b"), true},
	} {
		before := w.State.AssignmentsOf("h1").Index
		if w.Must(step.c); (w.State.AssignmentsOf("h1").Index > before) != step.reaches {
			t.Errorf("%s: want a change of the assignments: %v", step.what, step.reaches)
		}
	}
	o, ok := BackupTargetSettings(w.State, "offsite")
	if !ok || o.Spec.Repository != "/b" || len(o.Secrets) != 2 || o.Secrets[0].String() != "key v2" || o.Secrets[1].String() != "pw v1" || o.Secrets[0].ID == "" {
		t.Errorf("order: %+v", o)
	}
}

func TestRepositoryMaintenanceResultsAreRecorded(t *testing.T) {
	w := withTargetSecrets(t)
	w.Must(putTarget("", "/a"))
	record := func(at int64, why string) Command {
		return Command{RecordChore: &RecordChore{Target: "offsite", Repository: "/a", Kind: ChoreMesh, At: at, Why: why}}
	}
	has := func(want Chore) {
		t.Helper()
		if got, _ := w.State.BackupTarget("offsite"); got.Mesh != want || got.Check != (Chore{}) {
			t.Errorf("got %+v and %+v, want %+v", got.Mesh, got.Check, want)
		}
	}
	w.Must(record(10, ""))
	w.Must(record(20, "down"))
	w.Must(record(30, "still down"))
	has(Chore{Done: 10, Count: 1, Tried: 30, Why: "still down", Failures: 2})
	w.Must(w.nextValue("key"))
	has(Chore{Done: 10, Count: 1, Tried: 30, Why: "still down"})
	w.Must(record(40, ""))
	has(Chore{Done: 40, Count: 2, Tried: 40})
	w.Must(putTarget("", "/b"))
	w.Refuse(RejectConflict, record(50, ""))
	has(Chore{})
}

func TestBackupTargetsSurviveSnapshotAndRestore(t *testing.T) {
	w := withTargetSecrets(t)
	w.Must(putTarget("ops", "/a", savedApp("offsite")))
	w.Must(Command{RecordChore: &RecordChore{Target: "offsite", Repository: "/a", Kind: ChoreCheck, At: 10}})
	again, err := Read(bytes.NewReader(SnapshotOf(t, w.State)))
	if err != nil || !reflect.DeepEqual(again.BackupTargets(), w.State.BackupTargets()) {
		t.Fatalf("read %+v, %v", again, err)
	}
	saved, want := w.State.ToRestoreCommand(), w.State.DeclarationsInSet("ops").BackupTargets
	w.Must(Command{PutIntents: &PutIntents{Set: "ops", Prune: true}})
	if got := RestoreChanges(w.State, saved); len(got) != 2 {
		t.Errorf("changes of a restore: %+v", got)
	}
	w.Must(Command{Restore: &saved})
	if got := w.State.DeclarationsInSet("ops").BackupTargets; len(got) != 1 || !reflect.DeepEqual(got, want) {
		t.Errorf("after the restore: %+v", got)
	}
}

func TestTargetKeepsTheIDOfItsRepository(t *testing.T) {
	w := withTargetSecrets(t)
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: LineageLevel}})
	record := func(id string) Command {
		return Command{RecordRepository: &SetBackupRepositoryID{Target: "offsite", Repository: "/a", ID: id}}
	}
	after := func(what string, c Command, id string) {
		t.Helper()
		before := w.State.AssignmentsOf("h1").Index
		w.Must(c)
		if o, _ := BackupTargetSettings(w.State, "offsite"); o.RepositoryID != id ||
			o.Opened != (id != "") || o.Opening != (id == "") || w.State.AssignmentsOf("h1").Index == before {
			t.Errorf("after %s: %+v, want the id %q on all hosts", what, o, id)
		}
	}
	after("the declaration", putTarget("", "/a"), "")
	after("the first opening", record("one"), "one")
	saved := w.State.ToRestoreCommand()
	after("a new secret", w.nextValue("key"), "one")
	w.Must(Command{RecordChore: &RecordChore{Target: "offsite", Repository: "/a", Kind: ChoreMesh, At: 1}})
	after("backup init", record("two"), "two")
	if got, _ := w.State.BackupTarget("offsite"); got.Mesh.Done != 0 {
		t.Errorf("the new repository counts as having the mesh: %+v", got.Mesh)
	}
	after("a restore at the same location", Command{Restore: &saved}, "two")
	after("a new location", putTarget("", "/b"), "")
	w.Refuse(RejectConflict, record("late"))
	after("a restore of the former location", Command{Restore: &saved}, "one")
	w = withTargetSecrets(t)
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: LineageLevel}})
	after("a restore into a new mesh", Command{Restore: new(saved.AdaptedToMesh(w.State))}, "one")

	after("another location", putTarget("", "/b"), "")
	saved.BackupTargets[0].RepositoryID, saved.BackupTargets[0].Check.Done = "", 1
	w.Must(Command{Restore: new(saved.AdaptedToMesh(w.State))})
	if o, _ := BackupTargetSettings(w.State, "offsite"); !o.Opened {
		t.Error("after a restore from an earlier level, a missing repository would be initialised")
	}
	after("a new location", putTarget("", "/b"), "")
}

func TestBackupsWaitUntilTheLeaderHasOpenedRemoteStorage(t *testing.T) {
	const repository = "b2:bucket"
	w := withTargetSecrets(t)
	checked := func(why string) Command {
		return Command{RecordChore: &RecordChore{Target: "offsite", Repository: repository, Kind: ChoreCheck, At: 1, Why: why}}
	}
	for i, step := range []struct {
		c       Command
		opening bool
	}{{putTarget("", "/a"), false}, {putTarget("", repository), true}, {checked("denied"), false}, {w.nextValue("key"), true}, {checked(""), false}} {
		before := w.State.AssignmentsOf("h1").Index
		w.Must(step.c)
		if o, _ := BackupTargetSettings(w.State, "offsite"); o.Opening != step.opening || w.State.AssignmentsOf("h1").Index == before {
			t.Errorf("step %d: opening is %v, or hosts do not learn of it", i, o.Opening)
		}
	}
}
