package state

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
)

// DependencyWaves groups apps into batches so that each app comes before the apps that it depends on. Apps with circular
// dependencies share the last batch.
func DependencyWaves(apps []intent.App) (list [][]string) {
	for apps = slices.Clone(apps); len(apps) > 0; {
		needed := map[string]bool{}
		for _, a := range apps {
			names := slices.Concat(a.After, a.Partners())
			for _, ref := range a.References() {
				names = append(names, ref.App)
			}
			for _, name := range names {
				needed[name] = needed[name] || name != a.Name
			}
		}

		// In a cycle every app is needed by another, so take them all.
		if !slices.ContainsFunc(apps, func(a intent.App) bool { return !needed[a.Name] }) {
			clear(needed)
		}
		var wave []string
		for _, a := range apps {
			if !needed[a.Name] {
				wave = append(wave, a.Name)
			}
		}
		list, apps = append(list, wave), slices.DeleteFunc(apps, func(a intent.App) bool { return !needed[a.Name] })
	}
	return list
}
