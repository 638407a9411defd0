package state

import "slices"

// maxFormerMeshes limits how many earlier meshes the state remembers. The backups of a mesh that drops off the list stay in
// their repository.
const maxFormerMeshes = 16

// FormerMesh identifies an earlier mesh whose snapshot was restored into this mesh or into one of its predecessors.
type FormerMesh struct {
	ID    string `json:"id"`
	Until int64  `json:"until,omitempty"` // when a restore of its snapshot superseded that mesh, in Unix milliseconds
}

// MeshesRestoredFrom returns the meshes whose backups this mesh has taken over, the oldest first.
func (s *State) MeshesRestoredFrom() []FormerMesh { return slices.Clone(s.formerMeshes) }

// addFormerMeshes adds the meshes that a Restore command names to State.MeshesRestoredFrom, and drops the oldest beyond the limit.
func (ed *restorer) addFormerMeshes(list []FormerMesh) {
	all := ed.state.MeshesRestoredFrom()
	for _, m := range list {
		if m.ID == ed.state.meshID || len(m.ID) > MaxID || slices.ContainsFunc(all, func(known FormerMesh) bool { return known.ID == m.ID }) {
			continue
		}
		if m.Until == 0 {
			m.Until = ed.tx.proposedAtMS
		}
		all = append(all, m)
	}
	ed.state.formerMeshes = all[max(len(all)-maxFormerMeshes, 0):]
}
