// Package restic runs the program restic, 0.14 or later. It knows nothing of the mesh.
//
// Each operation begins with a probe: a restic without a password, which only looks for the
// repository's config. The probe derives no key and reads no data, so it can have a deadline, which
// the real work cannot. It is repeated while the work shows no progress.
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
