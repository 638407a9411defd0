package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// EstimateUpdateAvailability estimates, for each app in a previewed apply, how many copies will stay ready during its update. It reports only
// two kinds of app: those that set update.min_ready, and stateful apps that already have an unavailable copy.
func EstimateUpdateAvailability(s *state.State, obs state.Observations, w state.WhatIf) (estimates []topology.ReadyLeft) {
	apps := slices.DeleteFunc(slices.Clone(w.Put.Intents.Apps), func(a intent.App) bool {
		return a.Update.MinReady == 0 && (!a.KeepsData() || a.Copies() < 2 && !a.PerHost)
	})
	if len(apps) == 0 || !obs.Settled {
		return nil
	}
	sim := newSimulation(s, obs)
	if sim.applyWhatIf(state.WhatIf{Put: w.Put, Lose: w.Lose}) != nil {
		return nil
	}
	view := newMeshView(sim.state, sim.obs)
	newScheduler(view).markCopiesWithNoHost()
	for _, spec := range apps {
		if left, ok := view.app(spec.Name).estimateUpdateAvailability(); ok {
			estimates = append(estimates, left)
		}
	}
	return estimates
}

// estimateUpdateAvailability estimates the lowest number of ready copies during an update, and reports whether that is worth showing.
// A rollout replaces unready copies before it stops ready ones. The estimate assumes that this fixes them, unless their
// hosts are down.
func (a *appPlan) estimateUpdateAvailability() (estimate topology.ReadyLeft, worthShowing bool) {
	estimate = topology.ReadyLeft{App: a.Spec.Name, Want: a.want, MinReady: a.minReady, Away: a.unplaceable}
	if a.Spec.PerHost {
		estimate.Want = len(a.copies)
	}
	stops := 0
	for _, c := range a.copies[:min(len(a.copies), estimate.Want)] {
		estimate.Away += countIf(c.isIgnoredByBudget() || !c.host.reporting && a.KeepsData())
		estimate.Left += countIf(c.ready)
		stops += countIf(c.ready && c.isOutdated())
	}
	if !a.isAwaitingBlueGreenCutover() {
		estimate.Left, estimate.Waits = min(estimate.Left, max(estimate.Want-estimate.Away-a.parallel, a.minReady)), estimate.Want-estimate.Away <= a.minReady
	}
	return estimate, stops > 0 && estimate.MinReady+estimate.Away > 0
}
