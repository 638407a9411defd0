package intent

import (
	"slices"
	"strings"
)

// NetworkApp returns the app whose network namespace the copies share, or "".
func (r Run) NetworkApp() string {
	if app, ok := strings.CutPrefix(r.Network, NetworkOfApp); ok {
		return app
	}
	return ""
}

// Lender parses v.From, and returns the app and the shared volume that v mounts. name is v's own name, which is the default
// if From names only an app. ok is false if From is empty.
func (v Volume) Lender(name string) (app, volume string, ok bool) {
	app, volume, named := strings.Cut(v.From, ":")
	if !named {
		volume = name
	}
	return app, volume, v.From != ""
}

// Partners returns the sorted names of the other apps that this app must share a host with. Apps that are connected in this
// way form a group.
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

// Grouped reports whether the app declares a setting that keeps all its copies on one host: a shared volume, a shared
// network namespace, or place.with. It does not detect that another app asks to be placed with this one.
func (a App) Grouped() bool {
	for _, v := range a.Volumes {
		if v.Shared || v.From != "" {
			return true
		}
	}
	return len(a.Place.With) > 0 || a.Run.NetworkApp() != ""
}

// OwnVolumes returns the sorted names of the volumes that store the app's own data. It omits volumes that only refer to
// another one through Volume.From.
func (a App) OwnVolumes() []string {
	return slices.DeleteFunc(sortedKeys(a.Volumes), func(name string) bool { return a.Volumes[name].From != "" })
}

// KeepsData reports whether the app stores data in a volume of its own. A volume that only refers to another one through
// Volume.From does not count.
func (a App) KeepsData() bool {
	for _, v := range a.Volumes {
		if v.From == "" {
			return true
		}
	}
	return false
}
