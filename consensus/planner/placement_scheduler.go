package planner

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// score orders the hosts that could have a copy; the lower the better.
type score struct {
	quorumRisk          int     // 1 if, with this copy, the loss of the host would break the app's quorum
	leaseExpired        int     // 1 if this host let the copy's lease expire
	spread              int     // the app's copies on all hosts with this host's value of the place.spread label
	emptyMounts         int     // mounted directories that have no files on this host
	copiesHere          float64 // copies of the app on this host; a preferred host counts as having one fewer
	newHere             int     // 1 if the copy is new to this host; 0 if it ran here before and its files remain
	separatedNeighbours int     // services of the same Compose project that would be on other hosts
	load                float64
	name                string
}

func (s score) compare(y score) int {
	return cmp.Or(
		cmp.Compare(s.quorumRisk, y.quorumRisk), cmp.Compare(s.leaseExpired, y.leaseExpired),
		cmp.Compare(s.spread, y.spread), cmp.Compare(s.emptyMounts, y.emptyMounts), cmp.Compare(s.copiesHere, y.copiesHere),
		cmp.Compare(s.newHere, y.newHere), cmp.Compare(s.separatedNeighbours, y.separatedNeighbours), cmp.Compare(s.load, y.load), cmp.Compare(s.name, y.name),
	)
}

// scheduler chooses a host for a copy, or explains why there is none. It changes no placement.
type scheduler struct {
	view *meshView
	gate *massFailureGate
}

func newScheduler(view *meshView) *scheduler { return &scheduler{view, newMassFailureGate(view)} }

// choose returns the best host for a copy, or nil.
func (sc *scheduler) choose(n *placementRequest) *hostPlan {
	if n.ranking.isValidFor(sc.view, n) {
		return sc.view.byName[n.ranking.best()]
	}

	var best *hostPlan
	var least score
	var spareIsBusy bool
	for _, h := range sc.view.hosts {
		if !h.accepts(n) {
			continue
		}
		if n.paced && h.starting >= h.maxConcurrentStarts() {
			n.skippedBusyHost, spareIsBusy = true, spareIsBusy || !n.app.risksQuorumOn(n.key.N, h)
			continue
		}
		if s := n.app.score(n, h); best == nil || s.compare(least) < 0 {
			best, least = h, s
		}
	}

	// Waiting for a busy host is better than putting the quorum at risk.
	if least.quorumRisk > 0 && spareIsBusy {
		return nil
	}
	return best
}

func (a *appPlan) score(n *placementRequest, h *hostPlan) score {
	s := a.localScore(n, h)
	s.spread = a.copiesInSpreadDomainOf(h)
	return s
}

// localScore returns the part of a host's score that does not depend on other hosts.
func (a *appPlan) localScore(n *placementRequest, h *hostPlan) score {
	s := score{
		copiesHere: float64(h.copiesByApp[a.Spec.Name]) - a.fit(h).prefer,
		load:       h.load(), name: h.Name, newHere: 1, quorumRisk: countIf(a.risksQuorumOn(n.key.N, h)),
	}
	switch {
	case n.group.isPinned(), n.home != nil: // the copy is bound to one host, so preferences do not matter
	case n.group != nil:
		g := n.group.score(h)
		s.emptyMounts, s.copiesHere, s.separatedNeighbours = g.emptyMounts, g.copiesHere, g.separatedNeighbours
	// For a clustered app, spreading the copies matters more than finding files in mounted directories. Store that count in
	// a field that is compared later.
	case a.hasPeers:
		s.separatedNeighbours = a.countEmptyMounts(h)
	default:
		s.emptyMounts, s.separatedNeighbours = a.countEmptyMounts(h), a.countProjectAppsElsewhere(h)
	}
	if a.lease.expired && a.lease.Host == h.Name {
		s.leaseExpired = 1
	}
	if _, ok := h.obs.Copies[n.key]; ok {
		s.newHere = 0
	}
	return s
}

// copiesInSpreadDomainOf counts the app's copies on all hosts that have the same value of the place.spread label as h, such
// as the same zone. It returns 0 if place.spread is unset.
func (a *appPlan) copiesInSpreadDomainOf(h *hostPlan) int {
	if a.Spec.Place.Spread == "" {
		return 0
	}
	return a.copiesBySpreadDomain()[h.obs.Labels[a.Spec.Place.Spread]]
}

// copiesBySpreadDomain counts the copies under each value of the spread label. draft.updatePlacement and draft.removePlacement
// reset the cached result.
func (a *appPlan) copiesBySpreadDomain() map[string]int {
	if a.spreadCache == nil {
		a.spreadCache = map[string]int{}
		for _, c := range a.allCopies() {
			a.spreadCache[c.host.obs.Labels[a.Spec.Place.Spread]]++
		}
	}
	return a.spreadCache
}

// load returns the used share of a host's fullest resource. Each copy adds a little, so that
// apps without resource requests spread too.
func (h *hostPlan) load() float64 {
	full := float64(h.copies) / 1000
	if h.obs.CPU > 0 {
		full = max(full, h.cpu/h.obs.CPU)
	}
	if h.obs.Memory > 0 {
		full = max(full, float64(h.memory)/float64(h.obs.Memory))
	}
	return full + float64(h.copies)/1e6
}

// canAssignPorts reports whether assignPorts would succeed. It first tries a cheap count of free ports, because it is
// called for every host.
func (h *hostPlan) canAssignPorts(n *placementRequest) bool {
	if len(n.ports) == 0 {
		return true
	}
	if n.staticPortCount == 0 {
		free := min(65535, h.obs.PortMax) - max(1, h.obs.PortMin) + 1 - len(h.ports) - len(h.obs.PortsTaken) - len(h.published)
		for _, m := range h.reservingOrphans { // order does not matter
			free -= len(m.Ports)
		}
		if free >= len(n.ports) {
			return true
		}
	}
	_, ok := h.assignPorts(n)
	return ok
}

// assignPorts chooses the ports of a copy. Static ports are as declared. A dynamic port is kept if
// it is free; otherwise the search of the host's range starts at a hash of the copy's name, so
// that a released port is rarely reused at once.
func (h *hostPlan) assignPorts(n *placementRequest) (map[string]int, bool) {
	if len(n.ports) == 0 {
		return nil, true
	}

	ports := make(map[string]int, len(n.ports))
	for _, name := range n.ports {
		static := n.spec.Ports[name].Static
		if static == 0 {
			continue
		}
		if static < 1 || static > 65535 || containsPort(ports, static) {
			return nil, false // topology.Apply would reject an invalid or duplicate port
		}
		ports[name] = static
	}

	for _, name := range n.ports {
		if n.spec.Ports[name].Static != 0 {
			continue
		}
		port := n.currentPorts[name]
		if port == 0 || !h.isPortAvailable(n.key, port, ports) {
			if port = h.freePort(n.key, name, ports); port == 0 {
				return nil, false
			}
		}
		ports[name] = port
	}
	return ports, true
}

func (h *hostPlan) freePort(key topology.CopyKey, name string, others map[string]int) int {
	first, last := max(1, h.obs.PortMin), min(65535, h.obs.PortMax)
	if first > last {
		return 0
	}
	width := last - first + 1
	start := state.PortHash(key, name, width)
	for i := range width {
		if port := first + (start+i)%width; h.isPortAvailable(key, port, others) {
			return port
		}
	}
	return 0
}

func (h *hostPlan) isPortAvailable(key topology.CopyKey, port int, others map[string]int) bool {
	if port < max(1, h.obs.PortMin) || port > min(65535, h.obs.PortMax) || h.portTaken(port) || h.published[port] {
		return false
	}
	_, used := h.ports[port]
	_, kept := h.orphanWithPort(port, key)
	return !used && !kept && !containsPort(others, port)
}

func containsPort(ports map[string]int, port int) bool {
	for _, p := range ports {
		if p == port {
			return true
		}
	}
	return false
}

func (h *hostPlan) portTaken(port int) bool { return slices.Contains(h.obs.PortsTaken, port) }

// buildPlacement returns the placement of a copy on a host that accepts it.
func (r *placementRequest) buildPlacement(h *hostPlan, version string) state.Placement {
	ports, _ := h.assignPorts(r)
	if !r.spec.Run.HostNetwork() {
		ports = state.PortsInsideNetNamespace(r.spec)
	}
	return state.Placement{App: r.key.App, N: r.key.N, Host: h.Name, Version: version, Ports: ports, Tried: r.avoidHosts}
}
