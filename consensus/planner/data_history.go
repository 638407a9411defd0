package planner

import (
	"cmp"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// dataHistoryOf returns the identity and version history of a copy's data. It prefers the latest report from the host that
// stores the data, and falls back to the value saved in Raft.
func (v *meshView) dataHistoryOf(a *appPlan, dataLocation topology.Home) topology.Lineage {
	if dataHost := v.hostStoringData(&dataLocation); dataHost != nil {
		for _, l := range dataHost.obs.Lineages {
			if l.Copy == a.copyKey(dataLocation) && l.Data == dataLocation.Data.ID && l.Lineage != dataLocation.Lineage {
				return topology.ParseLineage(string(l.Lineage))
			}
		}
	}
	return dataLocation.Lineage
}

func (a *appPlan) copyKey(h topology.Home) topology.CopyKey {
	return topology.CopyKey{App: a.Spec.Name, N: h.N}
}

// dataHistoriesToCommit returns the version histories of copies' data that hosts have reported, but that are not saved in
// Raft yet.
func (v *meshView) dataHistoriesToCommit() (list []topology.CopyLineage) {
	if v.state.FeatureLevel() < topology.LineageLevel {
		return nil
	}
	for _, a := range v.apps {
		for _, h := range a.Homes {
			if l := v.dataHistoryOf(a, h); l != h.Lineage && len(list) < maxOps {
				list = append(list, topology.CopyLineage{Copy: a.copyKey(h), Data: h.Data.ID, Lineage: l})
			}
		}
	}
	return list
}

// isMirrorOfCurrentData reports whether a mirror was taken from the copy's current data, rather than from data that has since
// been replaced.
func (v *meshView) isMirrorOfCurrentData(a *appPlan, dataLocation topology.Home, mirror topology.MirrorObs) bool {
	if now := v.dataHistoryOf(a, dataLocation); now != "" && mirror.Lineage != "" {
		return mirror.Lineage.Compare(now).IsLinearHistory()
	}
	return mirror.Taken >= dataLocation.LossAt
}

// compareDataHistories compares two sets of data by their version histories. It returns +1 if the first is newer, and -1 if it is
// older. Otherwise it returns 0, for example if they are equal or have diverged.
func compareDataHistories(x, y topology.Lineage) int {
	r := x.Compare(y)
	return countIf(r == topology.RelationNewer) - countIf(r == topology.RelationOlder)
}

// newestMirror returns the newest complete mirror of a copy on a live host. A mirror on the same host as the copy's data
// counts only if that data is missing. Mirrors are compared by their data's history (lineage), and by timestamp only where
// that gives no order.
func (v *meshView) newestMirror(a *appPlan, dataLocation topology.Home) (mirrorHost topology.Holder, report topology.MirrorObs) {
	for _, x := range dataLocation.Holders {
		o := v.mirrorReportFrom(x.Host, a, dataLocation)
		if o.Taken == 0 || x.Host == dataLocation.Host && dataLocation.Checkpoint.Missing == "" || !v.byName[x.Host].obs.Alive {
			continue
		}
		if report.Taken == 0 || cmp.Or(countIf(v.isMirrorOfCurrentData(a, dataLocation, o))-countIf(v.isMirrorOfCurrentData(a, dataLocation, report)), compareDataHistories(o.Lineage, report.Lineage), cmp.Compare(o.Taken, report.Taken)) > 0 {
			mirrorHost, report = x, o
		}
	}
	return mirrorHost, report
}

// restoreSourceFromMirror returns a mirror as the source of a recovery.
func (v *meshView) restoreSourceFromMirror(mirrorHost topology.Holder, report topology.MirrorObs) topology.Source {
	return v.dropUnsupportedFields(topology.Source{Holder: mirrorHost, Taken: report.Taken, Lineage: topology.ParseLineage(string(report.Lineage))})
}

// dropUnsupportedFields clears optional fields of a restore source that the mesh's current log format does not support.
// Proposing them would force an upgrade of that format, which rules out a downgrade.
func (v *meshView) dropUnsupportedFields(restoreSource topology.Source) topology.Source {
	if v.state.FeatureLevel() < topology.LineageLevel && restoreSource.Kept == "" {
		restoreSource.Lineage, restoreSource.Bytes = "", 0
	}
	return restoreSource
}
