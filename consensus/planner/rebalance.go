package planner

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

const (
	// requiredHealthyTime is how long the leader must have seen every host healthy before it rebalances.
	requiredHealthyTime = 10 * time.Second
	// minFullnessGap is the least difference in fullness between two hosts that justifies a move.
	minFullnessGap = 0.2
	// epsilon is the rounding tolerance for sums of fractions. It is smaller than any real difference between host
	// preferences.
	epsilon = 1e-9
)

// balanceCriterion is the measure of balance that a move improves. The constants are in rising order of importance. No move
// worsens a more important criterion, so rebalancing terminates.
type balanceCriterion int

const (
	notBetter  balanceCriterion = iota
	byCount                     // even out the total number of copies per host
	byFullness                  // even out the requested CPU and memory per host
	byHost                      // spread one app's copies evenly across hosts
	bySpread                    // spread one app's copies evenly across failure domains, such as zones
)

// balanceMove is a candidate move for rebalancing.
type balanceMove struct {
	app       *appPlan
	copy      *copyPlan
	need      *placementRequest
	to        *hostPlan
	criterion balanceCriterion
	gain      float64 // how much the move improves its balance criterion
	loadGap   float64 // difference in load between the two hosts; breaks ties
}

// balancePlanner moves healthy copies to even out the hosts.
type balancePlanner struct {
	view         *meshView
	gate         *massFailureGate
	draft        *decisionBuilder
	replacements *replacementPlanner
}

// plan begins at most one move, if rebalancing is on. It requires that nothing else was
// decided, all hosts have been healthy for requiredHealthyTime, no other such move is under way, and the
// rebalance budget allows it.
func (p *balancePlanner) plan() {
	settings := p.view.state.RebalanceSetting()
	if settings.Moves == 0 || p.view.obs.Freeze.All || len(p.draft.ops)+len(p.draft.rollouts)+len(p.draft.runs)+len(p.draft.leaseEnds) > 0 {
		return
	}
	if p.draft.out.Balance = p.currentMoveText(); p.draft.out.Balance != "" {
		return
	}

	move := p.bestMove()
	if move == nil {
		return
	}

	if p.draft.out.Balance = p.waitReason(); p.draft.out.Balance != "" {
		return
	}
	left, next := p.remainingBudget(settings)
	if left <= 0 {
		p.draft.out.Balance = fmt.Sprintf("%s should move off %s, but the budget of %s is spent", move.copy.Key(), move.copy.Host, settings)
		p.draft.wakeAfter(next)
		return
	}

	why := move.reason()
	p.draft.out.Balance = fmt.Sprintf("%s moves off %s: %s", move.copy.Key(), move.copy.Host, why)
	p.replacements.startReplacement(move.app, move.need, move.to,
		state.Relief{N: move.copy.N, From: move.copy.Host, Why: "moved to balance: " + why, Balance: true}, move.copy.failedHosts())
}

// currentMoveText describes the rebalancing move that is under way, or returns "".
func (p *balancePlanner) currentMoveText() string {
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
	if p.gate.blocksMoves() || p.draft.out.Held != "" {
		return "waits until it is known which hosts are healthy"
	}
	for _, h := range p.view.hosts {
		switch {
		case h.Drain == topology.DrainDraining && h.movableCopies > 0:
			return "waits until host " + h.Name + " is emptied"
		case h.Drain == topology.DrainDrained, !h.obs.Alive && max(h.obs.DownFor, h.obs.ReportAge) >= gateOpenDelay:
		case !h.obs.Alive, h.obs.Suspect, !h.reporting, h.obs.ReportAge >= lateReportAge:
			return "waits until host " + h.Name + " is well"
		case h.obs.WellFor < requiredHealthyTime:
			p.draft.wakeAfter(requiredHealthyTime - h.obs.WellFor)
			return fmt.Sprintf("waits until host %s has been well for %s", h.Name, requiredHealthyTime)
		}
	}
	return ""
}

// remainingBudget returns how many more rebalancing moves the rate limit allows now, and the time until it allows another.
// It also marks past moves that have left the limit's time window for removal from the state.
func (p *balancePlanner) remainingBudget(settings state.Rebalance) (left int, next time.Duration) {
	left, p.draft.expiredBalanceEntries = settings.Moves, nil
	for _, index := range p.view.state.RebalanceMoveIndexes() {
		if age := p.view.obs.Moved[index]; age >= settings.Window.Std() {
			p.draft.expiredBalanceEntries = append(p.draft.expiredBalanceEntries, index)
		} else if left--; next == 0 || settings.Window.Std()-age < next {
			next = settings.Window.Std() - age
		}
	}
	return left, next
}

// bestMove returns the move that improves the balance most, or nil.
func (p *balancePlanner) bestMove() *balanceMove {
	var best *balanceMove
	uneven := p.areHostsUneven()
	for _, a := range p.view.apps {
		if !a.mayRebalance() || !uneven && !a.copiesMayBeUnevenlySpread() {
			continue
		}
		n, ok := p.replacements.newPlacementRequest(a)
		if !ok {
			continue
		}
		for _, to := range p.view.hosts {
			if !to.accepts(n) {
				continue
			}
			for _, c := range a.copies {
				if s := a.evaluateRebalanceMove(c, n, to, uneven); s != nil && s.isBetterThan(best) {
					best = s
				}
			}
		}
	}
	return best
}

// hostWithAllCopies returns the host that runs all copies of an app, or "". It names the host only if rebalancing is off, and
// turning it on would move one of the copies.
func (v *meshView) hostWithAllCopies(a *appPlan) string {
	if len(v.hosts) < 2 || len(a.copies) < 2 || a.copies[0].host.copiesByApp[a.Spec.Name] < len(a.copies) ||
		v.state.RebalanceSetting().Moves > 0 || !a.mayRebalance() {
		return ""
	}
	c := a.copies[0]
	n := a.placementRequestForMove(c)
	if slices.ContainsFunc(v.hosts, func(to *hostPlan) bool { return to.accepts(n) && a.evaluateRebalanceMove(c, n, to, false) != nil }) {
		return c.Host
	}
	return ""
}

// mayRebalance reports whether an app's copies may be moved to even out the load. They must all be healthy, with no change
// under way. They must also be interchangeable, because each is replaced by a new copy with a different index.
func (a *appPlan) mayRebalance() bool {
	return !a.frozen && a.usesStartFirstMoves() && len(a.replacements) == 0 &&
		!slices.ContainsFunc(a.copies, func(c *copyPlan) bool { return !c.healthy || c.done || c.Leaving != "" })
}

// areHostsUneven reports whether the total loads of hosts differ enough for a move to help. It returns
// false while copies are moving.
func (p *balancePlanner) areHostsUneven() bool {
	for _, a := range p.view.apps {
		if len(a.surge) > 0 || slices.ContainsFunc(a.copies, func(c *copyPlan) bool { return c.Leaving != "" }) {
			return false
		}
	}
	up := slices.DeleteFunc(slices.Clone(p.view.hosts), func(h *hostPlan) bool { return !h.reporting || h.Drain != topology.DrainNone })
	if len(up) < 2 {
		return false
	}
	byMovers := func(x, y *hostPlan) int { return cmp.Compare(x.movableCopies, y.movableCopies) }
	byFullness := func(x, y *hostPlan) int { return cmp.Compare(x.fullness(), y.fullness()) }
	return slices.MaxFunc(up, byMovers).movableCopies-slices.MinFunc(up, byMovers).movableCopies >= 2 ||
		slices.MaxFunc(up, byFullness).fullness()-slices.MinFunc(up, byFullness).fullness() >= minFullnessGap
}

// copiesMayBeUnevenlySpread is a quick check of whether this app's copies could be distributed better. That is possible if the app has
// spread or preference rules, or if two of its copies share a host.
func (a *appPlan) copiesMayBeUnevenlySpread() bool {
	if a.Spec.Place.Spread != "" || len(a.Spec.Place.Prefer) > 0 {
		return true
	}
	return slices.ContainsFunc(a.copies, func(c *copyPlan) bool { return c.host.copiesByApp[a.Spec.Name] > 1 })
}

// evaluateRebalanceMove returns the move of a copy to a host that accepts it, or nil if the move improves
// nothing.
func (a *appPlan) evaluateRebalanceMove(c *copyPlan, n *placementRequest, to *hostPlan, considerHostLoad bool) *balanceMove {
	if c.host == to || a.countEmptyMounts(to) > a.countEmptyMounts(c.host) {
		return nil
	}
	move := &balanceMove{app: a, copy: c, need: n, to: to, loadGap: c.host.load() - to.load()}
	move.criterion, move.gain = a.balanceGain(c.host, to, considerHostLoad)
	if move.criterion == notBetter {
		return nil
	}
	return move
}

// isBetterThan reports whether this move improves the balance more than the other one. On a tie the oldest placement moves,
// so that a copy rarely moves twice.
func (m *balanceMove) isBetterThan(other *balanceMove) bool {
	switch {
	case other == nil || m.criterion != other.criterion:
		return other == nil || m.criterion > other.criterion
	case m.gain != other.gain:
		return m.gain > other.gain
	case m.loadGap != other.loadGap:
		return m.loadGap > other.loadGap
	}
	return m.copy.Generation < other.copy.Generation
}

// balanceGain returns the balance criterion that moving a copy improves, and by how much. Criteria are ordered as in the
// scheduler. A move must improve its criterion by at least one copy and worsen no higher one, so no move is ever
// undone.
func (a *appPlan) balanceGain(from, to *hostPlan, considerHostLoad bool) (balanceCriterion, float64) {
	if label := a.Spec.Place.Spread; label != "" && from.obs.Labels[label] != to.obs.Labels[label] {
		more := a.copiesBySpreadDomain()[from.obs.Labels[label]] - a.copiesBySpreadDomain()[to.obs.Labels[label]]
		switch {
		case more >= 2:
			return bySpread, float64(more)
		case more < 1:
			return notBetter, 0
		}
	}

	name := a.Spec.Name
	more := float64(from.copiesByApp[name]-1-to.copiesByApp[name]) - a.fit(from).prefer + a.fit(to).prefer
	switch {
	case more >= 1-epsilon:
		return byHost, more
	case more < -epsilon || !considerHostLoad:
		return notBetter, 0
	}
	return a.balanceGainAcrossApps(from, to)
}

// balanceGainAcrossApps judges a move by the total load of the two hosts. It returns which measure improves, resource use or
// number of copies, and by how much.
func (a *appPlan) balanceGainAcrossApps(from, to *hostPlan) (balanceCriterion, float64) {
	res := a.Versions[a.Version].Resources
	asks := res.CPU > 0 || res.Memory > 0
	highest := max(from.fullnessWith(-res.CPU, -int64(res.Memory)), to.fullnessWith(res.CPU, int64(res.Memory)))
	lower := highest < from.fullness()-epsilon
	switch more := from.fullness() - to.fullness(); {
	case asks && lower && more >= minFullnessGap:
		return byFullness, more
	case asks && !lower, more < -epsilon, from.movableCopies-to.movableCopies < 2:
		return notBetter, 0 // a host with fewer copies may still be the fuller one
	}
	return byCount, float64(from.movableCopies - to.movableCopies)
}

// fullness returns the fraction of the host's CPU or memory that is reserved, whichever is higher.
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

// reason returns the reason for the move.
func (m *balanceMove) reason() string {
	from, to, app := m.copy.host, m.to, m.app.Spec.Name
	label := m.app.Spec.Place.Spread
	switch m.criterion {
	case bySpread:
		x, y := from.obs.Labels[label], to.obs.Labels[label]
		return fmt.Sprintf("%s %q has %d copies of %s, %q of host %s has %d",
			label, x, m.app.copiesBySpreadDomain()[x], app, y, to.Name, m.app.copiesBySpreadDomain()[y])
	case byHost:
		if m.app.fit(to).prefer != m.app.fit(from).prefer {
			return fmt.Sprintf("%s prefers host %s", app, to.Name)
		}
		return fmt.Sprintf("host %s has %d copies of %s, %s has %d", from.Name, from.copiesByApp[app], app, to.Name, to.copiesByApp[app])
	case byFullness:
		return fmt.Sprintf("host %s is %.0f %% full, %s %.0f %%", from.Name, 100*from.fullness(), to.Name, 100*to.fullness())
	default:
		return fmt.Sprintf("host %s has %d copies, %s has %d", from.Name, from.movableCopies, to.Name, to.movableCopies)
	}
}
