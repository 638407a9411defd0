package planner

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// score orders the hosts that could have a copy; the lower the better.
type score struct {
	lapsed  int     // 1 if it is the host that let the copy's lease lapse
	spread  int     // copies of the app under the same value of its spread label
	bare    int     // see appPlan.emptyMounts
	here    float64 // copies of the app on this host; a preferred host counts as having one fewer
	newHere int     // 0 if the copy ran here before and its files are present
	apart   int     // see appPlan.apart
	load    float64
	name    string
}

func (x score) compare(y score) int {
	return cmp.Or(
		cmp.Compare(x.lapsed, y.lapsed), cmp.Compare(x.spread, y.spread), cmp.Compare(x.bare, y.bare), cmp.Compare(x.here, y.here),
		cmp.Compare(x.newHere, y.newHere), cmp.Compare(x.apart, y.apart), cmp.Compare(x.load, y.load), cmp.Compare(x.name, y.name),
	)
}

// scheduler chooses a host for a copy, or explains why there is none. It changes no placement.
type scheduler struct {
	view *meshView
	gate *failureGate
}

// choose returns the best host for a copy, or nil.
func (sc *scheduler) choose(n *need) *hostPlan {
	if n.ranks.covers(sc.view, n) {
		return sc.view.byName[n.ranks.best()]
	}
	var best *hostPlan
	var least score
	for _, h := range sc.view.hosts {
		if !h.accepts(n) {
			continue
		}
		if n.paced && h.starting >= h.startsAtOnce() {
			n.busy = true
			continue
		}
		if s := n.app.score(n, h); best == nil || s.compare(least) < 0 {
			best, least = h, s
		}
	}
	return best
}

func (a *appPlan) score(n *need, h *hostPlan) score {
	s := a.ownScore(n, h)
	s.spread = a.spreadAt(h)
	return s
}

// ownScore is the part of a host's score that other hosts do not affect.
func (a *appPlan) ownScore(n *need, h *hostPlan) score {
	s := score{
		here: float64(h.perApp[a.Spec.Name]) - a.fit(h).prefer,
		load: h.load(), name: h.Name, newHere: 1,
	}
	switch {
	case n.group.pinned(), n.home != nil: // there is no choice
	case n.group != nil:
		g := n.group.score(h)
		s.bare, s.here, s.apart = g.bare, g.here, g.apart
	case a.numbered: // peers spread before all else
		s.apart = a.emptyMounts(h)
	default:
		s.bare, s.apart = a.emptyMounts(h), a.apart(h)
	}
	if a.lease.lapsed && a.lease.Host == h.Name {
		s.lapsed = 1
	}
	if _, ok := h.obs.Copies[n.key]; ok {
		s.newHere = 0
	}
	return s
}

// spreadAt counts the app's copies under a host's value of the spread label; 0 without one.
func (a *appPlan) spreadAt(h *hostPlan) int {
	if a.Spec.Place.Spread == "" {
		return 0
	}
	return a.spread()[h.obs.Labels[a.Spec.Place.Spread]]
}

// spread counts the copies under each value of the spread label. draft.put and draft.drop
// reset the cached result.
func (a *appPlan) spread() map[string]int {
	if a.spreads == nil {
		a.spreads = map[string]int{}
		for _, c := range a.all() {
			a.spreads[c.host.obs.Labels[a.Spec.Place.Spread]]++
		}
	}
	return a.spreads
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

// canAssign reports whether assign would succeed. It counts first, because
// every host is asked.
func (h *hostPlan) canAssign(n *need) bool {
	if len(n.ports) == 0 {
		return true
	}
	if n.statics == 0 {
		free := min(65535, h.obs.PortMax) - max(1, h.obs.PortMin) + 1 - len(h.ports) - len(h.obs.Ports) - len(h.published)
		for _, m := range h.kept { // order does not matter
			free -= len(m.Ports)
		}
		if free >= len(n.ports) {
			return true
		}
	}
	_, ok := h.assign(n)
	return ok
}

// assign chooses the ports of a copy. Static ports are as declared. A dynamic port is kept if
// it is free; otherwise the search of the host's range starts at a hash of the copy's name, so
// that a released port is rarely reused at once.
func (h *hostPlan) assign(n *need) (map[string]int, bool) {
	if len(n.ports) == 0 {
		return nil, true
	}
	ports := make(map[string]int, len(n.ports))
	for _, name := range n.ports {
		static := n.spec.Ports[name].Static
		if static == 0 {
			continue
		}
		if static < 1 || static > 65535 || chosen(ports, static) {
			return nil, false // Apply would refuse it
		}
		ports[name] = static
	}
	for _, name := range n.ports {
		if n.spec.Ports[name].Static != 0 {
			continue
		}
		port := n.keep[name]
		if port == 0 || !h.available(n.key, port, ports) {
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
	start := topology.PortHash(key, name, width)
	for i := range width {
		if port := first + (start+i)%width; h.available(key, port, others) {
			return port
		}
	}
	return 0
}

func (h *hostPlan) available(key topology.CopyKey, port int, others map[string]int) bool {
	if port < max(1, h.obs.PortMin) || port > min(65535, h.obs.PortMax) || h.portTaken(port) || h.published[port] {
		return false
	}
	_, used := h.ports[port]
	_, kept := h.keeps(port, key)
	return !used && !kept && !chosen(others, port)
}

func chosen(ports map[string]int, port int) bool {
	for _, p := range ports {
		if p == port {
			return true
		}
	}
	return false
}

func (h *hostPlan) portTaken(port int) bool { return slices.Contains(h.obs.Ports, port) }

// placeOn returns the placement of a copy on a host that accepts it.
func (n *need) placeOn(h *hostPlan, version string) topology.Placement {
	ports, _ := h.assign(n)
	if !n.spec.Run.HostNetwork() {
		ports = topology.OwnPorts(n.spec)
	}
	return topology.Placement{App: n.key.App, N: n.key.N, Host: h.Name, Version: version, Ports: ports, Tried: n.tried}
}
