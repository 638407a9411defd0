package samples

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

func (r *rig) wantUnderstated(app, why string) {
	r.Helper()
	if h, _ := r.c.MayUnderstateLoad(app, r.world.State, r.obs); h.Why != why {
		r.Errorf("%s: got %q, want %q", app, h.Why, why)
	}
}

func TestAppLoadIsFlaggedAsUnderstatedIfACopyIsNotMeasured(t *testing.T) {
	withRig(t, func(r *rig) {
		r.copy("h1", 0, peerapi.CopySamples{})
		r.copy("h2", 1, peerapi.CopySamples{})
		r.collect(0, jobs)
		r.wantUnderstated("queue", "") // a page without the series is an answer
		r.copy("h2", 1, peerapi.CopySamples{Failed: map[string]string{"jobs": "too slow"}})
		r.collect(20*time.Second, jobs)
		r.wantUnderstated("queue", "the metric jobs of app queue is missing: queue/1 on h2: too slow")
		r.wantUnderstated("plain", "")
		r.obs.Hosts["h2"].Copies[topology.CopyKey{App: "queue", N: 1}] = state.CopyObs{}
		r.collect(0, jobs)
		r.wantUnderstated("queue", "queue/1 is not ready, so its load is not measured")
	})
}
