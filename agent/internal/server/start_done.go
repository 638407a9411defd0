package server

import (
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// allCopiesDone reports whether copy n of an app, or each copy if n is nil, has ended for good and is not stopped.
// A request to start such copies must restart them.
func (aa *appsAPI) allCopiesDone(state *state.State, app string, n *int) (done bool) {
	a, _ := state.App(app)
	if !spec.MayEnd(a.Spec) {
		return false
	}
	obs := aa.view.leader.Observations(state)
	for _, p := range state.PlacementsOf(app) {
		if n != nil && p.N != *n {
			continue
		}
		o := obs.Hosts[p.Host].Copies[p.Key()]
		ended := o.Completed(p.Generation) || o.GaveUp && o.Generation == p.Generation || p.Ended != nil && o.State != topology.CopyRunning
		if done = !p.Stopped && ended; !done {
			break
		}
	}
	return done
}
