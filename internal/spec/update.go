package spec

import "github.com/ganglion-mesh/ganglion/intent"

// WritesData reports whether a copy can write to a volume (its own or another app's) or to a mounted path of its host.
func WritesData(a intent.App) bool {
	for _, v := range a.Volumes {
		if !v.ReadOnly {
			return true
		}
	}
	for _, m := range a.Mounts {
		if !m.ReadOnly {
			return true
		}
	}
	return false
}

// HasHealthcheck reports whether the app looks like a Compose service with a healthcheck. Advice about such an app uses
// the names of Compose keys.
func HasHealthcheck(a intent.App) bool {
	return a.Service != "" && len(a.Checks) == 1+len(a.SelectedPorts()) && a.Checks[0].Type == intent.CheckExec && a.Checks[0].Live != nil && !*a.Checks[0].Live
}
