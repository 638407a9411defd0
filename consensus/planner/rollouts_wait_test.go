package planner

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestRolloutWaitsForTheCapacityOfAStoppingCopy(t *testing.T) {
	needs := func(memory intent.Bytes) func(*intent.App) {
		return func(a *intent.App) { a.Resources.Memory = memory }
	}
	w := newJobWorld(t, "h1")
	w.Put(NewApp("web", 2, needs(3*intent.GiB)))
	converge(w.World, w.observations())
	w.Put(NewApp("web", 1, needs(3*intent.GiB)))
	w.settle()
	w.Put(NewApp("web", 1, needs(6*intent.GiB)))
	version := w.App("web").Version
	for range 5 { // the host goes on reporting web/1
		obs := w.observations()
		obs.Waited = map[uint64]time.Duration{w.App("web").Rollout.Waits: time.Hour}
		for _, c := range Decide(w.State, obs).Commands {
			w.Must(c)
		}
	}
	well(w.State, w.observations())
	converge(w.World, w.observations())
	if a := w.App("web"); a.Stable != version {
		t.Errorf("%+v", a.Rollout)
	}
}
