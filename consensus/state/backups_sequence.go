package state

import (
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// An app writes a file before the database row that refers to it. So no row refers to a missing file as long as the
// saved database is never newer than the saved files. Backups therefore save the apps of a set in a fixed order,
// databases first.

// RankAppsForBackup orders apps for a consistent backup, databases first. It returns a rank for each app name; lower ranks are saved
// earlier. An app comes after its dependencies, counting only the apps for which the callback returns true. Apps that store
// plain files come later: one with a shared volume loses ties, and one with backup.files comes last.
func RankAppsForBackup(apps []intent.App, hasData func(intent.App) bool) map[string]int {
	byName := map[string]intent.App{}
	for _, a := range apps {
		byName[a.Name] = a
	}

	ranks := map[string]int{}
	for _, a := range apps {
		visited := map[string]bool{}
		collectDependencies(a, byName, visited)
		for name := range visited { // The set includes the app itself, so it is larger than the set of any of its dependencies.
			if hasData(byName[name]) {
				ranks[a.Name] += 2
			}
		}
		if slices.ContainsFunc(slices.Collect(maps.Values(a.Volumes)), func(v intent.Volume) bool { return v.Shared }) {
			ranks[a.Name]++
		}
		if b, _ := a.Backup(); b.Files {
			ranks[a.Name] += 2 * len(apps)
		}
	}
	return ranks
}

// collectDependencies adds an app and its transitive dependencies to the visited set. Dependencies that are missing from
// byName are ignored.
func collectDependencies(app intent.App, byName map[string]intent.App, visited map[string]bool) {
	visited[app.Name] = true
	needs := slices.Clone(app.After)
	for _, ref := range app.References() {
		needs = append(needs, ref.App)
	}
	for _, name := range needs {
		if other, ok := byName[name]; ok && !visited[name] {
			collectDependencies(other, byName, visited)
		}
	}
}

// DataPlace is an app's position among the apps whose saved data must be consistent with each other. Their mirrors are
// updated together, and their backups are made in the order of Rank, beginning with 0.
type DataPlace struct {
	Set  string `json:"set,omitempty"`
	Rank int    `json:"rank,omitempty"`
}

// maxOrderedSet limits the cost of ordering backups by dependency. If more apps than this were applied together, they are
// backed up in no particular order. Such a large group is unlikely to be one application.
const maxOrderedSet = 64

// placeInBackupSequence returns an app's place in the backup sequence of the apps that were applied together with it. Only
// apps with a mirror or a backup take part. The zero value means that no coordination is needed. Apps of a Compose project
// are coordinated even if none has to go first.
func (s *State) placeInBackupSequence(app App) DataPlace {
	if app.Set == "" {
		return DataPlace{}
	}
	var apps []intent.App
	for e := range radix.Values(s.apps) {
		if e.Set != app.Set {
			continue
		}
		if apps = append(apps, e.Spec); len(apps) > maxOrderedSet {
			return DataPlace{}
		}
	}

	protected := func(a intent.App) bool {
		_, mirrored := a.Mirror()
		_, saved := a.Backup()
		return mirrored || saved
	}
	ranks := RankAppsForBackup(apps, protected)
	var used []int
	for _, a := range apps {
		if protected(a) {
			used = append(used, ranks[a.Name])
		}
	}
	slices.Sort(used)
	if used = slices.Compact(used); len(used) < 2 && app.Spec.Service == "" {
		return DataPlace{}
	}
	return DataPlace{Set: app.Set, Rank: slices.Index(used, ranks[app.Spec.Name])}
}
