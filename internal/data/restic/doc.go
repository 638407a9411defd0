// Package restic runs the program restic, 0.14 or later. It knows nothing of the mesh.
//
// An operation can take any length of time, so it has no deadline. Instead it begins with a quick probe that has one: restic
// reads the repository's config, and the id in it is verified. Whenever the operation shows no progress, another probe
// checks that the storage still answers. After ten minutes without progress, the operation is stopped.
//
// A snapshot has the host MESH/NAME and the tags ganglion, mesh=MESH, subject=NAME and
// owner=UID:GID. Snapshots without these tags are never listed or forgotten.
package restic

// Names used in a backup of the mesh's own state: the name that its snapshots are tagged with, and the files in it.
const (
	MeshSubject  = "mesh"      // cannot collide with a copy, whose name has a slash
	MeshSnapshot = "mesh.snap" // file with the snapshot of the mesh's state, including its keys
	MeshPackages = "packages"  // directory of app packages, each named by the hex digits of its digest
)
