package planner

import (
	"slices"
	"strings"
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// While the failure gate is closed or an app is frozen, the mesh moves no copy automatically,
// and reports the reason for each. User requests continue.
func TestNoAutomaticMovesDuringFreezeOrMassFailure(t *testing.T) {
	for name, c := range map[string]struct {
		hold func(*Observations)
		why  string
	}{
		"gate":   {func(o *Observations) { o.GateShut = true }, calmWhy},
		"freeze": {func(o *Observations) { o.Freeze.All = true }, frozenWhy},
	} {
		t.Run(name, func(t *testing.T) {
			w, obs := ten(t)
			w.Put(NewApp("ill", 1), NewApp("sent", 1), NewApp("lost", 1), NewApp("drained", 1))
			converge(w, obs)
			at := func(app string) Placement { return w.State.PlacementsOf(app)[0] }
			ill := at("ill")
			obs.Hosts[ill.Host].Copies[ill.Key()] = CopyObs{
				CopyFacts: CopyFacts{Version: ill.Version, Generation: ill.Generation, State: CopyFailed, Failed: true},
				Age:       time.Minute,
			}
			w.Must(Command{Evict: &Evict{App: "sent", Host: at("sent").Host, Why: "evicted by reflex flee", Loan: w.Borrow(at("sent").Host, 1).Loan}})
			w.FreeBudget()
			w.Must(Command{SetDrain: &SetDrain{Host: at("drained").Host, Drain: DrainDraining}})
			lose(obs, time.Minute, at("lost").Host)
			free := acts(Decide(w.State, obs))
			c.hold(&obs)
			d := Decide(w.State, obs)
			said := map[string]string{}
			for _, u := range append(d.Unplaced, d.Withheld...) {
				said[u.Copy.App] = u.Reason
			}
			for _, app := range []string{"ill", "sent", "lost"} {
				if !touches(free, app) || touches(d.Commands, app) || !strings.Contains(said[app], c.why) {
					t.Errorf("%s: free %t, held %t, said %q", app, touches(free, app), touches(d.Commands, app), said[app])
				}
			}
			if name == "gate" && !touches(d.Commands, "drained") {
				t.Error("the gate holds what a user asked for")
			}
		})
	}
}

// touches reports whether commands place anything of an app.
func touches(cmds []Command, app string) bool {
	return slices.ContainsFunc(cmds, func(c Command) bool {
		return c.Place != nil && slices.ContainsFunc(c.Place.Put, func(p Placement) bool { return p.App == app })
	})
}
