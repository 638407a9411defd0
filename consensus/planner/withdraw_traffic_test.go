package planner

import (
	"fmt"
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestCopyStopsGettingNewConnectionsShortlyBeforeItsUpdate(t *testing.T) {
	const almost = 4500 * time.Millisecond
	for name, c := range map[string]struct {
		count    int
		readyFor time.Duration // of the surge copies
		change   func(*intent.App)
		want     string
	}{
		"the next":      {3, almost, func(*intent.App) {}, "[web/0]"},
		"too early":     {3, 3 * time.Second, func(*intent.App) {}, "[]"},
		"long delay":    {3, time.Second, func(a *intent.App) { a.Stop.Delay = intent.Minute }, "[web/0]"},
		"the only copy": {1, almost, func(*intent.App) {}, "[]"},
		"parallel":      {3, almost, func(a *intent.App) { a.Update.Parallel = 2 }, "[web/0 web/1]"},
		"canary":        {3, almost, func(a *intent.App) { a.Update.Canary = 1 }, "[]"},
		"min_ready":     {3, almost, func(a *intent.App) { a.Update.MinReady = 2 }, "[]"},
		"blue-green":    {3, almost, func(a *intent.App) { a.Update.Strategy = intent.StrategyBlueGreen }, "[]"},
		"other ports":   {3, almost, Declaring(map[string]intent.Port{"web": {}}), "[]"},
	} {
		w, ports := newJobWorld(t, "h1", "h2", "h3"), Declaring(map[string]intent.Port{"http": {}})
		w.Put(NewApp("web", c.count, ports))
		converge(w.World, w.observations())
		w.Put(NewApp("web", c.count, ports, c.change, func(a *intent.App) { a.Run.Env = map[string]string{"V": "2"} }))
		w.settle()
		for _, p := range w.State.PlacementsOf("web") {
			if p.Surge {
				w.obs[p.Host].Copies[p.Key()] = CopyObs{CopyFacts: CopyFacts{Generation: p.Generation, State: CopyRunning, Ready: true}, ReadyFor: c.readyFor}
			}
		}
		if d := Decide(w.State, w.observations()); fmt.Sprint(d.Withdrawn) != c.want || len(acts(d)) > 0 {
			t.Errorf("%s: %+v; want %s withdrawn", name, d, c.want)
		}
	}
}

func TestStopFirstUpdateDrainsTheNextCopyWhileThePreviousIsVerified(t *testing.T) {
	for name, c := range map[string]struct {
		count    int
		readyFor time.Duration // of the first new copy
		want     string
	}{
		"the next":             {3, 4500 * time.Millisecond, "[web/1]"},
		"too early":            {3, 3 * time.Second, "[]"},
		"the only proved copy": {2, 4500 * time.Millisecond, "[]"},
		"it is changed now":    {3, 5 * time.Second, "[web/1]"}, // or it would lose the delay that has passed
	} {
		w, ports := newJobWorld(t, "h1", "h2", "h3"), Declaring(map[string]intent.Port{"http": {}})
		w.Put(NewApp("web", c.count, ports))
		converge(w.World, w.observations())
		w.Put(NewApp("web", c.count, ports, func(a *intent.App) {
			a.Run.Env, a.Update.Order = map[string]string{"V": "2"}, intent.OrderStopFirst
		}))
		w.settle()
		first := w.State.PlacementsOf("web")[0]
		w.obs[first.Host].Copies[first.Key()] = CopyObs{CopyFacts: CopyFacts{Generation: first.Generation, State: CopyRunning, Ready: true}, ReadyFor: c.readyFor}
		if d := Decide(w.State, w.observations()); fmt.Sprint(d.Withdrawn) != c.want || (len(acts(d)) > 0) != (c.readyFor >= 5*time.Second) {
			t.Errorf("%s: %+v; want %s withdrawn", name, d, c.want)
		}
	}
}

// checkWithdrawn: the withdrawn copies are old and few. The full count serves without them, or with
// stop-first as many as during the change of a copy.
func (s *sim) checkWithdrawn(d Decision, obs Observations) {
	withdrawn := map[string]int{}
	for _, key := range d.Withdrawn {
		withdrawn[key.App]++
		if p, _ := s.State.Placement(key); p.Version == s.App(key.App).Version {
			s.mistake("%s is withdrawn at the wanted version", key)
		}
	}
	for name, n := range withdrawn {
		spec, ready := s.App(name).Spec, 0
		for _, p := range s.State.PlacementsOf(name) {
			h := obs.Hosts[p.Host]
			ready += countIf(h.Alive && h.Copies[p.Key()].Ready && h.Copies[p.Key()].Generation == p.Generation)
		}
		serving := spec.Copies()
		if spec.Update.Order == intent.OrderStopFirst {
			serving = max(serving-spec.Update.Parallel, 1)
		}
		if ready-n < serving || n > spec.Update.Parallel {
			s.mistake("%s: %d of %d ready copies are withdrawn, and %d are wanted", name, n, ready, serving)
		}
	}
}
