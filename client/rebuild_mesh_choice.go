package client

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
)

// chooseAmongSameNameMeshes handles a repository in which several meshes have the same name. It selects one by the user's ID
// prefix, if given, and otherwise prefers the agent's own mesh. It returns the backups of that mesh, and of the meshes that
// it was recovered from.
func chooseAmongSameNameMeshes(list []savedBackup, name, idPrefix, agentMeshID string) ([]savedBackup, error) {
	list = slices.DeleteFunc(slices.Clone(list), func(b savedBackup) bool { return b.mesh != name })
	former, replaced := meshPredecessors(list)
	ids := slices.Sorted(maps.Keys(former))
	// Ignore meshes that a recovery has superseded. The user can still select one by its ID, for example if that recovery
	// was only a test.
	if idPrefix == "" {
		ids = slices.DeleteFunc(ids, func(id string) bool { return replaced[id] })
	}
	choices := make([]string, len(ids))
	for i, id := range ids {
		choices[i] = fmt.Sprintf("%s@%.8s", name, id)
	}

	switch {
	case idPrefix != "":
		ids = slices.DeleteFunc(ids, func(id string) bool { return !strings.HasPrefix(id, idPrefix) })
	case slices.Contains(ids, agentMeshID): // an earlier rebuild created this mesh
		ids = []string{agentMeshID}
	case len(ids) == 0:
		return list, nil
	}
	switch len(ids) {
	case 0:
		return nil, api.Errorf(api.CodeNotFound, "recover mesh %s@%s: the repository has only backups of %q", name, idPrefix, choices)
	case 1:
		return backupsOfMesh(list, ids[0], former[ids[0]]), nil
	}
	return nil, &MeshChoiceError{choices}
}

// backupsOfMesh returns the backups that belong to the mesh with the given ID, including those that carry no ID. A mesh that
// was rebuilt from a lost one also inherits the lost mesh's backups, up to the time of its own first backup. The list must
// be sorted oldest first.
func backupsOfMesh(list []savedBackup, id string, ancestorIDs []string) (backups []savedBackup) {
	begun := false
	for _, b := range list {
		begun = begun || b.meshID == id && b.subject == restic.MeshSubject
		if b.meshID == "" || b.meshID == id || !begun && slices.Contains(ancestorIDs, b.meshID) {
			backups = append(backups, b)
		}
	}
	return backups
}

// meshPredecessors works out from the backups which mesh was rebuilt from which. The first result maps a mesh's ID to the
// IDs of its ancestors. The second holds the IDs of meshes that a rebuilt one has superseded. The list must be sorted oldest
// first.
func meshPredecessors(list []savedBackup) (ancestors map[string][]string, superseded map[string]bool) {
	ancestors, superseded = map[string][]string{}, map[string]bool{}
	for _, b := range list {
		// This backup proves that its mesh was still running. So no earlier rebuild has superseded that mesh; any such
		// rebuild was a test.
		delete(superseded, b.meshID)
		if b.meshID == "" || b.subject != restic.MeshSubject {
			continue
		}

		if _, seen := ancestors[b.meshID]; !seen {
			for _, id := range b.formerMeshes {
				superseded[id] = true
			}
		}
		ancestors[b.meshID] = b.formerMeshes
	}
	return ancestors, superseded
}
