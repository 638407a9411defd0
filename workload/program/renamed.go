package program

import (
	"github.com/ganglion-mesh/ganglion/workload"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use FailedStart.
type Attempt = FailedStart

// Deprecated: Use CreateMountPointDir.
func MountPoint(path string) error { return CreateMountPointDir(path) }

// Deprecated: Use ResolveUnicodePath.
func OnDisk(path string) string { return ResolveUnicodePath(path) }

// Deprecated: Use FindExecutable.
func Resolve(spec workload.Spec, name, copyDir string) (string, error) {
	return FindExecutable(spec, name, copyDir)
}
