// Package restic runs the program restic, 0.14 or later. It knows nothing of the mesh.
//
// An operation begins with a probe, which reads only the repository's config and compares its id. The probe can therefore
// have a deadline, which the real work cannot. While the work shows no progress, the probe is repeated without the password.
// The work is stopped after ten minutes without progress.
//
// A snapshot has the host MESH/NAME and the tags ganglion, mesh=MESH, subject=NAME and
// owner=UID:GID. Snapshots without these tags are never listed or forgotten.
package restic

// The subject and the file names in a backup of the mesh's own state.
const (
	MeshSubject  = "mesh"      // cannot collide with a copy, whose name has a slash
	MeshSnapshot = "mesh.snap" // includes the mesh's keys
	MeshPackages = "packages"  // each file is named by the digits of its digest
)
