package server

import (
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// allCopiesDone reports whether copy n of an app, or each copy if n is nil, has exited successfully and is not stopped.
// A request to start such copies must restart them.
func (aa *appsAPI) allCopiesDone(state *topology.State, app string, n *int) (done bool) {
	a, _ := state.App(app)
	if a.Spec.Restart.On == "" {
		return false
	}
	obs := aa.view.leader.Observations(state)
	for _, p := range state.PlacementsOf(app) {
		if n != nil && p.N != *n {
			continue
		}
		if done = !p.Stopped && obs.Hosts[p.Host].Copies[p.Key()].Completed(p.Generation); !done {
			break
		}
	}
	return done
}
