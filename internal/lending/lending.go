// Package lending recognises the apps of a Compose project that own a named volume only so that other services can mount it.
// Package compose declares such apps. Updates and rollbacks must not start them as services.
package lending

import (
	"maps"
	"path"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Dir is the directory in which an app mounts, read-only, the volumes that it owns only so that other apps can use them.
const Dir = "/.ganglion/volumes"

// IsOnlyLent reports whether the app that owns v does not use it, and keeps it only for other apps to mount.
func IsOnlyLent(v intent.Volume) bool { return path.Dir(v.Path) == Dir }

// IsRetired reports whether an app's Compose service is gone, and the app remains, with no copies, only so that other apps
// can mount its volumes.
func IsRetired(a intent.App) bool {
	return a.Copies() == 0 && a.Run.Network == intent.NetworkNone && slices.ContainsFunc(slices.Collect(maps.Values(a.Volumes)), IsOnlyLent)
}
