package planner

import (
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// A per-host app that is applied before any host has reported is not proved by its zero copies.
func TestPerHostAppIsPendingBeforeAnyHostHasReported(t *testing.T) {
	w := newJobWorld(t, "h1")
	reported := w.obs["h1"]
	w.obs["h1"] = HostObs{Alive: true}
	w.Put(NewApp("each", 0, func(a *intent.App) { a.Count, a.PerHost = nil, true }))
	w.settle()
	if st := w.status("each"); st.State != AppPending {
		t.Errorf("before the first report it is %s", st.State)
	}
	w.obs["h1"] = reported
	w.settle()
	if st := w.status("each"); st.State != AppPending || len(st.Copies) != 1 {
		t.Errorf("before its copy is ready: %+v", st)
	}
}
