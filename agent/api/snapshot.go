package api

// Snapshot is the answer of GET /v1/snapshot: the mesh at one instant, without
// its keys and tokens.
type Snapshot struct {
	Data []byte `json:"data"` // the encoded snapshot, which state.ReadBackup decodes
}
