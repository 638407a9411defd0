package quorum

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// describePlan summarizes for the user what a quorum recovery changes, by comparing the mesh's state before and after it.
func (r *Recoverer) describePlan(before, after *state.State, c state.QuorumRecovery) api.QuorumPlan {
	plan := api.QuorumPlan{
		Mesh: after.MeshName(), Host: r.cfg.Mesh.Self.Name, Lost: []string{}, Adopted: []topology.Adoption{}, Replaced: []topology.CopyKey{},
		Stranded: []api.StrandedCopy{}, Leases: []string{}, LostSecrets: []string{},
	}

	for _, h := range after.Hosts() {
		plan.Survivors = append(plan.Survivors, h.Name)
	}
	for _, h := range c.Lost {
		plan.Lost = append(plan.Lost, h.Name)
		for _, p := range before.PlacementsOn(h.Name) {
			app, ok := after.App(p.App)
			if _, placed := after.Placement(p.Key()); ok && !placed && !app.KeepsData() && !app.Spec.PerHost && !app.IsFinishedJobRun(p) {
				plan.Replaced = append(plan.Replaced, p.Key())
			}
		}
	}

	for _, app := range after.Apps() {
		_, backup := app.Spec.Backup()
		for _, h := range app.Homes {
			if !after.DataHostIsGone(h) {
				continue
			}
			x := api.StrandedCopy{Copy: topology.CopyKey{App: app.Spec.Name, N: h.N}, Host: h.Host, Backup: backup}
			x.Elsewhere = app.Spec.HasPeers() || app.BacksUpAnotherAppsData(h)
			if len(h.Holders) > 0 {
				x.Mirror = h.Holders[0].Host
			}
			plan.Stranded = append(plan.Stranded, x)
		}
	}

	for _, l := range after.Leases() {
		if _, held := after.Host(l.Host); !held && !l.Over {
			plan.Leases, plan.LeaseWaitMS = append(plan.Leases, l.App), l.Timers.Grace.Milliseconds()
		}
	}

	for _, x := range state.SecretsOf(after).UserDefined() {
		if v, _ := x.Value(x.Current); !r.cfg.Vault.Readable(v) {
			plan.LostSecrets = append(plan.LostSecrets, x.Name)
		}
	}
	slices.SortFunc(plan.Replaced, state.CompareKeys)
	return plan
}
