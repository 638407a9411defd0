// Package restic runs the program restic, 0.14 or later. It knows nothing of the mesh.
//
// An operation begins with a probe: a run of restic that reads only the repository's config and compares its id. The probe
// is short, so it can have a deadline, unlike the operation itself. While the operation shows no progress, the probe is
// repeated without the password. The operation is stopped after ten minutes without progress.
//
// A snapshot has the host MESH/NAME and the tags ganglion, mesh=MESH, subject=NAME and
// owner=UID:GID. Snapshots without these tags are never listed or forgotten.
package restic

// The subject and the file names in a backup of the mesh's own state.
const (
	MeshSubject  = "mesh"      // cannot collide with a copy, whose name has a slash
	MeshSnapshot = "mesh.snap" // file with the snapshot of the mesh's state, including its keys
	MeshPackages = "packages"  // directory of app packages, each named by the hex digits of its digest
)
