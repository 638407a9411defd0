package leader

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/wire/reach"
)

// NetworkFaults returns the faults of the network by the host to which they lead: a sentence for each closed port and broken
// path, and the paths that fail or that hosts avoid.
func (l *Leader) NetworkFaults(members []gossip.Member, now time.Time) (warnings map[string][]string, paths map[string][]api.BrokenPaths) {
	findings, verdicts := l.ports.findingsToShow(members, now), l.reachability.Load()
	warnings = closedPortWarnings(findings, members)
	if node := l.cfg.Mesh.Raft.Node(); node != nil {
		verdicts.addBrokenPathWarnings(warnings, node.State().Network().Port, &l.ports.missed, now)
	}

	reports := map[string][]reach.PathReport{}
	if verdicts != nil {
		for from, list := range verdicts.reports {
			reports[from] = slices.DeleteFunc(slices.Clone(list), func(r reach.PathReport) bool {
				return r.Broken() && !l.ports.missed.pointsToNetwork(r.Host, now) // that host may just have failed
			})
		}
	}
	return warnings, listBrokenPaths(reports, findings)
}

// listBrokenPaths merges the paths that hosts report, by the reporting host, with the findings of the regular probes. Each
// direction between two hosts gets its broadest fault.
func listBrokenPaths(reports map[string][]reach.PathReport, findings []reach.Finding) map[string][]api.BrokenPaths {
	type direction struct{ from, to string }
	faults, avoided, order := map[direction]api.PathFault{}, map[direction]bool{}, api.PathFaults()
	add := func(d direction, fault api.PathFault) {
		if known, ok := faults[d]; !ok || slices.Index(order, fault) < slices.Index(order, known) {
			faults[d] = fault
		}
	}

	for from, list := range reports {
		for _, r := range list {
			if d := (direction{from, r.Host}); r.State.DivertsTraffic() {
				add(d, faultOfPath(r))
				avoided[d] = true
			}
		}
	}

	closed := map[direction][]reach.Port{}
	for _, f := range findings {
		if f.Some && f.Port == reach.GossipUDP { // this may be ordinary packet loss
			continue
		}
		for _, other := range f.From {
			d := direction{other, f.Host}
			if f.Out {
				d = direction{f.Host, other}
			}
			add(d, api.PathPort)
			if closed[d] = append(closed[d], f.Port); slices.Contains(closed[d], reach.Mesh) && slices.Contains(closed[d], reach.Gossip) {
				add(d, api.PathCut)
			}
		}
	}

	out := map[string][]api.BrokenPaths{}
	for _, d := range slices.SortedFunc(maps.Keys(faults), func(a, b direction) int { return cmp.Compare(a.from, b.from) }) {
		i := slices.IndexFunc(out[d.to], func(p api.BrokenPaths) bool { return p.Fault == faults[d] && p.Avoided == avoided[d] })
		if i < 0 {
			i, out[d.to] = len(out[d.to]), append(out[d.to], api.BrokenPaths{Fault: faults[d], Avoided: avoided[d]})
		}
		out[d.to][i].From = append(out[d.to][i].From, d.from)
	}
	return out
}

// faultOfPath returns the fault of a path from which a host diverts its traffic.
func faultOfPath(r reach.PathReport) api.PathFault {
	switch {
	case r.State == reach.PathSmallOnly:
		return api.PathLargePackets
	case r.State != reach.PathSilent:
		return api.PathUnsteady
	case r.Port.IsValid():
		return api.PathPort
	case r.Link:
		return api.PathLink
	}
	return api.PathCut
}
