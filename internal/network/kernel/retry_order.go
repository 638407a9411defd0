package kernel

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

// planAttempts returns one list of backends for each attempt. A connection takes the same index in each list, and so tries no backend
// twice, and a host twice only after all others. The first list has each backend once. So has the second, unless a host has more than
// half of the backends.
func planAttempts(backends []names.Backend) [][]names.Backend {
	byHost, most := map[string]int{}, 0
	for _, b := range backends {
		byHost[b.Host]++
		most = max(most, byHost[b.Host])
	}
	sorted := slices.SortedStableFunc(slices.Values(backends), func(a, b names.Backend) int { return cmp.Compare(a.Host, b.Host) })

	orders := make([][]names.Backend, min(len(sorted), maxAttempts))
	for first := range sorted {
		var tried []int
		var triedHosts []string
		isUnfit := func(i int) bool {
			return slices.Contains(tried, i) || len(triedHosts) < len(byHost) && slices.Contains(triedHosts, sorted[i].Host)
		}

		for attempt := range orders {
			// A step of most leads to another host, because the backends of a host are adjacent.
			next := (first + attempt*most) % len(sorted)
			if isUnfit(next) {
				var fit []int
				for i := range sorted {
					if !isUnfit(i) {
						fit = append(fit, i)
					}
				}
				next = fit[first%len(fit)]
			}

			orders[attempt], tried = append(orders[attempt], sorted[next]), append(tried, next)
			if !slices.Contains(triedHosts, sorted[next].Host) {
				triedHosts = append(triedHosts, sorted[next].Host)
			}
		}
	}
	return orders
}
