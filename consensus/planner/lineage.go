package planner

import (
	"cmp"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// lineageOf returns the timeline of a copy's data, by the last report of its home or else by the state.
func (v *meshView) lineageOf(a *appPlan, h topology.Home) topology.Lineage {
	if home := v.homeHost(&h); home != nil {
		for _, l := range home.obs.Lineages {
			if l.Copy == a.key(h) && l.Data == h.Data.ID && l.Lineage != h.Lineage {
				return topology.ParseLineage(string(l.Lineage))
			}
		}
	}
	return h.Lineage
}

func (a *appPlan) key(h topology.Home) topology.CopyKey {
	return topology.CopyKey{App: a.Spec.Name, N: h.N}
}

// newLineages returns the reported lineages that the state lacks.
func (v *meshView) newLineages() (list []topology.CopyLineage) {
	if v.state.Level() < topology.LineageLevel {
		return nil
	}
	for _, a := range v.apps {
		for _, h := range a.Homes {
			if l := v.lineageOf(a, h); l != h.Lineage && len(list) < maxOps {
				list = append(list, topology.CopyLineage{Copy: a.key(h), Data: h.Data.ID, Lineage: l})
			}
		}
	}
	return list
}

// onLine reports whether a mirror is of the data that the copy has now, and not of data that it has given up.
func (v *meshView) onLine(a *appPlan, h topology.Home, o topology.MirrorObs) bool {
	if now := v.lineageOf(a, h); now != "" && o.Lineage != "" {
		return o.Lineage.Compare(now).OneLine()
	}
	return o.Taken >= h.LossAt
}

// byLineage orders two states of data, and returns 0 if their lineages do not.
func byLineage(x, y topology.Lineage) int {
	r := x.Compare(y)
	return one(r == topology.RelationNewer) - one(r == topology.RelationOlder)
}

// newestMirror returns the newest whole mirror of a copy on a host that answers. One on the home counts
// only for missing data. Clocks decide only where lineages do not.
func (v *meshView) newestMirror(a *appPlan, h topology.Home) (holder topology.Holder, newest topology.MirrorObs) {
	for _, x := range h.Holders {
		o := v.mirrorOn(x.Host, a, h)
		if o.Taken == 0 || x.Host == h.Host && h.Checkpoint.Missing == "" || !v.byName[x.Host].obs.Alive {
			continue
		}
		if newest.Taken == 0 || cmp.Or(one(v.onLine(a, h, o))-one(v.onLine(a, h, newest)), byLineage(o.Lineage, newest.Lineage), cmp.Compare(o.Taken, newest.Taken)) > 0 {
			holder, newest = x, o
		}
	}
	return holder, newest
}

// source returns a mirror as the source of a recovery.
func (v *meshView) source(holder topology.Holder, o topology.MirrorObs) topology.Source {
	return v.atLevel(topology.Source{Holder: holder, Taken: o.Taken, Lineage: topology.ParseLineage(string(o.Lineage))})
}

// atLevel removes what would make a recovery raise the level of the mesh without need.
func (v *meshView) atLevel(s topology.Source) topology.Source {
	if v.state.Level() < topology.LineageLevel && s.Kept == "" {
		s.Lineage, s.Bytes = "", 0
	}
	return s
}
