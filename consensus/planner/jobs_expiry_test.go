package planner

import (
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func forAnHour(a *intent.App) { a.TTLAfterFinished = intent.Hour }

func TestFinishedJobIsDeletedAfterItsTTL(t *testing.T) {
	w := newJobWorld(t, "h1")
	w.Put(once("done", forAnHour), once("failed", forAnHour), once("runs", forAnHour), once("needed", forAnHour), once("plain"),
		NewApp("web", 0, func(a *intent.App) { a.After = []string{"needed"} }))
	w.settle()
	for _, name := range []string{"done", "needed", "plain"} {
		w.done(name)
	}
	w.fails("failed")
	w.is("runs", CopyRunning)
	w.at("2026-03-01 12:59:59")
	for name, want := range map[string]string{"done": "; to be deleted at 2026-03-01 13:00:00 UTC", "needed": "; kept while web names it in after"} {
		if why := w.status(name).Why; !strings.HasSuffix(why, want) {
			t.Errorf("%s: %s", name, why)
		}
	}
	w.freeze.All = true
	w.at("2026-03-01 13:00:00")
	w.wantState("done", AppSteady)
	w.freeze.All = false
	w.settle()
	for _, name := range []string{"done", "failed", "runs", "needed", "plain"} {
		if _, kept := w.State.App(name); kept == (name == "done") {
			t.Errorf("%s: kept is %v", name, kept)
		}
	}
}

func TestReapplyPreventsDeletionOfAFinishedJob(t *testing.T) {
	for name, overtake := range map[string]func(*jobWorld){
		"restart": func(w *jobWorld) { w.Must(Command{RestartApp: &RestartApp{App: "job"}}) },
		"apply":   func(w *jobWorld) { w.Put(once("job")) },
	} {
		w := newJobWorld(t, "h1")
		w.Put(once("job", forAnHour))
		w.settle()
		w.done("job")
		w.now = noon.Add(intent.Hour.Std())
		decided := Decide(w.State, w.observations()).Commands[0]
		overtake(w)
		w.Refuse(RejectConflict, decided)
		w.settle()
		if _, kept := w.State.App("job"); !kept {
			t.Errorf("deleted after %s", name)
		}
	}
}
