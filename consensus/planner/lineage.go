package planner

import (
	"cmp"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// lineageOf returns the identity and version history of a copy's data. It prefers the latest report from the host that
// stores the data, and falls back to the value saved in Raft.
func (v *meshView) lineageOf(a *appPlan, h topology.Home) topology.Lineage {
	if home := v.homeHost(&h); home != nil {
		for _, l := range home.obs.Lineages {
			if l.Copy == a.copyKey(h) && l.Data == h.Data.ID && l.Lineage != h.Lineage {
				return topology.ParseLineage(string(l.Lineage))
			}
		}
	}
	return h.Lineage
}

func (a *appPlan) copyKey(h topology.Home) topology.CopyKey {
	return topology.CopyKey{App: a.Spec.Name, N: h.N}
}

// unrecordedDataLineages returns the version histories of copies' data that hosts have reported, but that are not saved in
// Raft yet.
func (v *meshView) unrecordedDataLineages() (list []topology.CopyLineage) {
	if v.state.Level() < topology.LineageLevel {
		return nil
	}
	for _, a := range v.apps {
		for _, h := range a.Homes {
			if l := v.lineageOf(a, h); l != h.Lineage && len(list) < maxOps {
				list = append(list, topology.CopyLineage{Copy: a.copyKey(h), Data: h.Data.ID, Lineage: l})
			}
		}
	}
	return list
}

// isMirrorOfCurrentData reports whether a mirror was taken from the copy's current data, rather than from data that has since
// been replaced.
func (v *meshView) isMirrorOfCurrentData(a *appPlan, h topology.Home, o topology.MirrorObs) bool {
	if now := v.lineageOf(a, h); now != "" && o.Lineage != "" {
		return o.Lineage.Compare(now).OneLine()
	}
	return o.Taken >= h.LossAt
}

// compareLineages compares two sets of data by their version histories. It returns +1 if the first is newer, and -1 if it is
// older. Otherwise it returns 0, for example if they are equal or have diverged.
func compareLineages(x, y topology.Lineage) int {
	r := x.Compare(y)
	return countIf(r == topology.RelationNewer) - countIf(r == topology.RelationOlder)
}

// newestMirror returns the newest complete mirror of a copy on a live host. A mirror on the same host as the copy's data
// counts only if that data is missing. Mirrors are compared by their data's history (lineage), and by timestamp only where
// that gives no order.
func (v *meshView) newestMirror(a *appPlan, h topology.Home) (holder topology.Holder, newest topology.MirrorObs) {
	for _, x := range h.Holders {
		o := v.mirrorReportFrom(x.Host, a, h)
		if o.Taken == 0 || x.Host == h.Host && h.Checkpoint.Missing == "" || !v.byName[x.Host].obs.Alive {
			continue
		}
		if newest.Taken == 0 || cmp.Or(countIf(v.isMirrorOfCurrentData(a, h, o))-countIf(v.isMirrorOfCurrentData(a, h, newest)), compareLineages(o.Lineage, newest.Lineage), cmp.Compare(o.Taken, newest.Taken)) > 0 {
			holder, newest = x, o
		}
	}
	return holder, newest
}

// mirrorSource returns a mirror as the source of a recovery.
func (v *meshView) mirrorSource(holder topology.Holder, o topology.MirrorObs) topology.Source {
	return v.limitToFeatureLevel(topology.Source{Holder: holder, Taken: o.Taken, Lineage: topology.ParseLineage(string(o.Lineage))})
}

// limitToFeatureLevel clears optional fields of a restore source that the mesh's current log format does not support.
// Proposing them would force an upgrade of that format, which rules out a downgrade.
func (v *meshView) limitToFeatureLevel(s topology.Source) topology.Source {
	if v.state.Level() < topology.LineageLevel && s.Kept == "" {
		s.Lineage, s.Bytes = "", 0
	}
	return s
}
