package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// StayReady estimates, for each app in a previewed apply, how many copies will stay ready during its update. It reports only
// two kinds of app: those that set update.min_ready, and stateful apps that already have an unavailable copy.
func StayReady(s *topology.State, obs topology.Observations, w topology.WhatIf) (list []topology.ReadyLeft) {
	apps := slices.DeleteFunc(slices.Clone(w.Put.Intents.Apps), func(a intent.App) bool {
		return a.Update.MinReady == 0 && (!a.KeepsData() || a.Copies() < 2 && !a.PerHost)
	})
	if len(apps) == 0 || !obs.Settled {
		return nil
	}
	sim := newSimulation(s, obs)
	if sim.applyWhatIf(topology.WhatIf{Put: w.Put, Lose: w.Lose}) != nil {
		return nil
	}
	view := newMeshView(sim.state, sim.obs)
	(&scheduler{view, newFailureGate(view)}).markCopiesWithNoHost()
	for _, spec := range apps {
		if left, ok := view.app(spec.Name).readyDuringUpdate(); ok {
			list = append(list, left)
		}
	}
	return list
}

// readyDuringUpdate estimates the lowest number of ready copies during an update, and reports whether that is worth showing.
// A rollout replaces unready copies before it stops ready ones. The estimate assumes that this fixes them, unless their
// hosts are down.
func (a *appPlan) readyDuringUpdate() (r topology.ReadyLeft, matters bool) {
	r = topology.ReadyLeft{App: a.Spec.Name, Want: a.want, MinReady: a.minReady, Away: a.unplaceable}
	if a.Spec.PerHost {
		r.Want = len(a.copies)
	}
	stops := 0
	for _, c := range a.copies[:min(len(a.copies), r.Want)] {
		r.Away += countIf(c.isIgnoredByBudget() || !c.host.reporting && a.KeepsData())
		r.Left += countIf(c.ready)
		stops += countIf(c.ready && c.isOutdated())
	}
	if !a.inBlueGreenTrial() {
		r.Left, r.Waits = min(r.Left, max(r.Want-r.Away-a.parallel, a.minReady)), r.Want-r.Away <= a.minReady
	}
	return r, stops > 0 && r.MinReady+r.Away > 0
}
