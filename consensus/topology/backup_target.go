package topology

// ChoreKind names a recurring maintenance task that the leader runs on a backup repository.
type ChoreKind string

// The recurring tasks that the leader runs on a backup target.
const (
	ChoreCheck ChoreKind = "check" // remove old backups, and check the repository
	ChoreMesh  ChoreKind = "mesh"  // back up the mesh's own snapshot
)
