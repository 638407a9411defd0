package planner

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

const (
	// steadyFor is how long the leader must have seen every host healthy before it rebalances.
	steadyFor = 10 * time.Second
	// fullnessGap is the least difference in fullness between two hosts that justifies a move.
	fullnessGap = 0.2
	// epsilon is the rounding tolerance for sums of shares. It is below any real difference of
	// preferences.
	epsilon = 1e-9
)

// betterBy ranks the criterion that a move improves, lowest first. No move worsens a higher
// criterion, so rebalancing terminates.
type betterBy int

const (
	notBetter  betterBy = iota
	byCount             // copies of all apps on the hosts
	byFullness          // CPU and memory asked for on the hosts
	byHost              // copies of the app on the hosts
	bySpread            // copies of the app under the values of its spread label
)

// shift is a candidate move for rebalancing.
type shift struct {
	app   *appPlan
	copy  *copyPlan
	need  *need
	to    *hostPlan
	rank  betterBy
	by    float64 // the larger the better, within a rank
	ahead float64 // difference in load between the two hosts; breaks ties
}

// balancePlanner moves healthy copies to even out the hosts.
type balancePlanner struct {
	view         *meshView
	gate         *failureGate
	draft        *draft
	replacements *replacementPlanner
}

// plan begins at most one move, if rebalancing is on. It requires that nothing else was
// decided, all hosts have been healthy for steadyFor, no other such move is under way, and the
// rebalance budget allows it.
func (p *balancePlanner) plan() {
	set := p.view.state.Rebalance()
	if set.Moves == 0 || p.view.obs.Freeze.All || len(p.draft.ops)+len(p.draft.rollouts)+len(p.draft.runs)+len(p.draft.ends) > 0 {
		return
	}
	if p.draft.out.Balance = p.underWay(); p.draft.out.Balance != "" {
		return
	}
	s := p.bestShift()
	if s == nil {
		return
	}
	if p.draft.out.Balance = p.waitReason(); p.draft.out.Balance != "" {
		return
	}
	left, next := p.budget(set)
	if left <= 0 {
		p.draft.out.Balance = fmt.Sprintf("%s should move off %s, but the budget of %s is spent", s.copy.Key(), s.copy.Host, set)
		p.draft.wake(next)
		return
	}
	why := s.why()
	p.draft.out.Balance = fmt.Sprintf("%s moves off %s: %s", s.copy.Key(), s.copy.Host, why)
	p.replacements.start(s.app, s.need, s.to, topology.Relief{N: s.copy.N, From: s.copy.Host, Why: "moved to balance: " + why, Balance: true}, s.copy.failedHosts())
}

// underWay says which move is under way, or "".
func (p *balancePlanner) underWay() string {
	for _, a := range p.view.apps {
		for _, c := range a.replacements {
			if c.Relief.Balance {
				return fmt.Sprintf("%s is to take over on %s from %s/%d on %s", c.Key(), c.Host, c.App, c.Relief.N, c.Relief.From)
			}
		}
	}
	return ""
}

// waitReason returns why rebalancing has to wait, or "". It ignores hosts that are drained or
// have been dead for long.
func (p *balancePlanner) waitReason() string {
	if p.gate.blocks() || p.draft.out.Held != "" {
		return "waits until it is known which hosts are healthy"
	}
	for _, h := range p.view.hosts {
		switch {
		case h.Drain == topology.DrainDraining && h.movers > 0:
			return "waits until host " + h.Name + " is emptied"
		case h.Drain == topology.DrainDrained, !h.obs.Alive && max(h.obs.DownFor, h.obs.ReportAge) >= calmBefore:
		case !h.obs.Alive, h.obs.Suspect, !h.fresh, h.obs.ReportAge >= reportLate:
			return "waits until host " + h.Name + " is well"
		case h.obs.WellFor < steadyFor:
			p.draft.wake(steadyFor - h.obs.WellFor)
			return fmt.Sprintf("waits until host %s has been well for %s", h.Name, steadyFor)
		}
	}
	return ""
}

// budget returns the number of moves left, and the time until one more is free. It records the
// expired entries in the draft.
func (p *balancePlanner) budget(set topology.Rebalance) (left int, next time.Duration) {
	left, p.draft.returned = set.Moves, nil
	for _, index := range p.view.state.Rebalanced() {
		if age := p.view.obs.Moved[index]; age >= set.Window.Std() {
			p.draft.returned = append(p.draft.returned, index)
		} else if left--; next == 0 || set.Window.Std()-age < next {
			next = set.Window.Std() - age
		}
	}
	return left, next
}

// bestShift is the move that improves most, or nil.
func (p *balancePlanner) bestShift() *shift {
	var best *shift
	uneven := p.uneven()
	for _, a := range p.view.apps {
		if !a.movable() || !uneven && !a.uneven() {
			continue
		}
		n, ok := p.replacements.need(a)
		if !ok {
			continue
		}
		for _, to := range p.view.hosts {
			if !to.accepts(n) {
				continue
			}
			for _, c := range a.copies {
				if s := a.shift(c, n, to, uneven); s != nil && s.better(best) {
					best = s
				}
			}
		}
	}
	return best
}

// crowdedHost returns the host that runs all copies of an app, if rebalancing is off and would move
// one of them; otherwise "".
func (v *meshView) crowdedHost(a *appPlan) string {
	if len(a.copies) < 2 || a.copies[0].host.perApp[a.Spec.Name] < len(a.copies) || v.state.Rebalance().Moves > 0 || !a.movable() {
		return ""
	}
	c := a.copies[0]
	n := a.freeNeed(c)
	if slices.ContainsFunc(v.hosts, func(to *hostPlan) bool { return to.accepts(n) && a.shift(c, n, to, false) != nil }) {
		return c.Host
	}
	return ""
}

// movable reports whether an app may be rebalanced: it is at rest, and its copies are healthy
// and not bound to their hosts or numbers.
func (a *appPlan) movable() bool {
	return !a.frozen && a.startsFirst() && len(a.replacements) == 0 &&
		!slices.ContainsFunc(a.copies, func(c *copyPlan) bool { return !c.settled || c.done || c.Leaving != "" })
}

// uneven reports whether the total loads of hosts differ enough for a move to help. It returns
// false while copies are moving.
func (p *balancePlanner) uneven() bool {
	for _, a := range p.view.apps {
		if len(a.surge) > 0 || slices.ContainsFunc(a.copies, func(c *copyPlan) bool { return c.Leaving != "" }) {
			return false
		}
	}
	up := slices.DeleteFunc(slices.Clone(p.view.hosts), func(h *hostPlan) bool { return !h.fresh || h.Drain != topology.DrainNone })
	if len(up) < 2 {
		return false
	}
	byMovers := func(x, y *hostPlan) int { return cmp.Compare(x.movers, y.movers) }
	byFullness := func(x, y *hostPlan) int { return cmp.Compare(x.fullness(), y.fullness()) }
	return slices.MaxFunc(up, byMovers).movers-slices.MinFunc(up, byMovers).movers >= 2 ||
		slices.MaxFunc(up, byFullness).fullness()-slices.MinFunc(up, byFullness).fullness() >= fullnessGap
}

// uneven reports whether a move could help the app's own spread.
func (a *appPlan) uneven() bool {
	if a.Spec.Place.Spread != "" || len(a.Spec.Place.Prefer) > 0 {
		return true
	}
	return slices.ContainsFunc(a.copies, func(c *copyPlan) bool { return c.host.perApp[a.Spec.Name] > 1 })
}

// shift returns the move of a copy to a host that accepts it, or nil if the move improves
// nothing.
func (a *appPlan) shift(c *copyPlan, n *need, to *hostPlan, across bool) *shift {
	if c.host == to || a.emptyMounts(to) > a.emptyMounts(c.host) {
		return nil
	}
	s := &shift{app: a, copy: c, need: n, to: to, ahead: c.host.load() - to.load()}
	s.rank, s.by = a.gain(c.host, to, across)
	if s.rank == notBetter {
		return nil
	}
	return s
}

// better reports whether s improves more than o. On a tie the oldest placement moves, so that
// a copy rarely moves twice.
func (s *shift) better(o *shift) bool {
	switch {
	case o == nil || s.rank != o.rank:
		return o == nil || s.rank > o.rank
	case s.by != o.by:
		return s.by > o.by
	case s.ahead != o.ahead:
		return s.ahead > o.ahead
	}
	return s.copy.Generation < o.copy.Generation
}

// gain returns the criterion that a move improves, and by how much. Criteria are ordered as in
// the scheduler. A move must gain at least one copy and worsen no higher criterion, so no move
// is ever undone.
func (a *appPlan) gain(from, to *hostPlan, across bool) (betterBy, float64) {
	if label := a.Spec.Place.Spread; label != "" && from.obs.Labels[label] != to.obs.Labels[label] {
		more := a.spread()[from.obs.Labels[label]] - a.spread()[to.obs.Labels[label]]
		switch {
		case more >= 2:
			return bySpread, float64(more)
		case more < 1:
			return notBetter, 0
		}
	}
	name := a.Spec.Name
	more := float64(from.perApp[name]-1-to.perApp[name]) - a.fit(from).prefer + a.fit(to).prefer
	switch {
	case more >= 1-epsilon:
		return byHost, more
	case more < -epsilon || !across:
		return notBetter, 0
	}
	return a.gainAcross(from, to)
}

// gainAcross returns the gain in the criteria that span all apps.
func (a *appPlan) gainAcross(from, to *hostPlan) (betterBy, float64) {
	res := a.Versions[a.Version].Resources
	asks := res.CPU > 0 || res.Memory > 0
	highest := max(from.fullnessWith(-res.CPU, -int64(res.Memory)), to.fullnessWith(res.CPU, int64(res.Memory)))
	lower := highest < from.fullness()-epsilon
	switch more := from.fullness() - to.fullness(); {
	case asks && lower && more >= fullnessGap:
		return byFullness, more
	case asks && !lower, more < -epsilon, from.movers-to.movers < 2:
		return notBetter, 0 // a host with fewer copies may be the fuller one all the same
	}
	return byCount, float64(from.movers - to.movers)
}

// fullness returns the larger of the requested shares of a host's CPU and memory.
func (h *hostPlan) fullness() float64 { return h.fullnessWith(0, 0) }

func (h *hostPlan) fullnessWith(cpu float64, memory int64) (full float64) {
	if h.obs.CPU > 0 {
		full = (h.cpu + cpu) / h.obs.CPU
	}
	if h.obs.Memory > 0 {
		full = max(full, float64(h.memory+memory)/float64(h.obs.Memory))
	}
	return full
}

// why returns the reason for the move.
func (s *shift) why() string {
	from, to, app := s.copy.host, s.to, s.app.Spec.Name
	label := s.app.Spec.Place.Spread
	switch s.rank {
	case bySpread:
		x, y := from.obs.Labels[label], to.obs.Labels[label]
		return fmt.Sprintf("%s %q has %d copies of %s, %q of host %s has %d", label, x, s.app.spread()[x], app, y, to.Name, s.app.spread()[y])
	case byHost:
		if s.app.fit(to).prefer != s.app.fit(from).prefer {
			return fmt.Sprintf("%s prefers host %s", app, to.Name)
		}
		return fmt.Sprintf("host %s has %d copies of %s, %s has %d", from.Name, from.perApp[app], app, to.Name, to.perApp[app])
	case byFullness:
		return fmt.Sprintf("host %s is %.0f %% full, %s %.0f %%", from.Name, 100*from.fullness(), to.Name, 100*to.fullness())
	default:
		return fmt.Sprintf("host %s has %d copies, %s has %d", from.Name, from.movers, to.Name, to.movers)
	}
}
