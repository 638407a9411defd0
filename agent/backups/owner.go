package backups

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/workload/restic"
)

// ownMeshes returns the mesh ids whose backups this mesh may remove: its own, and those of the meshes that it was recovered
// from. A former mesh is excluded if it has made a backup since, because it is then still running, as during a recovery
// drill.
func ownMeshes(state *topology.State, list []restic.Snapshot) map[string]bool {
	own := map[string]bool{state.MeshID(): true}
	for _, former := range state.FormerMeshes() {
		own[former.ID] = !slices.ContainsFunc(list, func(s restic.Snapshot) bool {
			return s.MeshID == former.ID && s.Taken.After(time.UnixMilli(former.Until))
		})
	}
	return own
}

// isForeign reports whether a snapshot certainly belongs to a mesh that is neither this one nor one that it was recovered
// from.
func isForeign(state *topology.State, s restic.Snapshot) bool {
	former := slices.ContainsFunc(state.FormerMeshes(), func(m topology.FormerMesh) bool { return m.ID == s.MeshID })
	return s.MeshID != "" && s.MeshID != state.MeshID() && !former
}

// ownSnapshots returns the snapshots of one series that certainly belong to this mesh.
//
// Earlier releases set no mesh id. Their snapshots count only if this mesh's data descends from each of them, and no other
// mesh has backed up that data.
func ownSnapshots(state *topology.State, own map[string]bool, series []restic.Snapshot) []restic.Snapshot {
	tagged := slices.DeleteFunc(slices.Clone(series), func(s restic.Snapshot) bool { return s.MeshID == "" || !own[s.MeshID] })
	lines := []topology.Lineage{presentLineage(state, series[0].Name).Whole()}
	for _, b := range api.LastOfEachFork(backupsOf(state, "", tagged), time.Time{}) {
		lines = append(lines, b.Lineage)
	}

	doubtful := slices.ContainsFunc(series, func(s restic.Snapshot) bool {
		if s.MeshID != "" {
			return !own[s.MeshID]
		}
		return !slices.ContainsFunc(lines, func(l topology.Lineage) bool { return l.Includes(topology.Lineage(s.Lineage)) })
	})
	if doubtful {
		return tagged
	}
	return series
}

// presentLineage returns the lineage of a subject's data, if it is a copy of this mesh.
func presentLineage(state *topology.State, subject string) topology.Lineage {
	var key topology.CopyKey
	if key.UnmarshalText([]byte(subject)) != nil {
		return ""
	}
	app, _ := state.App(key.App)
	home, _ := app.Home(key.N)
	return home.Lineage
}
