package rights

import (
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

// findNewlyMountedPath returns a host path that an app's new spec mounts but its current and last stable specs do not. Such
// a mount needs authorization, because it could expose the files of other apps.
func findNewlyMountedPath(stored state.App, newSpec intent.App) (path string, ok bool) {
	if len(newSpec.Mounts) == 0 {
		return "", false
	}
	existing := state.HostPaths{}.WithDefaults()
	for _, m := range slices.AppendSeq(slices.Collect(maps.Values(stored.Spec.Mounts)), maps.Values(stored.Versions[stored.Stable].Mounts)) {
		existing = append(existing, state.JoinHostPath(m.Host, m.ReadOnly))
	}
	for _, m := range newSpec.Mounts {
		// Require an exact match. A subdirectory of an existing mount is not safe, because the app could have replaced it
		// with a symbolic link to anywhere.
		if !slices.Contains(existing, state.JoinHostPath(m.Host, m.ReadOnly)) && !slices.Contains(existing, state.JoinHostPath(m.Host, false)) {
			return m.Host, true
		}
	}
	return "", false
}
