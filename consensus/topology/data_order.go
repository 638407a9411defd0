package topology

import (
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// An app writes a file before the database row that refers to it. So no row refers to a missing file as long as the
// saved database is never newer than the saved files. Backups therefore save the apps of a set in a fixed order,
// databases first.

// DataRanks returns the rank of each app in the order in which their data is saved, lowest first. An app ranks after its
// dependencies; only apps that pass the filter counts add to a rank. An app with a shared volume ranks after others of the
// same depth, and an app with backup.files after all others, because neither is a database.
func DataRanks(apps []intent.App, counts func(intent.App) bool) map[string]int {
	byName := map[string]intent.App{}
	for _, a := range apps {
		byName[a.Name] = a
	}

	ranks := map[string]int{}
	for _, a := range apps {
		reached := map[string]bool{}
		collectDependencies(a, byName, reached)
		for name := range reached { // an app thus outranks each of its dependencies
			if counts(byName[name]) {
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

// collectDependencies marks a and all its direct and indirect dependencies in the map reached. It ignores dependencies that
// are not in byName.
func collectDependencies(a intent.App, byName map[string]intent.App, reached map[string]bool) {
	reached[a.Name] = true
	needs := slices.Clone(a.After)
	for _, ref := range a.References() {
		needs = append(needs, ref.App)
	}
	for _, name := range needs {
		if other, ok := byName[name]; ok && !reached[name] {
			collectDependencies(other, byName, reached)
		}
	}
}

// DataPlace is an app's position among the apps whose saved data must be consistent with each other. Their mirrors are
// updated together, and their backups are made in the order of Rank, beginning with 0.
type DataPlace struct {
	Set  string `json:"set,omitempty"`
	Rank int    `json:"rank,omitempty"`
}

// maxOrderedSet is the largest number of apps in a set whose data is saved in order. It bounds the work of DataRanks; a
// larger set is unlikely to be one application.
const maxOrderedSet = 64

// backupOrderPositionOf returns an app's position in the save order, among the apps of its set that have a mirror or a backup. It
// returns zero if those apps all have the same rank and are not a Compose project.
func (s *State) backupOrderPositionOf(app App) DataPlace {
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
	ranks := DataRanks(apps, protected)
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
