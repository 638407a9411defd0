package syntax

import (
	"maps"
	"slices"
)

// Groups splits apps into groups that must share a host: the connected components of the partners graph. partners has an
// entry for each app, listing the apps that it names; a name without an entry is ignored. Each group is sorted, and the
// groups are ordered by their first members.
func Groups(partners map[string][]string) (groups [][]string) {
	names, linked := slices.Sorted(maps.Keys(partners)), make(map[string][]string, len(partners))
	for _, name := range names {
		for _, other := range partners[name] {
			if _, ok := partners[other]; ok {
				linked[name], linked[other] = append(linked[name], other), append(linked[other], name)
			}
		}
	}

	// A breadth-first search from each unvisited app collects its group.
	seen := make(map[string]bool, len(names))
	for _, name := range names {
		if seen[name] {
			continue
		}
		seen[name] = true
		members := []string{name}
		for i := 0; i < len(members); i++ {
			for _, other := range linked[members[i]] {
				if !seen[other] {
					seen[other], members = true, append(members, other)
				}
			}
		}
		slices.Sort(members)
		groups = append(groups, members)
	}
	return groups
}
