package state_test

import (
	"bytes"
	"iter"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestAppsAreFoundByTheirTraitsAfterChangesAndInASnapshot(t *testing.T) {
	w := newWorld(t)
	names := func(apps iter.Seq[*AppEntry]) string {
		var list []string
		for e := range apps {
			list = append(list, e.Spec.Name)
		}
		return strings.Join(list, " ")
	}
	want := func(inShop, avoidDB string, waits int) {
		t.Helper()
		loaded, err := Read(bytes.NewReader(SnapshotOf(t, w.State)))
		if err != nil {
			t.Fatal(err)
		}
		for _, s := range []*State{w.State, loaded} {
			project, rivals, waiting := names(s.EachAppOfProject("shop")), names(s.EachAppThatAvoids("db")), s.CapacityWaitStartIndexes()
			if project != inShop || rivals != avoidDB || len(waiting) != waits {
				t.Errorf("project %q, rivals %q, waits %v; want %q, %q, %d", project, rivals, waiting, inShop, avoidDB, waits)
			}
		}
	}
	put := func(project string, apps ...intent.App) {
		w.Must(Command{PutIntents: &PutIntents{Set: project, Intents: intent.Intents{Apps: apps}}})
	}
	avoids := func(app string) func(*intent.App) { return func(a *intent.App) { a.Place.Avoid = []string{app} } }

	put("shop", NewApp("web", 1, avoids("db")), NewApp("db", 1))
	put("shop-2", NewApp("other", 1, avoids("db-2")))
	want("db web", "web", 0)
	w.Must(Command{SetRollout: &SetRollout{App: "web", Rollout: w.App("web").Rollout, Wait: true}})
	want("db web", "web", 1)
	put("shop-2", NewApp("other", 1, avoids("db")))
	want("db web", "other web", 1)
	w.Must(Command{DeleteApp: &DeleteApp{Name: "web"}})
	want("db", "other", 0)
}
