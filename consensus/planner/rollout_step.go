package planner

import (
	"cmp"
	"slices"
	"strings"
)

// step moves copies off hosts they cannot stay on, and changes the next copies
// to the current version, as many as the update policy allows.
func (p *rolloutPlanner) step(a *appPlan) {
	t := a.tally()
	p.moves.start(a, &t)
	if !a.mayProceed() || a.halted || a.Stopped || a.usesSecondSet() {
		return
	}
	p.withdraw(a)
	for _, turn := range []turn{turnBroken, turnUnready, turnReady} {
		for _, c := range a.selectedLast(a.inOrder()) {
			if c.turn() == turn && c.canChange() && !c.idle() {
				p.change(a, c, &t)
			}
		}
	}
	// Copies that a user has stopped follow once the version is proved.
	if t.exposed == 0 && t.unsettled == 0 && t.outdated == 0 {
		for _, c := range a.copies {
			if !c.idle() || !c.canChange() || p.draft.full() {
				continue
			}
			if c.refits(a.Version) {
				p.draft.inPlace(a, c, a.Version)
			} else {
				p.moves.moveIdle(a, c, a.Version, cannotTake(a, c))
			}
		}
	}
}

// turn orders the changes of copies. Those that are not ready cost no availability.
type turn int

const (
	turnBroken  turn = iota // not ready, at a version that is neither wanted nor proved; the others may need it
	turnUnready             // not ready
	turnReady
)

func (c *copyPlan) turn() turn {
	switch {
	case c.ready:
		return turnReady
	case c.Version != c.app.Version && c.Version != c.app.Stable:
		return turnBroken
	}
	return turnUnready
}

// inOrder returns the copies in update order: by number, or by host for a per-host app.
func (a *appPlan) inOrder() []*copyPlan {
	if !a.Spec.PerHost {
		return slices.Clone(a.copies)
	}
	return slices.SortedStableFunc(slices.Values(a.copies), func(x, y *copyPlan) int { return cmp.Compare(x.Host, y.Host) })
}

func (c *copyPlan) canChange() bool {
	return !c.touched && c.Leaving == "" && c.host.fresh && c.outdated() && !c.leaseless()
}

// change is one step of a rolling update, in place where the host can take it.
func (p *rolloutPlanner) change(a *appPlan, c *copyPlan, t *tally) {
	newly := c.Version != a.Version
	if newly && t.exposed >= a.limit() && len(a.lostOnTrial) > 1 {
		a.lacks = "hosts " + strings.Join(a.lostOnTrial, ", ") + " were lost with it before it had proved itself there"
		p.draft.unplaced(c.Key(), "not changed to version "+a.Version+": "+a.lacks)
		return
	}
	if why := p.view.tooFewWithout(c); why != "" {
		if !slices.ContainsFunc(a.copies, (*copyPlan).returnsSoon) { // else this is the pace of the update
			p.draft.keep(c, waitsToChange, why)
		}
		return
	}
	if c.goesLater((*copyPlan).outdated) {
		return
	}
	// No budget blocks a return to the proved version: the copies that use it up may need this one.
	repairs := c.turn() == turnBroken && a.Version == a.Stable
	if !repairs && (t.trying >= a.parallel || newly && t.exposed >= a.limit()) || p.draft.full() || c.ready && !a.mayTake(t) {
		return
	}
	settled := c.settled
	if c.misnumbered() {
		p.draft.drop(a, c) // fill adds a copy with a free number
	} else if c.refits(a.Version) {
		p.draft.inPlace(a, c, a.Version)
	} else if p.surge.makeWay(a, c.host) {
		return
	} else if a.Spec.PerHost || !p.moves.leave(a, c, cannotTake(a, c), a.Version) {
		n := a.need(c.Key(), a.Version, c.Ports)
		p.draft.lacksRoom(a, n, "cannot be changed to version "+a.Version+" on "+c.Host+": "+refusalHere(a, c, n)+"; no other host will do: "+p.scheduler.refusalExcept(n, c.host))
		return
	} else {
		t.leaving++
	}
	t.trying++
	if newly || settled {
		t.exposed++
	}
	if settled {
		t.unsettled++
	}
}

func cannotTake(a *appPlan, c *copyPlan) string {
	return "host " + c.Host + " cannot take version " + a.Version
}
