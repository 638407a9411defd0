package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// rankFrom is the number of further copies from which a ranking costs less than it saves.
const rankFrom = 3

// ranking keeps the hosts in order while an app gets many new copies of one version, so that a
// copy does not cost a pass over all hosts. For the copies that it covers, it chooses the host that
// scheduler.choose would. It stays valid only if each change of the view is passed to placed.
type ranking struct {
	version  string
	typical  *need                     // of a copy that has no data and has run nowhere
	reported map[topology.CopyKey]bool // copies that a host still reports; the scheduler prefers that host
	groups   map[string]*rankGroup     // by the value of the spread label; only "" without one
}

// rankGroup holds the hosts with one value of the spread label that accept a typical copy.
type rankGroup struct {
	copies int     // of the app, on all hosts with that value
	hosts  []score // best first, without their spread
}

func newRanking(v *meshView, a *appPlan, version string) *ranking {
	r := &ranking{
		version: version, typical: a.need(topology.CopyKey{App: a.Spec.Name, N: -1}, version, nil),
		reported: map[topology.CopyKey]bool{}, groups: map[string]*rankGroup{},
	}
	for _, h := range v.hosts {
		for key := range h.obs.Copies {
			if key.App == a.Spec.Name {
				r.reported[key] = true
			}
		}
		if g := r.groupOf(h); h.accepts(r.typical) {
			g.hosts = append(g.hosts, a.ownScore(r.typical, h))
		}
	}
	for _, g := range r.groups {
		slices.SortFunc(g.hosts, score.compare)
	}
	return r
}

func (r *ranking) groupOf(h *hostPlan) *rankGroup {
	a, value := r.typical.app, ""
	if a.Spec.Place.Spread != "" {
		value = h.obs.Labels[a.Spec.Place.Spread]
	}
	if r.groups[value] == nil {
		r.groups[value] = &rankGroup{copies: a.spreadAt(h)}
	}
	return r.groups[value]
}

// covers reports whether the hosts look to a new copy as they do to a typical one.
func (r *ranking) covers(v *meshView, n *need) bool {
	return r != nil && n.home == nil && !r.reported[n.key] && len(v.orphans[n.key]) == 0
}

// best returns the name of the best host, or "" if none accepts a copy.
func (r *ranking) best() string {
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

// placed records that h has got a copy.
func (r *ranking) placed(h *hostPlan) {
	g := r.groupOf(h)
	g.copies++
	if i := slices.IndexFunc(g.hosts, func(s score) bool { return s.name == h.Name }); i >= 0 {
		g.hosts = slices.Delete(g.hosts, i, i+1)
	}
	if h.accepts(r.typical) {
		s := r.typical.app.ownScore(r.typical, h)
		i, _ := slices.BinarySearchFunc(g.hosts, s, score.compare)
		g.hosts = slices.Insert(g.hosts, i, s)
	}
}
