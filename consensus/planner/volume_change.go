package planner

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// PartedVolumes returns the volumes with files that the apps in a declaration would no longer see.
func PartedVolumes(s *topology.State, in intent.Intents) (list []topology.PartedVolume) {
	for _, next := range in.Apps {
		a, _ := s.App(next.Name)
		for _, name := range filledVolumes(a) {
			parted := topology.PartedVolume{App: next.Name, Volume: name, Path: a.Spec.Volumes[name].Path}
			dirs := next.VolumeDirs()
			if !slices.Contains(dirs, a.Spec.VolumeDir(name)) && (parted.Path != "" || len(dirs) == 0) { // any volume keeps STATE_DIR
				list = append(list, parted)
				continue
			}
			for _, other := range slices.Sorted(maps.Keys(next.Volumes)) {
				outer, inner := next.Volumes[name].Path, next.Volumes[other].Path
				if outer != "" && strings.HasPrefix(inner, outer+"/") && a.Spec.Volumes[other].Path != parted.Path+inner[len(outer):] {
					list = append(list, topology.PartedVolume{App: next.Name, Volume: name, Path: inner, CoveredBy: other})
				}
			}
		}
	}
	return list
}

// filledVolumes returns the names of the volumes that hold files in any copy.
func filledVolumes(a topology.App) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(a.Spec.Volumes)), func(name string) bool {
		return !slices.ContainsFunc(a.Homes, func(h topology.Home) bool { return h.Checkpoint.Filled.Has(a.Spec.VolumeDir(name)) })
	})
}

// ownerChanges describes the apps whose files would go to another user.
func ownerChanges(s *topology.State, in intent.Intents) (lines []string) {
	for _, next := range in.Apps {
		if a, _ := s.App(next.Name); a.Spec.Run.User != next.Run.User && len(filledVolumes(a)) > 0 {
			lines = append(lines, fmt.Sprintf("app %s gets another user, who becomes the owner of the former user's files in its volumes", next.Name))
		}
	}
	return lines
}
