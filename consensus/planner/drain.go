package planner

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// usesStartFirstMoves reports whether the app's copies move by starting a replacement before the old copy stops. Several
// cases rule this out. Singletons and jobs must never run twice. Per-host apps and those with disconnect = keep are tied to
// their hosts. An app that reads its copy index would see a different one in the replacement. During a rollout, moves follow
// the rollout's limits instead.
func (a *appPlan) usesStartFirstMoves() bool {
	return a.allowsReplacements() && a.replacesLost && len(a.HostsToAvoid()) < state.MaxTried && !usesCopyNumber(a.Versions[a.Version])
}

// usesCopyNumber reports whether an app passes the copy number to its copies. A number in runtime_dir does not count,
// because it only separates the copies on one host.
func usesCopyNumber(spec intent.App) bool {
	const number = "${" + syntax.PlaceholderCopy + "}"
	hasPlaceholder := func(s string) bool { return strings.Contains(s, number) }
	for _, value := range spec.Run.Env { // order does not matter
		if hasPlaceholder(value) {
			return true
		}
	}
	for _, file := range spec.Files { // order does not matter
		if hasPlaceholder(file.Content) {
			return true
		}
	}
	return hasPlaceholder(spec.Run.Hostname) || slices.ContainsFunc(slices.Concat(spec.Run.Command, spec.Run.Args, spec.Run.Before), hasPlaceholder) ||
		slices.ContainsFunc(spec.Checks, func(c intent.Check) bool {
			return hasPlaceholder(c.Path) || slices.ContainsFunc(slices.Collect(maps.Values(c.Headers)), hasPlaceholder) ||
				slices.ContainsFunc(c.Command, hasPlaceholder)
		})
}

// startForDrain starts a replacement for a ready copy that is drained, evicted or moved by a
// user. It returns false if the copy has to move stop-first instead.
func (p *replacementPlanner) startForDrain(a *appPlan, c *copyPlan, reason string, t *disruptionTally) bool {
	if !c.isAskedToLeave() || !c.ready || !a.usesStartFirstMoves() {
		return false
	}

	// The copy waits if its replacement has begun, or if update.parallel is used up.
	if slices.ContainsFunc(a.replacements, func(r *copyPlan) bool { return r.Relief.N == c.N }) ||
		a.countActiveReplacements()+t.leaving+p.view.countOrphans(a) >= a.parallel {
		return true
	}

	n, ok := p.newPlacementRequest(a)
	// No further replacement can be added, so stop the copy first. A replacement that was already started because of a
	// cordon can cover the gap.
	if !ok || !a.mayAddReplacement() {
		return false
	}

	n.requestedHost = c.Goal
	_, avoid := a.moveReason(c)
	to := p.scheduler.choose(n)
	// Retry, now also allowing hosts on which other copies have failed. The fallback, stopping the copy first, would allow
	// those hosts too.
	if to == nil {
		n.avoidHosts = append(a.hostsClosedToReplacements(), avoid...)
		to = p.scheduler.choose(n)
	}
	if to == nil {
		return false
	}

	p.startReplacement(a, n, to, state.Relief{N: c.N, From: c.Host, Why: reason}, avoid)
	return true
}

// stopUnmovable handles the copies on draining hosts that no other host takes. If a user agreed, it stops them after
// all other copies have moved. They then stay unplaced until the drain ends.
func (p *movePlanner) stopUnmovable() {
	moving, stay := map[*hostPlan]bool{}, map[*hostPlan][]*copyPlan{}
	for _, a := range p.view.apps {
		for _, r := range a.replacements {
			if i, ok := findCopy(a.copies, r.Relief.N); ok {
				moving[a.copies[i].host] = true
			}
		}
		for _, c := range a.sortPrimariesLast(a.copies) {
			why := cmp.Or(c.stayReason, c.noPlaceReason)
			held := c.noPlaceReason != "" && (a.frozen || p.gate.shut || c.host.obs.Alive)
			switch {
			case c.host.Drain != topology.DrainDraining || c.runEnded:
			case a.Spec.PerHost: // removeSurplusPerHostCopies removes per-host copies after all others have left
			case why == "" || held || c.changed || c.Leaving != "" && c.host.reporting:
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
			// Below WriterLevel the mesh cannot record the copy's host, and would start it elsewhere.
			if c.mustReturnToItsHost() && !h.Removing && !p.view.mayUseWriterLevel() || c.isHandingFilesOver() {
				continue
			}
			if !p.draft.reachedChangeLimit() && !p.draft.blockedByMinReady(c, "waits to leave "+c.Host) {
				p.draft.removePlacement(c.app, c)
			}
		}
	}
}

// isDrained reports whether the drain of a host is complete: the host had no placements when this decision began, no
// process is known to be left, and the mirrors of its data have had their final update.
func (v *meshView) isDrained(h *hostPlan) bool {
	if h.Drain != topology.DrainDraining || h.drainsForReboot || h.copies > 0 || len(v.state.PlacementsOn(h.Name)) > 0 {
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
		if !o.IsStopped() {
			return false
		}
	}
	return h.reporting && h.orphans == 0 && v.finalMirrorSyncWaitReason(h) == "" && !v.mayGetCopiesBack(h)
}
