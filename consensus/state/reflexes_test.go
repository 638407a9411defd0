package state_test

import (
	"bytes"
	"reflect"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func shed(when string) intent.Reflex {
	return intent.Reflex{Name: "shed", When: when, Act: []intent.Action{{Op: "restart", Target: "web"}}, Mode: intent.ModeEnforce}
}

// TestReflexesReachEveryHost: a reflex outside of apps is in the assignments of every host,
// including hosts that join later. Applying it unchanged does not change the assignments.
func TestReflexesReachEveryHost(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1")
	w.Must(PutReflexes("", shed("a")))
	w.Enrol("h2")
	for _, host := range []string{"h1", "h2"} {
		if got := w.State.AssignmentsOf(host).Reflexes; len(got) != 1 || got[0].When != "a" {
			t.Errorf("slice of %s has reflexes %+v", host, got)
		}
	}
	at := w.State.AssignmentsOf("h1").Index
	for _, same := range []Command{PutReflexes("", shed("a")), PutReflexes("ops", shed("a"))} {
		w.Must(same)
		if i := w.State.AssignmentsOf("h1").Index; i != at {
			t.Errorf("a slice moved from %d to %d though its reflexes did not change", at, i)
		}
	}
	w.Must(PutReflexes("", shed("b")))
	r, _ := w.State.Reflex("shed")
	if sl := w.State.AssignmentsOf("h2"); sl.Index <= at || sl.Reflexes[0].When != "b" || r.Set != "ops" || r.Created >= r.Modified {
		t.Errorf("after the change: slice %+v, reflex %+v", sl, r)
	}
	w.Refuse(RejectConflict, Command{PutIntents: &PutIntents{
		Intents: intent.Intents{Reflexes: []intent.Reflex{shed("c")}}, Expect: map[string]uint64{ReflexKey("shed"): r.Created},
	}})
	if got := Changes(w.State, *PutReflexes("", shed("c")).PutIntents); len(got) != 1 || got[0].Op != intent.OpChange || got[0].Kind != intent.ChangeReflex {
		t.Errorf("changes: %+v", got)
	}
}

// TestReflexesAreRemovedByNameOrPrune: reflexes are removed by name, or by applying their set without them.
// Reflexes of other sets stay.
func TestReflexesAreRemovedByNameOrPrune(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1")
	other := shed("x")
	other.Name = "other"
	w.Must(PutReflexes("ops", shed("a")))
	w.Must(PutReflexes("", other))
	before := w.State.AssignmentsOf("h1").Index
	prune := Command{PutIntents: &PutIntents{Set: "ops", Prune: true}}
	if got := Changes(w.State, *prune.PutIntents); len(got) != 1 || got[0].Op != intent.OpRemove || got[0].Name != "shed" {
		t.Errorf("changes: %+v", got)
	}
	w.Must(prune)
	if sl := w.State.AssignmentsOf("h1"); len(sl.Reflexes) != 1 || sl.Reflexes[0].Name != "other" || sl.Index <= before {
		t.Errorf("after the prune: %+v", sl)
	}
	w.Must(Command{DeleteReflex: &DeleteReflex{Name: "other"}})
	if sl := w.State.AssignmentsOf("h1"); len(sl.Reflexes) != 0 {
		t.Errorf("after the delete: %+v", sl)
	}
}

// TestRulesSurviveSnapshotAndRestore: snapshots and backups contain reflexes.
func TestRulesSurviveSnapshotAndRestore(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1")
	w.Must(PutReflexes("ops", shed("a")))
	var file bytes.Buffer
	if err := w.State.Write(&file); err != nil {
		t.Fatal(err)
	}
	again, err := Read(&file)
	if err != nil || !reflect.DeepEqual(again.Reflexes(), w.State.Reflexes()) {
		t.Errorf("read %+v, %v", again.Reflexes(), err)
	}
	saved := w.State.ToRestoreCommand()
	want := w.State.Reflexes()[0].Spec
	other := shed("x")
	other.Name = "other"
	w.Must(PutReflexes("", shed("b"), other))
	if got := RestoreChanges(w.State, saved); len(got) != 2 {
		t.Errorf("changes of a restore: %+v", got)
	}
	w.Must(Command{Restore: &saved})
	if got := w.State.Reflexes(); len(got) != 1 || !reflect.DeepEqual(got[0].Spec, want) {
		t.Errorf("after the restore: %+v", got)
	}
}
