package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// minCopiesForRanking is the threshold for sorting the hosts in advance. With fewer copies left to place, scanning all hosts
// for each copy is cheaper.
const minCopiesForRanking = 3

// hostRanking keeps the hosts sorted by score while an app gets many new copies of one version, to avoid scanning all hosts
// for each copy. Where isValidFor holds, it picks the same host as that scan would. Each new placement must be passed to
// recordPlacement.
type hostRanking struct {
	version  string
	typical  *placementRequest             // the requirements of a copy that has no data and has run nowhere
	reported map[topology.CopyKey]bool     // copies that a host still reports; the scheduler prefers that host
	groups   map[string]*spreadDomainHosts // hosts by their value of the place.spread label; one group "" if that is unset
}

// spreadDomainHosts lists the candidate hosts in one failure domain, such as a zone. It includes only hosts that can run a
// new copy of the app.
type spreadDomainHosts struct {
	copies int     // the app's copies on all hosts with this label value
	hosts  []score // scores of the hosts, best first, with the spread field left at 0
}

func newRanking(v *meshView, a *appPlan, version string) *hostRanking {
	r := &hostRanking{
		version: version, typical: a.placementRequestFor(topology.CopyKey{App: a.Spec.Name, N: -1}, version, nil),
		reported: map[topology.CopyKey]bool{}, groups: map[string]*spreadDomainHosts{},
	}
	for _, h := range v.hosts {
		for key := range h.obs.Copies {
			if key.App == a.Spec.Name {
				r.reported[key] = true
			}
		}
		if g := r.groupOf(h); h.accepts(r.typical) {
			g.hosts = append(g.hosts, a.localScore(r.typical, h))
		}
	}
	for _, g := range r.groups {
		slices.SortFunc(g.hosts, score.compare)
	}
	return r
}

func (r *hostRanking) groupOf(h *hostPlan) *spreadDomainHosts {
	a, value := r.typical.app, ""
	if a.Spec.Place.Spread != "" {
		value = h.obs.Labels[a.Spec.Place.Spread]
	}
	if r.groups[value] == nil {
		r.groups[value] = &spreadDomainHosts{copies: a.copiesInSpreadDomainOf(h)}
	}
	return r.groups[value]
}

// isValidFor reports whether the presorted hosts can be used to place a copy. They cannot if the copy is tied to a
// particular host by its data or by an earlier process. The receiver may be nil.
func (r *hostRanking) isValidFor(v *meshView, n *placementRequest) bool {
	return r != nil && n.home == nil && !r.reported[n.key] && len(v.orphans[n.key]) == 0
}

// best returns the name of the best host, or "" if none accepts a copy.
func (r *hostRanking) best() string {
	var least score
	for _, g := range r.groups { // order does not matter
		if len(g.hosts) == 0 {
			continue
		}
		s := g.hosts[0]
		if s.spread = g.copies; least.name == "" || s.compare(least) < 0 {
			least = s
		}
	}
	return least.name
}

// recordPlacement updates the ranking after a copy was placed on h.
func (r *hostRanking) recordPlacement(h *hostPlan) {
	g := r.groupOf(h)
	g.copies++
	if i := slices.IndexFunc(g.hosts, func(s score) bool { return s.name == h.Name }); i >= 0 {
		g.hosts = slices.Delete(g.hosts, i, i+1)
	}
	if h.accepts(r.typical) {
		s := r.typical.app.localScore(r.typical, h)
		i, _ := slices.BinarySearchFunc(g.hosts, s, score.compare)
		g.hosts = slices.Insert(g.hosts, i, s)
	}
}
