package client

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/workload/restic"
)

// chooseAmongSameNameMeshes handles a repository in which several meshes have the same name. It selects one by the user's ID
// prefix, if given, and otherwise prefers the agent's own mesh. It returns the backups of that mesh, and of the meshes that
// it was recovered from.
func chooseAmongSameNameMeshes(list []savedBackup, name, wanted, own string) ([]savedBackup, error) {
	list = slices.DeleteFunc(slices.Clone(list), func(b savedBackup) bool { return b.mesh != name })
	former, replaced := meshPredecessors(list)
	ids := slices.Sorted(maps.Keys(former))
	// Ignore meshes that a recovery has superseded. The user can still select one by its ID, for example if that recovery
	// was only a test.
	if wanted == "" {
		ids = slices.DeleteFunc(ids, func(id string) bool { return replaced[id] })
	}
	choices := make([]string, len(ids))
	for i, id := range ids {
		choices[i] = fmt.Sprintf("%s@%.8s", name, id)
	}

	switch {
	case wanted != "":
		ids = slices.DeleteFunc(ids, func(id string) bool { return !strings.HasPrefix(id, wanted) })
	case slices.Contains(ids, own): // an earlier rebuild created this mesh
		ids = []string{own}
	case len(ids) == 0:
		return list, nil
	}
	switch len(ids) {
	case 0:
		return nil, api.Errorf(api.CodeNotFound, "recover mesh %s@%s: the repository has only backups of %q", name, wanted, choices)
	case 1:
		return backupsOfMesh(list, ids[0], former[ids[0]]), nil
	}
	return nil, &MeshChoiceError{choices}
}

// backupsOfMesh returns the backups that belong to the mesh with the given ID, including those that carry no ID. A mesh that
// was rebuilt from a lost one also inherits the lost mesh's backups, up to the time of its own first backup. The list must
// be sorted oldest first.
func backupsOfMesh(list []savedBackup, id string, former []string) (own []savedBackup) {
	begun := false
	for _, b := range list {
		begun = begun || b.meshID == id && b.subject == restic.MeshSubject
		if b.meshID == "" || b.meshID == id || !begun && slices.Contains(former, b.meshID) {
			own = append(own, b)
		}
	}
	return own
}

// meshPredecessors works out from the backups which mesh was rebuilt from which. The first result maps a mesh's ID to the
// IDs of its ancestors. The second holds the IDs of meshes that a rebuilt one has superseded. The list must be sorted oldest
// first.
func meshPredecessors(list []savedBackup) (former map[string][]string, replaced map[string]bool) {
	former, replaced = map[string][]string{}, map[string]bool{}
	for _, b := range list {
		// This backup proves that its mesh was still running. So no earlier rebuild has superseded that mesh; any such
		// rebuild was a test.
		delete(replaced, b.meshID)
		if b.meshID == "" || b.subject != restic.MeshSubject {
			continue
		}

		if _, seen := former[b.meshID]; !seen {
			for _, id := range b.formerMeshes {
				replaced[id] = true
			}
		}
		former[b.meshID] = b.formerMeshes
	}
	return former, replaced
}
