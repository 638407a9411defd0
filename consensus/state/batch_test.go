package state_test

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func batchOf(commands ...Command) Command {
	return Command{Batch: &Batch{Commands: commands}}
}

func stopCommand(app string) Command {
	return Command{SetRunning: &SetRunning{App: app, Stopped: true}}
}

func TestRejectedBatchChangesNothing(t *testing.T) {
	w := newWorld(t)
	w.Put(NewApp("db", 1), NewApp("web", 1))
	before := SnapshotOf(t, w.State)
	w.Refuse(RejectUnknown, batchOf(stopCommand("db"), Command{DeleteApp: &DeleteApp{Name: "web"}}, stopCommand("web")))
	w.Refuse(RejectInvalid, batchOf())
	w.Refuse(RejectInvalid, batchOf(stopCommand("db"), batchOf(stopCommand("web"))))
	w.Refuse(RejectInvalid, batchOf(stopCommand("db"), Command{MoveCopy: &MoveCopy{App: "web", Host: "h1"}}))
	w.Refuse(RejectInvalid, batchOf(stopCommand("db"), Command{}))
	if !bytes.Equal(before, SnapshotOf(t, w.State)) {
		t.Error("the state has changed")
	}
}

func TestBatchIsOneEntryWithTheEventsOfAllItsCommands(t *testing.T) {
	w := newWorld(t)
	w.Put(NewApp("cache", 1), NewApp("db", 1), NewApp("web", 1))
	batch := batchOf(stopCommand("web"), Command{DeleteApp: &DeleteApp{Name: "cache"}}, stopCommand("db"), stopCommand("db"))
	batch.By, batch.RequestID = "operator/ann", "once"
	res := w.Apply(batch)
	if res.Err != nil || !res.Changed || !w.App("db").Stopped || !w.App("web").Stopped {
		t.Fatalf("%+v", res)
	}

	var got []string
	for _, e := range w.State.UnpublishedEvents(res.Revision) {
		got = append(got, fmt.Sprint(e.Nth, " ", e.Intent.Op, " ", e.Intent.Name, " ", e.By))
	}
	if want := []string{"0 stop web operator/ann", "1 remove cache operator/ann", "2 stop db operator/ann"}; !slices.Equal(got, want) {
		t.Errorf("events %q, want %q", got, want)
	}
	if _, err := Read(bytes.NewReader(SnapshotOf(t, w.State))); err != nil {
		t.Error(err)
	}
	if again := w.Apply(batch); !again.Repeated || again.Revision != res.Revision || !w.State.HasAccepted("once") {
		t.Errorf("repeated: %+v", again)
	}
}

// The name of the version that a rollback runs depends on the secrets that the batch has taken back before.
func TestBatchedCommandIsComputedFromTheStateAfterEarlierCommands(t *testing.T) {
	w := newWorld(t)
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: BatchLevel}})
	release := func(version int) {
		for _, name := range []string{"key", "password"} {
			w.Must(Command{PutSecret: &PutSecret{Name: name, Value: SecretValue{Version: version, ID: fmt.Sprint(name, version), Key: "key", Sealed: []byte("sealed")}}})
		}
		w.Put(NewApp("db", 1, func(a *intent.App) {
			a.Secrets = map[string]intent.Secret{"key": {Version: version}, "password": {Version: version}}
		}))
		done := w.App("db").Rollout
		done.Outcome = OutcomeDone
		w.Must(Command{SetRollout: &SetRollout{App: "db", Rollout: done}})
	}
	release(1)
	release(2)

	batch := w.State.FillInComputedFields(batchOf(Command{PutSecret: &PutSecret{Name: "password", Value: SecretValue{Version: 1}}},
		Command{Rollback: &Rollback{App: "db"}}))
	w.Must(batch)
	if db := w.App("db"); db.Spec.Secrets["password"].Version != 1 || db.Spec.Secrets["key"].Version != 2 || db.Version != db.Spec.Version() {
		t.Errorf("version %s has %+v", db.Version, db.Spec.Secrets)
	}
}

func TestRolloutsInABatchNeedWriterLevelAndSettleTheirRelease(t *testing.T) {
	for _, c := range []struct {
		outcomeOfDB Outcome
		want        ReleaseOutcome
	}{{OutcomeDone, ReleaseUnderWay}, {OutcomeHeld, ReleaseFailed}} {
		w := newWorld(t)
		w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: WriterLevel}})
		apps := []intent.App{NewApp("cache", 0), NewApp("db", 0), NewApp("web", 0)}
		w.Must(Command{PutIntents: &PutIntents{Set: "shop", Intents: intent.Intents{Apps: apps}, Release: &BeginRelease{Project: "shop"}}})
		end := func(app string, outcome Outcome) Command {
			r := w.App(app).Rollout
			r.Outcome = outcome
			return Command{SetRollout: &SetRollout{App: app, Rollout: r}}
		}

		batch := batchOf(end("cache", OutcomeDone), end("db", c.outcomeOfDB))
		if ThisRelease().CheckCommand(batch, MinLevel) == nil || ThisRelease().CheckCommand(batchOf(stopCommand("db")), MinLevel) != nil {
			t.Error("want only a batch with rollouts refused at the floor")
		}
		if w.Must(batch); w.State.Project("shop").Latest().Outcome != c.want {
			t.Errorf("db is %s: the release is %+v, want %s", c.outcomeOfDB, w.State.Project("shop").Latest(), c.want)
		}
		for _, name := range []string{"cache", "db", "web"} {
			if got := w.App(name).FailsRelease(w.State.Project("shop").Latest()); got != (name == "db" && c.want == ReleaseFailed) {
				t.Errorf("db is %s: FailsRelease of %s is %v", c.outcomeOfDB, name, got)
			}
		}
		if w.Must(batchOf(end("web", OutcomeDone), end("db", OutcomeDone))); w.State.Project("shop").Latest().Outcome != ReleaseDone {
			t.Errorf("all apps are done: the release is %+v", w.State.Project("shop").Latest())
		}
		w.Refuse(RejectInvalid, batchOf(Command{SetRollout: &SetRollout{App: "db", Rollout: w.App("db").Rollout, Flip: true}}))
	}
}
