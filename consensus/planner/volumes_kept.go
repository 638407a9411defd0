package planner

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// ListRetainedData returns the data that hosts keep although no copy uses it, sorted by copy and then newest first.
func ListRetainedData(s *state.State, obs state.Observations) []topology.KeptData {
	return newMeshView(s, obs).listKeptData(func(topology.CopyKey) bool { return true })
}

func (v *meshView) app(name string) *appPlan {
	if i, ok := slices.BinarySearchFunc(v.apps, name, func(a *appPlan, name string) int { return cmp.Compare(a.Spec.Name, name) }); ok {
		return v.apps[i]
	}
	v.needsAllApps = v.needsAllApps || v.only != nil && !v.only.Has(name)
	return nil
}

// listKeptData returns the unused data that hosts report for the wanted copies, sorted by copy and then newest first.
func (v *meshView) listKeptData(match func(topology.CopyKey) bool) (list []topology.KeptData) {
	for _, host := range v.hosts {
		for _, k := range host.obs.Kept {
			if !match(k.Copy) || !state.IsValidRetainedDataID(k.ID) || syntax.CheckName(k.Copy.App) != nil {
				continue
			}
			k.Host, k.Lineage, k.Relation = host.Name, topology.ParseLineage(string(k.Lineage)), ""
			if a := v.app(k.Copy.App); a != nil {
				h, _ := a.DataLocation(k.Copy.N)
				if h.IsOn(host.Host) && h.Data.ID == k.Number {
					continue // the data is still the copy's own; the copy is merely unplaced
				}
				if now := v.lineageOf(a, h); now != "" && k.Lineage != "" {
					k.Relation = k.Lineage.Compare(now.AtEndOfBranch())
				}
			}
			list = append(list, k)
		}
	}

	slices.SortStableFunc(list, func(x, y topology.KeptData) int {
		return cmp.Or(state.CompareKeys(x.Copy, y.Copy), y.Written.Compare(x.Written))
	})
	return list
}

// restorableLeftoverData returns the leftover data from which a copy could be restored. A negative copy number selects all copies. It
// skips data on dead or untrusted hosts.
func (v *meshView) restorableLeftoverData(spec intent.App, copyNumber int) []topology.KeptData {
	list := v.listKeptData(func(key topology.CopyKey) bool {
		return key.App == spec.Name && (copyNumber < 0 || key.N == copyNumber)
	})
	return slices.DeleteFunc(list, func(k topology.KeptData) bool {
		return !v.byName[k.Host].obs.Alive || !v.byName[k.Host].isTrustedWithDataOf(spec)
	})
}

// isTrustedWithDataOf reports whether an app may start from data that the host has. A worker counts only if the app's placement
// rules name it.
func (h *hostPlan) isTrustedWithDataOf(spec intent.App) bool {
	return !h.Worker || placementNamesHost(spec, h.Name)
}

// pickDataToRestore picks the best leftover data directory to restore a copy from. It takes the newest one, but data known to
// share no history with the copy's current data is the last choice. The result is zero for an empty list.
func pickDataToRestore(candidates []topology.KeptData) topology.KeptData {
	if len(candidates) == 0 {
		return topology.KeptData{}
	}
	return slices.MaxFunc(candidates, func(x, y topology.KeptData) int {
		return cmp.Or(countIf(y.Relation == topology.RelationUnrelated)-countIf(x.Relation == topology.RelationUnrelated),
			compareLineages(x.Lineage, y.Lineage), x.Written.Compare(y.Written), countIf(y.Mirror)-countIf(x.Mirror))
	})
}

// KeptDataOfNewApps returns, for each copy of a new app, the best data that a host keeps under the copy's name.
func KeptDataOfNewApps(s *state.State, obs state.Observations, apps []intent.App) (list []topology.KeptData) {
	view := sync.OnceValue(func() *meshView { return newMeshView(s, obs) })
	for _, spec := range apps {
		if _, exists := s.AppEntry(spec.Name); exists || !spec.KeepsData() {
			continue
		}
		byCopy := map[int][]topology.KeptData{}
		for _, k := range view().restorableLeftoverData(spec, -1) {
			if spec.PerHost || k.Copy.N < max(spec.Copies(), 1) {
				byCopy[k.Copy.N] = append(byCopy[k.Copy.N], k)
			}
		}
		for _, n := range slices.Sorted(maps.Keys(byCopy)) {
			list = append(list, pickDataToRestore(byCopy[n]))
		}
	}
	return list
}

// PredecessorsOfNewApps returns the copies of deleted apps that may still run under the name of a new app with volumes. Their
// hosts list their data as kept only after they have stopped them.
func PredecessorsOfNewApps(s *state.State, obs state.Observations, apps []intent.App) (list []state.Orphan) {
	view := sync.OnceValue(func() *meshView { return newMeshView(s, obs) })
	for _, spec := range apps {
		if _, exists := s.AppEntry(spec.Name); exists || !spec.KeepsData() {
			continue
		}
		for key, hosts := range view().orphans { // sorted below
			for _, h := range hosts {
				if key.App == spec.Name && h.isTrustedWithDataOf(spec) {
					list = append(list, state.Orphan{App: key.App, N: key.N, Host: h.Name})
				}
			}
		}
	}
	slices.SortFunc(list, func(x, y state.Orphan) int {
		return cmp.Or(state.CompareKeys(x.Key(), y.Key()), cmp.Compare(x.Host, y.Host))
	})
	return list
}

// DescribeEmptyStart describes the start of a new copy without the data that a host keeps under its name.
func DescribeEmptyStart(k topology.KeptData, now time.Time) string {
	return fmt.Sprintf("%s begins empty, and %s keeps earlier data of that name (%s), from a deleted app", k.Copy, k.Host, formatDataSizeAndAge(k, now))
}

// formatDataSizeAndAge formats the size of a leftover data directory, and its age if that is known.
func formatDataSizeAndAge(data topology.KeptData, now time.Time) string {
	if data.Written.IsZero() || now.IsZero() {
		return bytesize.Decimal(data.Bytes)
	}
	return bytesize.Decimal(data.Bytes) + ", written " + state.Ago(now.Sub(data.Written))
}
