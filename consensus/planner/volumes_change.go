package planner

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// VolumesDetachedByApply returns the non-empty volumes whose files the apps would no longer see after the given declarations are
// applied. It omits a volume that only moves to another path, because the declaration asks for that explicitly.
func VolumesDetachedByApply(s *state.State, decls intent.Intents) (list []topology.PartedVolume) {
	for _, next := range decls.Apps {
		a, _ := s.App(next.Name)
		list = append(list, VolumesDetachedBySpec(a, next)...)
	}
	return slices.DeleteFunc(list, func(p topology.PartedVolume) bool { return p.MovedTo != "" })
}

// VolumesDetachedBySpec returns the app's non-empty volumes whose files would no longer appear at their current paths under the new spec.
func VolumesDetachedBySpec(a state.App, newSpec intent.App) (list []topology.PartedVolume) {
	dirs := spec.VolumeDirs(newSpec)
	_, hasFirst := a.DataLocation(0)
	for _, name := range nonEmptyVolumes(a) {
		detached := topology.PartedVolume{App: newSpec.Name, Volume: name, Path: a.Spec.Volumes[name].Path}
		covered := pathsHiddenByNewVolumes(detached, a.Spec, newSpec)
		switch {
		case newSpec.Volumes[name].From != "":
			detached.From, _, _ = newSpec.Volumes[name].Lender(name)
			detached.Path = newSpec.Volumes[name].Path
		case newSpec.Volumes[name].Shared && !a.Spec.Volumes[name].Shared && detached.Path != "" && findCopyWithFilesExceptFirst(a, name) > 0:
			detached.Copy = topology.CopyKey{App: newSpec.Name, N: findCopyWithFilesExceptFirst(a, name)}.String()
			detached.From = topology.CopyKey{App: newSpec.Name}.String()
		// The new spec drops this volume. A volume without a mount path is special: it stands for the app's state directory,
		// which is kept as long as any volume remains.
		case !slices.Contains(dirs, a.Spec.VolumeDir(name)) && (detached.Path != "" || len(dirs) == 0):
		case (newSpec.Once || newSpec.Schedule != "") && !a.IsJob() && !hasFirst:
			detached.Copy = topology.CopyKey{App: newSpec.Name, N: a.Homes[0].N}.String()
		case len(covered) == 0 && detached.Path != "" && newSpec.Volumes[name].Path != detached.Path:
			detached.MovedTo = newSpec.Volumes[name].Path
		default:
			list = append(list, covered...)
			continue
		}
		list = append(list, detached)
	}
	return list
}

// findCopyWithFilesExceptFirst returns the lowest copy number above 0 that has files in the given volume, or 0 if there is none.
func findCopyWithFilesExceptFirst(a state.App, volume string) int {
	for _, h := range a.Homes {
		if h.N > 0 && h.Checkpoint.Filled.Has(a.Spec.VolumeDir(volume)) {
			return h.N
		}
	}
	return 0
}

// pathsHiddenByNewVolumes returns the paths at which new volumes would hide the files of an existing one. That happens if
// they are mounted inside it, or at its former path.
func pathsHiddenByNewVolumes(existing topology.PartedVolume, oldSpec, newSpec intent.App) (hidden []topology.PartedVolume) {
	outer := newSpec.Volumes[existing.Volume].Path
	for _, other := range slices.Sorted(maps.Keys(newSpec.Volumes)) {
		inner, oldPath := newSpec.Volumes[other].Path, oldSpec.Volumes[other].Path
		inside := outer != "" && newSpec.Volumes[other].File == "" && strings.HasPrefix(inner, outer+"/") && oldPath != existing.Path+inner[len(outer):]
		if inside || existing.Path != "" && inner == existing.Path && oldPath == "" {
			hidden = append(hidden, topology.PartedVolume{App: existing.App, Volume: existing.Volume, Path: inner, CoveredBy: other})
		}
	}
	return hidden
}

// filesLeftByRollbackText returns a note for the message of an automatic rollback, or "". The failed version may have added
// volumes that the old version does not mount. The note tells the user where their files remain. They do not block the
// rollback, because the old version never needed them.
func filesLeftByRollbackText(a state.App) string {
	var left []string
	for _, p := range VolumesDetachedBySpec(a, spec.WithVolumesOf(a.Spec, a.Versions[a.Stable])) {
		for _, h := range a.Homes {
			if dir := a.Spec.VolumeDir(p.Volume); p.MovedTo == "" && p.CoveredBy == "" && h.Checkpoint.Filled.Has(dir) {
				left = append(left, fmt.Sprintf("apps/%s/%d/%s on %s", p.App, h.N, dir, h.Host))
			}
		}
	}
	if len(left) == 0 {
		return ""
	}
	return state.Clip("; version " + a.Stable + " does not see the files of a new volume, which stay in " + strings.Join(left, ", "))
}

// nonEmptyVolumes returns the names of the volumes that hold files in any copy.
func nonEmptyVolumes(a state.App) []string {
	return slices.DeleteFunc(a.Spec.OwnVolumes(), func(name string) bool {
		return !slices.ContainsFunc(a.Homes, func(h state.Home) bool { return h.Checkpoint.Filled.Has(a.Spec.VolumeDir(name)) })
	})
}

// fileWarnings warns of two changes that affect an app's files. Running the app as a different Unix user changes their
// owner. Adding a volume hides the host's files at its mount path.
func fileWarnings(s *state.State, decls intent.Intents) (lines []string) {
	for _, next := range decls.Apps {
		a, exists := s.App(next.Name)
		if a.Spec.Run.User != next.Run.User && len(nonEmptyVolumes(a)) > 0 {
			lines = append(lines, fmt.Sprintf("app %s gets another user, who becomes the owner of the former user's files in its volumes", next.Name))
		}
		// Container apps need no warning, because a new volume is prefilled with the image's files at that path.
		if !exists || next.Run.Image != "" {
			continue
		}
		for _, name := range slices.Sorted(maps.Keys(next.Volumes)) {
			if path := next.Volumes[name].Path; path != "" && a.Spec.Volumes[name].Path == "" {
				lines = append(lines, fmt.Sprintf("app %s gets volume %q, which hides the files that its hosts have in %q", next.Name, name, path))
			}
		}
	}
	return lines
}
