package state_test

import (
	"bytes"
	"fmt"
	"reflect"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

func putNotify(set string, list ...intent.Notify) Command {
	return Command{PutIntents: &PutIntents{Intents: intent.Intents{Notifies: list}.Normalize(), Set: set}}
}

func (w *world) recordAlerts(name string, alerts ...Alert) Command {
	n, _ := NotifyOf(w.State, name)
	return Command{RecordAlerts: &RecordAlerts{Name: name, Expect: n.Recorded, Alerts: alerts}}
}

func TestWebhooksSecretCannotBeDeletedUntilTheWebhookIsPruned(t *testing.T) {
	w := newWorld(t)
	ops := intent.Notify{Name: "ops", URLSecret: "hook"}
	w.refuseWith(RejectUnknown, putNotify("base", ops), "ganglion secret set hook")
	w.Must(w.nextValue("hook"))
	w.Must(putNotify("base", ops, intent.Notify{Name: "chat", URL: "https://example.org/a"}))
	w.Must(putNotify("", intent.Notify{Name: "free", URL: "https://example.org/b"}))
	w.refuseWith(RejectConflict, Command{DeleteSecret: &DeleteSecret{Name: "hook"}}, "notify ops")
	var many []intent.Notify
	for i := range MaxNotifies {
		many = append(many, intent.Notify{Name: fmt.Sprint("n", i), URL: "https://example.org/c"})
	}
	w.Refuse(RejectLimit, putNotify("", many...))

	prune := PutIntents{Set: "base", Prune: true}
	if got := Changes(w.State, prune); len(got) != 2 || got[1].Kind != intent.ChangeNotify || got[1].Op != intent.OpRemove {
		t.Errorf("changes: %+v", got)
	}
	w.Must(Command{PutIntents: &prune})
	w.Must(Command{DeleteSecret: &DeleteSecret{Name: "hook"}})
	w.Refuse(RejectUnknown, Command{DeleteNotify: &DeleteNotify{Name: "ops"}})
	w.Must(Command{DeleteNotify: &DeleteNotify{Name: "free"}})
	if why := w.Heard.Differs(w.State); why != "" {
		t.Error(why)
	}
}

func TestAlertStateIsNotRestoredFromBackup(t *testing.T) {
	w := newWorld(t)
	ops := intent.Notify{Name: "ops", URL: "https://example.org/a"}
	w.Must(putNotify("", ops))
	saved, revision := w.State.ToRestoreCommand(), w.State.Revision()
	sent := Alert{Key: "app/web", Text: "App web is down.", Since: 1, Sent: true}
	record := w.recordAlerts("ops", sent)
	w.Must(record)
	w.Refuse(RejectConflict, record)
	w.Refuse(RejectLimit, w.recordAlerts("ops", make([]Alert, MaxAlerts+1)...))
	if w.Must(putNotify("", ops)); w.State.Revision() != revision {
		t.Error("an alert or the same declaration has changed the revision")
	}
	var file bytes.Buffer
	if err := w.State.Write(&file); err != nil {
		t.Fatal(err)
	}
	if back, err := Read(&file); err != nil || !reflect.DeepEqual(NotifiesOf(back), NotifiesOf(w.State)) {
		t.Errorf("after a snapshot: %v", err)
	}

	w.Must(putNotify("", intent.Notify{Name: "later", URL: ops.URL}))
	w.Must(Command{Restore: &saved})
	before := NotifiesOf(w.State)
	ops.URL = "https://example.org/b"
	w.Must(putNotify("", ops))
	if len(before) != 1 || !reflect.DeepEqual(before[0].Alerts, []Alert{sent}) {
		t.Errorf("after a restore: %+v", before)
	}
	if n, _ := NotifyOf(w.State, "ops"); len(n.Alerts) != 1 || !n.Alerts[0].Due() {
		t.Errorf("another webhook does not get the open trouble: %+v", n)
	}
}
