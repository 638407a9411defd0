package planner

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// startsFirst reports whether a drain starts a replacement before it stops a copy of the app.
// These apps stop first instead: singletons and jobs, which never run twice; per-host apps and
// those with disconnect = keep, which are bound to their hosts; and apps that use their copy
// numbers. While an app changes in another way, its copies move at the pace of that change.
func (a *appPlan) startsFirst() bool {
	return a.atRest() && a.replace && len(a.StillUnfit()) < topology.MaxTried && !usesNumber(a.Versions[a.Version])
}

// usesNumber reports whether an app passes the copy number to its copies. A number in runtime_dir
// only keeps the copies of a host apart.
func usesNumber(spec intent.App) bool {
	const number = "${" + intent.PlaceholderCopy + "}"
	says := func(s string) bool { return strings.Contains(s, number) }
	for _, value := range spec.Run.Env { // order does not matter
		if says(value) {
			return true
		}
	}
	for _, file := range spec.Files { // order does not matter
		if says(file.Content) {
			return true
		}
	}
	return says(spec.Run.Hostname) || slices.ContainsFunc(slices.Concat(spec.Run.Command, spec.Run.Args), says) || slices.ContainsFunc(spec.Checks, func(c intent.Check) bool {
		return says(c.Path) || slices.ContainsFunc(slices.Collect(maps.Values(c.Headers)), says) || slices.ContainsFunc(c.Command, says)
	})
}

// startForDrain starts a replacement for a ready copy that is drained, evicted or moved by a
// user. It returns false if the copy has to move stop-first instead.
func (p *replacementPlanner) startForDrain(a *appPlan, c *copyPlan, reason string, t *tally) bool {
	if !c.leavesHere() || !c.ready || !a.startsFirst() {
		return false
	}
	if slices.ContainsFunc(a.replacements, func(r *copyPlan) bool { return r.Relief.N == c.N }) || a.replacing()+t.leaving+p.view.countOrphans(a) >= a.parallel {
		return true
	}
	n, ok := p.need(a)
	if !ok || !a.maySurge() { // the copy that waits beside a cordoned one then covers the gap
		return false
	}
	n.goal = c.Goal
	_, avoid := a.whyMove(c)
	to := p.scheduler.choose(n)
	if to == nil { // a move that stops first could take these hosts too
		n.tried = append(a.closedHosts(), avoid...)
		to = p.scheduler.choose(n)
	}
	if to == nil {
		return false
	}
	p.start(a, n, to, topology.Relief{N: c.N, From: c.Host, Why: reason}, avoid)
	return true
}

// stopUnmovable handles the copies on draining hosts that no other host takes. If a user
// agreed, it stops them after all other copies have moved. They have no place until the drain
// ends.
func (p *movePlanner) stopUnmovable() {
	moving, stay := map[*hostPlan]bool{}, map[*hostPlan][]*copyPlan{}
	for _, a := range p.view.apps {
		for _, r := range a.replacements {
			if i, ok := findCopy(a.copies, r.Relief.N); ok {
				moving[a.copies[i].host] = true
			}
		}
		for _, c := range a.selectedLast(a.copies) {
			why := cmp.Or(c.stays, c.noPlace)
			held := c.noPlace != "" && (a.frozen || p.gate.shut || c.host.obs.Alive)
			switch {
			case c.host.Drain != topology.DrainDraining || c.spent:
			case a.Spec.PerHost: // trimPerHost removes it last
			case why == "" || held || c.touched || c.Leaving != "" && c.host.fresh:
				moving[c.host] = true
			default:
				p.draft.out.Stays = append(p.draft.out.Stays, topology.Unplaced{Copy: c.Key(), Reason: why})
				stay[c.host] = append(stay[c.host], c)
			}
		}
	}
	for _, h := range p.view.hosts {
		if moving[h] || !h.MayStop && !h.Removing {
			continue
		}
		for _, c := range stay[h] {
			if !p.draft.full() && !p.draft.keeps(c, "waits to leave "+c.Host) {
				p.draft.drop(c.app, c)
			}
		}
	}
}

// drained reports whether a draining host is drained: nothing was placed on it
// when this decision began, no process is left as far as can be known, and the mirrors have had their last round.
func (v *meshView) drained(h *hostPlan) bool {
	if h.Drain != topology.DrainDraining || h.reboots || h.copies > 0 || len(v.state.PlacementsOn(h.Name)) > 0 {
		return false
	}
	if !h.obs.Alive {
		return true
	}
	for _, a := range v.state.HeldAddresses() {
		if a.Host == h.Name {
			return false // the host has yet to release the address
		}
	}
	for _, o := range h.obs.Copies {
		if !o.Over() {
			return false
		}
	}
	return h.fresh && h.orphans == 0 && v.awaitsLastRound(h) == ""
}
