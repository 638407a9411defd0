package planner

import (
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

// dataLeftOutOfBackups returns AppStatus.WithoutBackup, by app. It looks only at the projects that have a backup. Below
// WriterLevel it returns nothing, because no app could opt out.
func (v *meshView) dataLeftOutOfBackups() map[string][]string {
	if v.state.FeatureLevel() < state.WriterLevel {
		return nil
	}

	byApp := map[string][]string{}
	for _, a := range v.apps {
		names := slices.DeleteFunc(append(a.volumesWithoutBackup(), a.writtenHostDirs()...), func(name string) bool {
			return slices.Contains(a.Spec.NoBackup, name)
		})
		if a.Set != "" && len(names) > 0 {
			byApp[a.Spec.Name] = names
		}
	}
	if len(byApp) == 0 {
		return nil
	}

	hasBackup := map[string]bool{}
	for e := range v.state.EachAppWithBackup() {
		hasBackup[e.Set] = true
		if b, _ := e.Spec.Backup(); b.Dump == nil {
			continue
		}
		for _, ref := range e.Spec.References() {
			delete(byApp, ref.App) // the dump has its data
		}
	}
	maps.DeleteFunc(byApp, func(name string, _ []string) bool { return !hasBackup[v.app(name).Set] })
	return byApp
}

// volumesWithoutBackup returns the names of the volumes whose data matters, if the app has no backup.
func (a *appPlan) volumesWithoutBackup() []string {
	if _, saved := a.Spec.Backup(); saved || len(a.Homes) == 0 {
		return nil
	}
	return slices.DeleteFunc(a.Spec.OwnVolumes(), func(name string) bool {
		volume := a.Spec.Volumes[name]
		onlyPins := volume.Path == "" && a.Spec.Service != "" && len(a.Spec.Mounts) > 0 // Compose keeps a service beside its mounts that way
		return onlyPins || volume.OnLoss == intent.OnLossEmpty || volume.ReadOnly && !volume.Shared
	})
}

// writtenHostDirs returns the mounted paths whose files only the host of a copy has. No backup includes them.
func (a *appPlan) writtenHostDirs() (paths []string) {
	if len(a.Spec.Mounts) == 0 || a.Spec.PerHost {
		return nil
	}
	for _, c := range a.copies {
		paths = append(paths, a.writtenPaths(a.Spec, c.host, state.StorageLocal)...)
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}
