package topology

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

func TestRolloutWaitsForTheRoomOfACopyThatStops(t *testing.T) {
	needs := func(memory intent.Bytes) func(*intent.App) {
		return func(a *intent.App) { a.Resources.Memory = memory }
	}
	w := newJobWorld(t, "h1")
	w.put(app("web", 2, needs(3*intent.GiB)))
	converge(w.world, w.observations())
	w.put(app("web", 1, needs(3*intent.GiB)))
	w.settle()
	w.put(app("web", 1, needs(6*intent.GiB)))
	version := w.app("web").Version
	for range 5 { // the host goes on reporting web/1
		obs := w.observations()
		obs.Waited = map[uint64]time.Duration{w.app("web").Rollout.Waits: time.Hour}
		for _, c := range Decide(w.state, obs).Commands {
			w.must(c)
		}
	}
	well(w.state, w.observations())
	converge(w.world, w.observations())
	if a := w.app("web"); a.Stable != version {
		t.Errorf("%+v", a.Rollout)
	}
}
