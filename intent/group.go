package intent

import (
	"slices"
	"strings"
)

// NetworkOfApp begins a Run.Network that is the network namespace of another app: "app:vpn".
const NetworkOfApp = "app:"

// NetworkApp returns the app whose network namespace the copies share, or "".
func (r Run) NetworkApp() string {
	if app, ok := strings.CutPrefix(r.Network, NetworkOfApp); ok {
		return app
	}
	return ""
}

// Lender returns the app and the volume that a volume with this name takes its files from. ok is
// false for a volume with files of its own.
func (v Volume) Lender(name string) (app, volume string, ok bool) {
	app, volume, named := strings.Cut(v.From, ":")
	if !named {
		volume = name
	}
	return app, volume, v.From != ""
}

// Partners returns the other apps on whose host the copies of a must run, sorted. Apps that are
// connected in this way form a group.
func (a App) Partners() []string {
	apps := append(slices.Clone(a.Place.With), a.Run.NetworkApp())
	for name, v := range a.Volumes {
		lender, _, _ := v.Lender(name)
		apps = append(apps, lender)
	}
	apps = slices.DeleteFunc(apps, func(app string) bool { return app == "" || app == a.Name })
	slices.Sort(apps)
	return slices.Compact(apps)
}
