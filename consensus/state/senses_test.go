package state_test

import (
	"bytes"
	"reflect"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

func warmth(name, program string) intent.Sense {
	return intent.Sense{Name: name, Command: []string{program}, Every: intent.Second, Timeout: intent.Second}
}

func putSenses(set string, list ...intent.Sense) Command {
	return Command{PutIntents: &PutIntents{Intents: intent.Intents{Senses: list}, Set: set}}
}

// TestDeclaredSensorIsAssignedToEveryHost: a sense is in the assignments of every host. Applying it unchanged
// does not change the assignments.
func TestDeclaredSensorIsAssignedToEveryHost(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1")
	w.Must(putSenses("", warmth("warm", "/a")))
	w.Enrol("h2")
	for _, host := range []string{"h1", "h2"} {
		if got := w.State.AssignmentsOf(host).Senses; len(got) != 1 || got[0].Command[0] != "/a" {
			t.Errorf("slice of %s has senses %+v", host, got)
		}
	}
	at := w.State.AssignmentsOf("h1").Index
	for _, same := range []Command{putSenses("", warmth("warm", "/a")), putSenses("ops", warmth("warm", "/a"))} {
		w.Must(same)
		if i := w.State.AssignmentsOf("h1").Index; i != at {
			t.Errorf("a slice moved from %d to %d though its senses did not change", at, i)
		}
	}
	w.Must(putSenses("", warmth("warm", "/b")))
	x, _ := w.State.Sense("warm")
	if sl := w.State.AssignmentsOf("h2"); sl.Index <= at || sl.Senses[0].Command[0] != "/b" || x.Set != "ops" || x.Created >= x.Modified {
		t.Errorf("after the change: slice %+v, sense %+v", sl, x)
	}
	w.Refuse(RejectConflict, Command{PutIntents: &PutIntents{
		Intents: intent.Intents{Senses: []intent.Sense{warmth("warm", "/c")}}, Expect: map[string]uint64{SenseKey("warm"): x.Created},
	}})
	if got := Changes(w.State, *putSenses("", warmth("warm", "/c")).PutIntents); len(got) != 1 ||
		got[0].Op != intent.OpChange || got[0].Kind != intent.ChangeSense {
		t.Errorf("changes: %+v", got)
	}
	w.Refuse(RejectInvalid, putSenses("", warmth("warm", "/c"), warmth("warm", "/d")))
	w.Refuse(RejectInvalid, putSenses("", warmth("Warm", "/c")))
	w.Refuse(RejectUnknown, Command{DeleteSense: &DeleteSense{Name: "cold"}})
}

// TestUserDefinedSensesAreRemovedByDeleteOrPrune: senses are removed by name, or by applying their set without them. Senses of
// other sets stay.
func TestUserDefinedSensesAreRemovedByDeleteOrPrune(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1")
	w.Must(putSenses("ops", warmth("warm", "/a")))
	w.Must(putSenses("", warmth("other", "/a")))
	prune := Command{PutIntents: &PutIntents{Set: "ops", Prune: true}}
	if got := Changes(w.State, *prune.PutIntents); len(got) != 1 || got[0].Op != intent.OpRemove || got[0].Name != "warm" {
		t.Errorf("changes: %+v", got)
	}
	w.Must(prune)
	if sl := w.State.AssignmentsOf("h1"); len(sl.Senses) != 1 || sl.Senses[0].Name != "other" {
		t.Errorf("after the prune: %+v", sl)
	}
	w.Must(Command{DeleteSense: &DeleteSense{Name: "other"}})
	if sl := w.State.AssignmentsOf("h1"); len(sl.Senses) != 0 {
		t.Errorf("after the delete: %+v", sl)
	}
}

// TestSensesSurviveSnapshotAndRestore: snapshots and backups contain senses.
func TestSensesSurviveSnapshotAndRestore(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1")
	w.Must(putSenses("ops", warmth("warm", "/a")))
	var file bytes.Buffer
	if err := w.State.Write(&file); err != nil {
		t.Fatal(err)
	}
	again, err := Read(&file)
	if err != nil || !reflect.DeepEqual(again.Senses(), w.State.Senses()) {
		t.Errorf("read %+v, %v", again.Senses(), err)
	}
	saved := w.State.ToRestoreCommand()
	want := w.State.Senses()[0].Spec
	w.Must(putSenses("", warmth("warm", "/b"), warmth("other", "/x")))
	if got := RestoreChanges(w.State, saved); len(got) != 2 {
		t.Errorf("changes of a restore: %+v", got)
	}
	w.Must(Command{Restore: &saved})
	if got := w.State.Senses(); len(got) != 1 || !reflect.DeepEqual(got[0].Spec, want) {
		t.Errorf("after the restore: %+v", got)
	}
}
