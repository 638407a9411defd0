// Package lending recognises placeholder apps in a Compose project. Every named volume needs an app as its owner. If the
// owner's service is removed while others still mount the volume, package compose keeps the app as a placeholder. Updates
// and rollbacks must not start it.
package lending

import (
	"maps"
	"path"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Dir is the parent directory for volumes that an app owns on behalf of other apps. The owner does not use these volumes,
// and mounts them here read-only.
const Dir = "/.ganglion/volumes"

// IsUnusedByOwner reports whether the app that owns v does not use it, and keeps it only for other apps to mount.
func IsUnusedByOwner(v intent.Volume) bool { return path.Dir(v.Path) == Dir }

// ExistsOnlyForVolumes reports whether an app's Compose service is gone, and the app remains, with no copies, only so that other apps
// can mount its volumes.
func ExistsOnlyForVolumes(a intent.App) bool {
	return a.Copies() == 0 && a.Run.Network == intent.NetworkNone && slices.ContainsFunc(slices.Collect(maps.Values(a.Volumes)), IsUnusedByOwner)
}
