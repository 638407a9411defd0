// Package lending recognises the apps of a Compose project that keep a named volume only for other services. Package
// compose declares such apps, and updates and rollbacks must not start them as services.
package lending

import (
	"maps"
	"path"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Dir is where an app mounts, read-only, the volumes that it keeps only for other apps.
const Dir = "/.ganglion/volumes"

// IsOnlyLent reports whether the app of a volume keeps it only for other apps.
func IsOnlyLent(v intent.Volume) bool { return path.Dir(v.Path) == Dir }

// IsRetired reports whether an app has lost its service, and stays without copies only to lend its volumes.
func IsRetired(a intent.App) bool {
	return a.Copies() == 0 && a.Run.Network == intent.NetworkNone && slices.ContainsFunc(slices.Collect(maps.Values(a.Volumes)), IsOnlyLent)
}
