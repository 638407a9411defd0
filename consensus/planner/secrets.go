package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// deleteLeftSecrets deletes the secrets of deleted projects whose time has passed. A secret stays while a host may keep data
// of its project, because that data may need it.
func (d *decisionBuilder) deleteLeftSecrets() {
	now := d.view.obs.Now
	for x := range state.SecretsOf(d.view.state).LeftByProjects() {
		switch until := timeFromUnix(x.Until); {
		case now.IsZero() || len(d.leftSecrets) == maxExpiredPerDecision:
			return
		case now.Before(until):
			d.wakeAfter(until.Sub(now))
		case !d.view.mayKeepDataOf(x.LeftBy):
			d.leftSecrets = append(d.leftSecrets, x.Name)
		}
	}
}

// mayKeepDataOf reports whether a host keeps data of one of the apps, or does not report what it keeps.
func (v *meshView) mayKeepDataOf(apps []string) bool {
	return slices.ContainsFunc(v.hosts, func(h *hostPlan) bool {
		return !h.reporting || slices.ContainsFunc(h.obs.Kept, func(k topology.KeptData) bool { return slices.Contains(apps, k.Copy.App) })
	})
}
