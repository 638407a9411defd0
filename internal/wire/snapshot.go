package wire

import "github.com/ganglion-mesh/ganglion/consensus/state"

// MaxRestore is how many bytes the body of a RestoreRequest may have. That covers the largest declarations of a mesh, and as
// much again for its placements, secrets and records of data.
const MaxRestore = 2 * state.MaxDeclaredBytes

// Keys is the answer of GET /v1/snapshot/keys. Only voters have the keys, and they give
// them only to local root and operators. The keys allow adding hosts to the mesh.
type Keys struct {
	Keys state.Trust `json:"keys"`
}

// RestoreRequest is the body of POST /v1/restore. Check makes it a dry run.
type RestoreRequest struct {
	Restore state.Restore `json:"restore"`
	Check   bool          `json:"check,omitempty"`
	// NewMesh allows a snapshot of another mesh.
	NewMesh bool `json:"new_mesh,omitempty"`
	// SecretKeys are the keys that encrypt the snapshot's secrets. The leader uses them for the restore, and stores none.
	SecretKeys [][]byte `json:"secret_keys,omitempty"`
}
