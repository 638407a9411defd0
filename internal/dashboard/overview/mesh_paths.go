package overview

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// brokenPath is the path between two hosts, with the broadest fault of its two directions.
type brokenPath struct {
	ends      [2]string // sorted
	fault     api.PathFault
	avoidedBy []string
}

// pathWording has the word on the line of a path, and the predicates for one path and for several.
type pathWording struct{ word, one, many string }

func wordingOf(fault api.PathFault) pathWording {
	switch fault {
	case api.PathCut:
		return pathWording{"cut", "is cut", "are cut"}
	case api.PathLargePackets:
		return pathWording{"MTU", "loses large packets", "lose large packets"}
	case api.PathLink:
		return pathWording{"link cut", "is cut for own networks", "are cut for own networks"}
	case api.PathPort:
		return pathWording{"port cut", "is cut at a port", "are cut at a port"}
	case api.PathUnsteady:
		return pathWording{"avoided", "answers again after several outages", "answer again after several outages"}
	}
	return pathWording{"fails", "fails", "fail"}
}

func levelOfFault(fault api.PathFault) troubles.Level {
	if fault == api.PathCut {
		return troubles.Critical
	}
	return troubles.Warning
}

// compareFaults orders the broadest fault first.
func compareFaults(a, b api.PathFault) int {
	return slices.Index(api.PathFaults(), a) - slices.Index(api.PathFaults(), b)
}

// findBrokenPaths returns the broken paths, the broadest faults first. It leaves out those of lost hosts, which all fail.
func findBrokenPaths(hosts []api.Host) []brokenPath {
	runs := map[string]bool{}
	for _, h := range hosts {
		runs[h.Name] = h.Status == hostAlive || h.Status == hostSuspect || h.Reporting
	}

	byEnds := map[[2]string]brokenPath{}
	for _, h := range hosts {
		for _, broken := range h.BrokenPaths {
			for _, from := range broken.From {
				if !runs[from] || !runs[h.Name] || from == h.Name {
					continue
				}
				ends := [2]string{from, h.Name}
				slices.SortFunc(ends[:], phrase.CompareNames)
				p, known := byEnds[ends]
				if p.ends = ends; !known || compareFaults(broken.Fault, p.fault) < 0 {
					p.fault = broken.Fault
				}
				if broken.Avoided {
					p.avoidedBy = append(p.avoidedBy, from)
				}
				byEnds[ends] = p
			}
		}
	}
	return slices.SortedFunc(maps.Values(byEnds), func(a, b brokenPath) int {
		return cmp.Or(compareFaults(a.fault, b.fault), slices.CompareFunc(a.ends[:], b.ends[:], phrase.CompareNames))
	})
}

func countPathsByHost(paths []brokenPath) map[string]int {
	counts := map[string]int{}
	for _, p := range paths {
		counts[p.ends[0]]++
		counts[p.ends[1]]++
	}
	return counts
}

// describePaths returns sentences about paths. Those with the same fault share one if they meet at one host.
func describePaths(paths []brokenPath) (lines []MapLine) {
	type hub struct {
		host  string
		fault api.PathFault
	}
	var hubs []hub
	counts, others, avoiding := countPathsByHost(paths), map[hub][]string{}, map[hub][]string{}
	for _, p := range paths {
		host, other := p.ends[0], p.ends[1]
		if counts[other] > counts[host] {
			host, other = other, host
		}
		at := hub{host, p.fault}
		if others[at] == nil {
			hubs = append(hubs, at)
		}
		others[at], avoiding[at] = append(others[at], other), append(avoiding[at], p.avoidedBy...)
	}

	for _, at := range hubs {
		n, wording := len(others[at]), wordingOf(at.fault)
		line := MapLine{Level: levelOfFault(at.fault), Text: fmt.Sprintf("The path between %s and %s %s.", at.host, others[at][0], wording.one)}
		if n > 1 {
			line.Text = fmt.Sprintf("The paths from %s to %s %s.", at.host, phrase.List(others[at]), wording.many)
		}
		if by := slices.Compact(slices.SortedFunc(slices.Values(avoiding[at]), phrase.CompareNames)); len(by) > 0 {
			line.Detail = fmt.Sprintf("New connections from %s avoid %s.", phrase.List(by), phrase.Plural(n, "it", "them"))
		}
		lines = append(lines, line)
	}
	return lines
}
