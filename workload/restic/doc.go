// Package restic runs the program restic, 0.14 or later. It knows nothing of the mesh.
//
// An operation begins with a probe, which reads only the repository's config and compares its id. So
// the probe can have a deadline, which the real work cannot. While the work shows no progress, the
// probe is repeated without the password. Ten minutes without progress end the work.
//
// A snapshot has the host MESH/NAME and the tags ganglion, mesh=MESH, subject=NAME and
// owner=UID:GID. Snapshots without these tags are never listed or forgotten.
package restic

// The names of a backup of the mesh itself.
const (
	MeshSubject  = "mesh"      // the name of a copy has a slash
	MeshSnapshot = "mesh.snap" // with the keys
	MeshPackages = "packages"  // each file is named by the digits of its digest
)
