package planner

import (
	"slices"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestAppsThatUseServiceAddressesAvoidHostsWithoutThem(t *testing.T) {
	w := newHomeWorld(t, NewApp("db", 1, Declaring(map[string]intent.Port{"pg": {}})))
	able := w.other(w.hostOf("db"))
	for name, o := range w.obs.Hosts {
		o.NoServices = name != able
		w.obs.Hosts[name] = o
	}
	w.Put(NewApp("shop", 2, Referring("${app.db.pg}")), NewApp("late", 2, func(a *intent.App) { a.After = []string{"db"} }))
	w.settle()
	placed := slices.Concat(w.State.PlacementsOf("shop"), w.State.PlacementsOf("late"))
	if len(placed) != 4 || slices.ContainsFunc(placed, func(p Placement) bool { return p.Host != able }) {
		t.Errorf("want four copies on %s: %+v", able, placed)
	}
}
