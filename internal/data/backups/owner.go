package backups

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/data/series"
)

// prunableMeshIDs returns the mesh ids whose backups this mesh may remove: its own, and those of the meshes that it was recovered
// from. A former mesh is excluded if it has made a backup since, because it is then still running, as during a recovery
// drill.
func prunableMeshIDs(state *state.State, list []restic.Snapshot) map[string]bool {
	prunable := map[string]bool{state.MeshID(): true}
	for _, former := range state.MeshesRestoredFrom() {
		prunable[former.ID] = !slices.ContainsFunc(list, func(s restic.Snapshot) bool {
			return s.MeshID == former.ID && s.Taken.After(time.UnixMilli(former.Until))
		})
	}
	return prunable
}

// isFromUnrelatedMesh reports whether a snapshot certainly belongs to a mesh that is neither this one nor one that it was recovered
// from.
func isFromUnrelatedMesh(st *state.State, s restic.Snapshot) bool {
	former := slices.ContainsFunc(st.MeshesRestoredFrom(), func(m state.FormerMesh) bool { return m.ID == s.MeshID })
	return s.MeshID != "" && s.MeshID != st.MeshID() && !former
}

// ownSnapshots filters out the snapshots that another mesh may have made in the same repository. All given snapshots must be
// backups of the same data.
//
// Snapshots from earlier releases do not say which mesh made them. They count as this mesh's only under two conditions. Each
// must be an earlier state of this mesh's data, and none of the given snapshots may carry another mesh's id.
func ownSnapshots(state *state.State, ownMeshIDs map[string]bool, backups []restic.Snapshot) []restic.Snapshot {
	tagged := slices.DeleteFunc(slices.Clone(backups), func(s restic.Snapshot) bool { return s.MeshID == "" || !ownMeshIDs[s.MeshID] })
	lines := []topology.Lineage{currentDataLineage(state, backups[0].Name).AtEndOfBranch()}
	for _, b := range series.LastOfEachFork(snapshotsToBackups(state, "", tagged), time.Time{}) {
		lines = append(lines, b.Lineage)
	}

	doubtful := slices.ContainsFunc(backups, func(s restic.Snapshot) bool {
		if s.MeshID != "" {
			return !ownMeshIDs[s.MeshID]
		}
		return !slices.ContainsFunc(lines, func(l topology.Lineage) bool { return l.HasAllWritesOf(topology.Lineage(s.Lineage)) })
	})
	if doubtful {
		return tagged
	}
	return backups
}

// currentDataLineage returns the lineage of a copy such as "db/0", or "" if this mesh has no such copy.
func currentDataLineage(state *state.State, copyID string) topology.Lineage {
	var key topology.CopyKey
	if key.UnmarshalText([]byte(copyID)) != nil {
		return ""
	}
	app, _ := state.App(key.App)
	home, _ := app.DataLocation(key.N)
	return home.Lineage
}
