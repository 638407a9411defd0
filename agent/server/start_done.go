package server

import (
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// allDone reports whether copy n of an app, or each copy if n is nil, has ended with success and
// is not stopped. To start such copies is to restart them.
func (s *appsAPI) allDone(state *topology.State, app string, n *int) (done bool) {
	a, _ := state.App(app)
	if a.Spec.Restart.On == "" {
		return false
	}
	obs := s.view.leader.Observations(state)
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
