package planner

import (
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func belowFloor(o *HostObs) { o.LevelsBehind = Level - MinLevel + 1 }

func TestHostBelowTheFloorKeepsItsCopiesAndGetsNoNewOnes(t *testing.T) {
	w := newHomeWorld(t, NewApp("db", 1, withData(intent.OnLossWait)))
	home := w.hostOf("db")
	before, _ := w.State.Placement(CopyKey{App: "db"})
	w.observe(home, belowFloor)

	w.Put(NewApp("web", 6))
	w.Must(Command{RestartApp: &RestartApp{App: "db"}})
	w.settle()
	if on := w.State.PlacementsOn(home); len(on) != 1 || on[0].App != "db" || len(w.State.PlacementsOf("web")) != 6 {
		t.Errorf("the old host has %+v", on)
	}

	// The old agent would ignore the fields that it does not know.
	w.Put(NewApp("db", 1, withData(intent.OnLossWait), func(a *intent.App) { a.Run.Umask = "0027" }))
	w.settle()
	after, _ := w.State.Placement(CopyKey{App: "db"})
	if why, _ := w.why("db"); after.Host != home || after.Version != before.Version || !strings.Contains(why, agentBelowFloor) {
		t.Errorf("the copy is %+v: %s", after, why)
	}

	w.observe(home, func(o *HostObs) { o.LevelsBehind = Level - MinLevel })
	w.settle()
	if after, _ = w.State.Placement(CopyKey{App: "db"}); after.Version == before.Version {
		t.Errorf("after the host's upgrade, the copy is %+v", after)
	}
}

func TestHostBelowTheFloorGetsNoMirror(t *testing.T) {
	w := newSavedWorld(t, intent.Volume{Mirror: &intent.Mirror{}})
	w.observe("box1", belowFloor)
	w.observe("box2", belowFloor)
	w.settle()
	if home, _ := w.App("db").DataLocation(0); home.Host != "box3" || len(home.Holders) != 0 {
		t.Errorf("the data is %+v", home)
	}

	w.observe("box2", func(o *HostObs) { o.LevelsBehind = Level - MinLevel })
	w.settle()
	if home, _ := w.App("db").DataLocation(0); len(home.Holders) != 1 || home.Holders[0].Host != "box2" {
		t.Errorf("after an upgrade, the data is %+v", home)
	}
}
