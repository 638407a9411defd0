package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// frozenWhy is the reason shown for a change that a freeze blocks.
const frozenWhy = "frozen: ganglion thaw lets it go on"

// mayContinueRollout reports whether an app's rollout may continue. A freeze allows restarts and first placements, but no
// change of version.
func (a *appPlan) mayContinueRollout() bool {
	if a.awaitedJob != nil {
		return false
	}
	return !a.frozen || !a.NewVersionNotYetStable() && !a.isRollingBack() &&
		!slices.ContainsFunc(a.allCopies(), func(c *copyPlan) bool { return c.Version != a.Version })
}

// markFrozen marks the status of a frozen app, and adds the freeze to the reason if it blocks
// progress.
func (a *appPlan) markFrozen(st *topology.AppStatus) {
	st.Frozen = a.frozen
	if !a.frozen || st.State == topology.AppSteady || st.State == topology.AppStopped || st.State == topology.AppPending {
		return
	}
	if st.Why != "" {
		st.Why += "; "
	}
	st.Why += frozenWhy
}

// frozenPartOf returns the part of a freeze that concerns a previewed change, or nil.
func frozenPartOf(s *state.State, freeze state.Freeze, w state.WhatIf) *topology.Frozen {
	if freeze.All {
		return &topology.Frozen{Mesh: true}
	}
	leaves := func(p state.Placement) bool {
		return slices.Contains(w.Lose, p.Host) || slices.Contains(w.Drain, p.Host)
	}
	apps := slices.DeleteFunc(slices.Clone(freeze.Apps), func(name string) bool {
		declared := w.Put != nil && slices.ContainsFunc(w.Put.Intents.Apps, func(app intent.App) bool { return app.Name == name })
		return !declared && !slices.ContainsFunc(s.PlacementsOf(name), leaves)
	})
	if len(apps) == 0 {
		return nil
	}
	return &topology.Frozen{Apps: apps}
}
