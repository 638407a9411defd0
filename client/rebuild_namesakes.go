package client

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/workload/restic"
)

// chooseAmongSameNameMeshes picks one of several meshes with the same name. It returns the backups of that mesh, and of the
// meshes that it was recovered from. wanted is a prefix of its id, or empty. own is the id of the agent's mesh.
func chooseAmongSameNameMeshes(list []savedBackup, name, wanted, own string) ([]savedBackup, error) {
	list = slices.DeleteFunc(slices.Clone(list), func(b savedBackup) bool { return b.mesh != name })
	former, replaced := meshPredecessors(list)
	ids := slices.Sorted(maps.Keys(former))
	if wanted == "" { // skip replaced meshes only by default, because the recovery may have been a drill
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

// backupsOfMesh returns the backups that belong to the mesh with the given id. It includes backups without a mesh id, and
// those that the mesh's predecessors made before it first backed itself up. list must be sorted oldest first.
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

// meshPredecessors maps the id of each mesh that has backed itself up to the ids of the meshes that it was recovered from. It
// also returns the meshes that a recovered one has replaced. list has the oldest backup first.
func meshPredecessors(list []savedBackup) (former map[string][]string, replaced map[string]bool) {
	former, replaced = map[string][]string{}, map[string]bool{}
	for _, b := range list {
		// A mesh that still makes backups after it was recovered elsewhere has not been replaced: that recovery was only a
		// drill.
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
