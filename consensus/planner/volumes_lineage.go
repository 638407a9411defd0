package planner

import (
	"cmp"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// lineageOf returns the lineage of a copy's data. It prefers the latest report from the host that
// stores the data, and falls back to the value saved in Raft.
func (v *meshView) lineageOf(a *appPlan, home state.Home) topology.Lineage {
	if dataHost := v.hostStoringData(&home); dataHost != nil {
		for _, l := range dataHost.obs.Lineages {
			if l.Copy == a.copyKey(home) && l.Data == home.Data.ID && l.Lineage != home.Lineage {
				return topology.ParseLineage(string(l.Lineage))
			}
		}
	}
	return home.Lineage
}

func (a *appPlan) copyKey(h state.Home) topology.CopyKey {
	return topology.CopyKey{App: a.Spec.Name, N: h.N}
}

// lineagesToCommit returns the lineages that hosts have reported, but that are not saved in
// Raft yet.
func (v *meshView) lineagesToCommit() (list []state.CopyLineage) {
	for _, a := range v.apps {
		for _, h := range a.Homes {
			if l := v.lineageOf(a, h); l != h.Lineage && len(list) < maxOps {
				list = append(list, state.CopyLineage{Copy: a.copyKey(h), Data: h.Data.ID, Lineage: l})
			}
		}
	}
	return list
}

// isMirrorOfCurrentData reports whether a mirror was taken from the copy's current data, rather than from data that has since
// been replaced.
func (v *meshView) isMirrorOfCurrentData(a *appPlan, home state.Home, mirror state.MirrorObs) bool {
	if now := v.lineageOf(a, home); now != "" && mirror.Lineage != "" {
		return mirror.Lineage.Compare(now).IsLinearHistory()
	}
	return mirror.Taken >= home.LossAt
}

// compareLineages compares two sets of data by their lineages. It returns +1 if the first is newer, and -1 if it is
// older. Otherwise it returns 0, for example if they are equal or have diverged.
func compareLineages(x, y topology.Lineage) int {
	r := x.Compare(y)
	return countIf(r == topology.RelationNewer) - countIf(r == topology.RelationOlder)
}

// newestMirror returns the newest complete mirror of a copy on a live host. A mirror on the same host as the copy's data
// counts only if that data is missing. Mirrors are compared by their lineages, and by timestamp only where
// that gives no order.
func (v *meshView) newestMirror(a *appPlan, home state.Home) (holder state.Holder, report state.MirrorObs) {
	for _, x := range home.Holders {
		o := v.mirrorReportFrom(x.Host, a, home)
		if o.Taken == 0 || x.Host == home.Host && home.Checkpoint.Missing == "" || !v.byName[x.Host].obs.Alive {
			continue
		}
		if report.Taken == 0 || cmp.Or(countIf(v.isMirrorOfCurrentData(a, home, o))-countIf(v.isMirrorOfCurrentData(a, home, report)),
			compareLineages(o.Lineage, report.Lineage), cmp.Compare(o.Taken, report.Taken)) > 0 {
			holder, report = x, o
		}
	}
	return holder, report
}

// restoreSourceFromMirror returns a mirror as the source of a recovery.
func restoreSourceFromMirror(holder state.Holder, report state.MirrorObs) state.Source {
	return state.Source{Holder: holder, Taken: report.Taken, Lineage: topology.ParseLineage(string(report.Lineage))}
}
