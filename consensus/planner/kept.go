package planner

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"sync"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// Kept returns the data that hosts keep and no copy uses, by copy and then the newest first.
func Kept(s *topology.State, obs topology.Observations) []topology.KeptData {
	return newMeshView(s, obs).kept(func(topology.CopyKey) bool { return true })
}

func (v *meshView) app(name string) *appPlan {
	if i, ok := slices.BinarySearchFunc(v.apps, name, func(a *appPlan, name string) int { return cmp.Compare(a.Spec.Name, name) }); ok {
		return v.apps[i]
	}
	return nil
}

func (v *meshView) kept(wanted func(topology.CopyKey) bool) (list []topology.KeptData) {
	for _, host := range v.hosts {
		for _, k := range host.obs.Kept {
			if !wanted(k.Copy) || !topology.ValidKeptID(k.ID) || intent.CheckName(k.Copy.App) != nil {
				continue
			}
			k.Host, k.Lineage, k.Relation = host.Name, topology.ParseLineage(string(k.Lineage)), ""
			if a := v.app(k.Copy.App); a != nil {
				h, _ := a.Home(k.Copy.N)
				if h.IsOn(host.Host) && h.Data.ID == k.Number {
					continue // the copy is only not placed
				}
				if now := v.lineageOf(a, h); now != "" && k.Lineage != "" {
					k.Relation = k.Lineage.Compare(now.Whole())
				}
			}
			list = append(list, k)
		}
	}
	slices.SortStableFunc(list, func(x, y topology.KeptData) int {
		return cmp.Or(topology.CompareKeys(x.Copy, y.Copy), y.Written.Compare(x.Written))
	})
	return list
}

// keptOf returns the kept data of a copy that the mesh may offer: its host answers, and is no worker
// that the app does not name.
func (v *meshView) keptOf(spec intent.App, n int) []topology.KeptData {
	list := v.kept(func(key topology.CopyKey) bool { return key.App == spec.Name && (n < 0 || key.N == n) })
	return slices.DeleteFunc(list, func(k topology.KeptData) bool {
		return !v.byName[k.Host].obs.Alive || v.byName[k.Host].Worker && !names(spec, k.Host)
	})
}

// bestKept returns the newest data of a list, and prefers that with the copy's identity. The result is
// zero for an empty list.
func bestKept(list []topology.KeptData) topology.KeptData {
	if len(list) == 0 {
		return topology.KeptData{}
	}
	return slices.MaxFunc(list, func(x, y topology.KeptData) int {
		return cmp.Or(one(y.Relation == topology.RelationUnrelated)-one(x.Relation == topology.RelationUnrelated),
			byLineage(x.Lineage, y.Lineage), x.Written.Compare(y.Written), one(y.Mirror)-one(x.Mirror))
	})
}

// EarlierData returns a warning for each copy of a new app that begins empty while a host keeps data of its name.
func EarlierData(s *topology.State, obs topology.Observations, in intent.Intents) (warnings []string) {
	view := sync.OnceValue(func() *meshView { return newMeshView(s, obs) })
	for _, spec := range in.Apps {
		if _, exists := s.AppEntry(spec.Name); exists || !spec.KeepsData() {
			continue
		}
		byCopy := map[int][]topology.KeptData{}
		for _, k := range view().keptOf(spec, -1) {
			if spec.PerHost || k.Copy.N < max(spec.Copies(), 1) {
				byCopy[k.Copy.N] = append(byCopy[k.Copy.N], k)
			}
		}
		for _, n := range slices.Sorted(maps.Keys(byCopy)) {
			k := bestKept(byCopy[n])
			warnings = append(warnings, fmt.Sprintf("%s begins empty, and %s keeps earlier data of that name (%s); to start on it, run after the apply: %s",
				k.Copy, k.Host, topology.DataSize(k.Bytes), k.RestoreCommand()))
		}
	}
	return warnings
}

// remedies returns the ways to start a copy on a host without the data at its home.
func (v *meshView) remedies(a *appPlan, h topology.Home, host string) topology.Remedies {
	_, newest := v.newestMirror(a, h)
	r := topology.Remedies{
		Copy: a.key(h), Host: host, Mirror: newest.Taken != 0, Backup: a.BacksUp(h), Kept: bestKept(v.keptOf(a.Spec, h.N)),
		Stranded: v.homeHost(&h) == nil, Empty: true,
	}
	if home := v.homeHost(&h); home != nil && home.obs.Alive && h.Checkpoint.Missing != "" {
		r.Volume = path.Base(h.Checkpoint.Missing.First())
	}
	return r
}

// remedies is meshView.remedies for the holder of the newest mirror, or another host that takes the copy.
func (sc *scheduler) remedies(a *appPlan, h topology.Home) topology.Remedies {
	r := sc.view.remedies(a, h, "")
	if holder, _ := sc.view.newestMirror(a, h); r.Mirror {
		r.Host = cmp.Or(sc.recoveryHost(a, h, holder.Host), sc.view.byName[holder.Host]).Name
	}
	return r
}

// RemediesFor returns the ways to start a copy on a host without the data at its home.
func RemediesFor(s *topology.State, obs topology.Observations, key topology.CopyKey, host string) topology.Remedies {
	view := newMeshView(s, obs)
	a := view.app(key.App)
	h, _ := a.Home(key.N)
	r := view.remedies(a, h, host)
	r.Copy, r.Stranded = key, r.Stranded && h.Host != ""
	return r
}
