package planner

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// changing reports whether a change asked for by a user has not ended yet. Every
// apply and every restart of an app ends in a Rollout with an outcome.
func (a *appPlan) changing() bool { return a.Rollout.Outcome == "" }

// trialActive reports whether a version is on trial, and not given up.
func (a *appPlan) trialActive() bool { return a.changing() && !a.halted && a.OnTrial() }

// rollingBack reports whether the app is on its way back to the version that was
// stable before.
func (a *appPlan) rollingBack() bool { return a.changing() && a.Rollout.Back && a.Stable == a.Version }

// usesSecondSet reports whether a version proves itself in a second set of copies, so
// that the first set is to stay as it is.
func (a *appPlan) usesSecondSet() bool { return a.trialActive() && a.BlueGreen() }

// rolloutPlanner takes a rollout through its phases and handles its failure.
type rolloutPlanner struct {
	view      *meshView
	scheduler *scheduler
	draft     *draft
	surge     *surgePlanner
	moves     *movePlanner
}

// setPhase moves the rollout to another phase.
func (p *rolloutPlanner) setPhase(a *appPlan, next topology.Phase) {
	r := a.Rollout
	r.Phase, r.SmokeN, r.SmokeID, r.Waits = next, 0, 0, 0
	p.draft.setRollout(a, topology.SetRollout{Rollout: r})
}

// begin sets the first phase of a version on trial. Other changes have no phases.
func (p *rolloutPlanner) begin(a *appPlan) {
	if !a.trialActive() || a.Rollout.Phase != "" {
		return
	}
	first := topology.PhaseRolling
	switch {
	case a.BlueGreen():
		first = topology.PhaseBeside
	case a.canaries() > 0:
		first = topology.PhaseCanary
	}
	r := a.Rollout
	r.Phase = first
	if r.From == "" {
		r.From = a.Stable
	}
	p.draft.setRollout(a, topology.SetRollout{Rollout: r})
}

// canaries is how many copies have to prove a version before the others get it.
func (a *appPlan) canaries() int {
	if a.Rollout.Back || a.Spec.Singleton || a.IsJob() {
		return 0
	}
	return min(a.Spec.Update.Canary, max(a.want, len(a.copies)))
}

// watch ends a change at its first failure. From then on no copy gets
// the version until someone applies again.
func (p *rolloutPlanner) watch(a *appPlan) {
	if !a.changing() || a.Stopped || a.rollingBack() {
		return // a rollback is never abandoned; wait for its copies
	}
	failing := a.tooManyErrors()
	if failing {
		if p.fail(a, a.errorsFailure()); a.halted {
			return
		}
	}
	for _, c := range a.all() {
		switch {
		case c.outdated() || c.Stopped:
		case c.failsVersion():
			if p.fail(a, a.failure(c)); a.halted {
				return
			}
			failing = true
		case c.seen && c.host.fresh && !c.ready:
			p.draft.wake(a.timeout - c.unready())
		case c.ready && !c.settled:
			p.draft.wake(a.healthy - c.obs.ReadyFor)
		}
	}
	unseen := slices.ContainsFunc(a.all(), func(c *copyPlan) bool {
		return c.Version == a.Version && (!c.seen || !c.host.fresh || !c.host.obs.Alive) && !c.wasProved()
	})
	if !failing && !unseen && a.Rollout.Reason != "" && a.Rollout.Phase != topology.PhaseSmoke && a.Rollout.Waits == 0 {
		r := a.Rollout
		r.Reason = ""
		p.draft.setRollout(a, topology.SetRollout{Rollout: r}) // on_failure forward: the failed copy has recovered
	}
}

// release resumes a held change once all copies have the version and are healthy, so that the
// change can end. A version on trial stays held, because on_failure = hold leaves that decision
// to a user. So does a change that reached its smoke checks, which healthy copies do not disprove.
func (p *rolloutPlanner) release(a *appPlan) {
	r := a.Rollout
	if r.Outcome != topology.OutcomeHeld || r.Phase == topology.PhaseSmoke || r.Failed != "" || a.Stopped || a.OnTrial() {
		return
	}
	healthy := slices.ContainsFunc(a.copies, func(c *copyPlan) bool { return c.settled })
	if !healthy || slices.ContainsFunc(a.all(), (*copyPlan).fails) || !a.allProved() {
		return
	}
	r.Outcome, r.Reason, a.halted = "", "", false
	p.draft.setRollout(a, topology.SetRollout{Rollout: r})
}

// failure returns why a copy counts as failed.
func (a *appPlan) failure(c *copyPlan) string {
	why := c.obs.Why
	switch {
	case c.obs.Failed:
	case c.lapsed():
		why = fmt.Sprintf("%s; it had been ready for %s", cmp.Or(c.obs.LapsedWhy, "its host does not say why"), c.obs.LapsedAfter.Round(time.Second/10))
	case c.ready || c.unready() < a.timeout:
		why = fmt.Sprintf("within %s it was never ready for %s on end", a.Spec.Update.Deadline, a.Spec.Update.HealthyFor)
	default:
		why = fmt.Sprintf("it was not ready within %s", a.Spec.Update.Deadline)
		if c.obs.State != topology.CopyBackoff {
			why += "; if it needs longer, raise " + deadlineKey(a.Spec)
		}
		if c.obs.Why != "" {
			why = c.obs.Why + "; " + why
		}
	}
	return topology.CopyReason(c.Key().String(), c.Host, cmp.Or(why, "its host does not say why"))
}

// deadlineKey returns the key by which the user of an app raises its deadline.
func deadlineKey(spec intent.App) string {
	if spec.HasHealthcheck() {
		return intent.StartPeriodKey
	}
	return "update.deadline"
}

// fail applies on_failure: it rolls back, waits for a user, or waits for the copy.
func (p *rolloutPlanner) fail(a *appPlan, reason string) {
	r := a.Rollout
	if r.Reason == "" {
		r.Reason = topology.Clip(reason)
	}
	on := a.Spec.Update.OnFailure
	if a.OnTrial() && on != intent.OnFailureHold && on != intent.OnFailureForward {
		if why := p.view.revertRefusal(a); why != "" {
			on, r.Reason = intent.OnFailureHold, topology.Clip(r.Reason)+topology.Clip("; cannot "+why)
		}
	}
	switch {
	case on == intent.OnFailureForward:
		if r != a.Rollout {
			p.draft.setRollout(a, topology.SetRollout{Rollout: r})
		}
		return
	case a.OnTrial() && on != intent.OnFailureHold:
		r.Reason = topology.Clip(r.Reason) + leftByRevert(a.App)
		p.draft.setRollout(a, topology.SetRollout{Rollout: r, Revert: true})
	default:
		r.Outcome, r.Waits = topology.OutcomeHeld, 0
		p.draft.setRollout(a, topology.SetRollout{Rollout: r})
	}
	a.halted = true
}

// advance moves a rollout to its next phase, or ends it, once the current phase has succeeded.
func (p *rolloutPlanner) advance(a *appPlan) {
	if a.halted || a.Stopped || !a.changing() || slices.ContainsFunc(a.all(), func(c *copyPlan) bool { return c.touched }) {
		return
	}
	if a.Spec.PerHost && len(a.copies) == 0 && !slices.ContainsFunc(p.view.hosts, func(h *hostPlan) bool { return h.fresh }) {
		return // it has no copy only because no host has reported yet
	}
	switch a.Rollout.Phase {
	case topology.PhaseCanary:
		if a.canariesProved() {
			p.setPhase(a, topology.PhaseRolling)
		}
	case topology.PhaseBeside:
		if a.secondSetProved() {
			p.proved(a)
		}
	case topology.PhaseSmoke:
		p.smoke(a)
	case topology.PhaseServing:
		if !a.secondSetProved() {
			p.setPhase(a, topology.PhaseBeside) // the first set serves until the second one is whole again
		} else if a.servedWell(longAgo) {
			p.exchangeSets(a)
		}
	case topology.PhaseRemoving:
		if len(a.surge) == 0 {
			p.end(a)
		}
	default:
		if a.allProved() {
			p.proved(a)
		}
	}
}

// proved continues after all copies are healthy: with the smoke checks of a version on trial,
// then with the end of the rollout.
func (p *rolloutPlanner) proved(a *appPlan) {
	smoke := slices.ContainsFunc(a.Spec.Checks, func(c intent.Check) bool { return c.Type == intent.CheckSmoke })
	if smoke && a.Rollout.Phase != topology.PhaseSmoke && a.Stable != a.Version {
		p.setPhase(a, topology.PhaseSmoke)
		return
	}
	switch {
	case !a.usesSecondSet():
		p.end(a)
	case a.LimitsErrors():
		p.setPhase(a, topology.PhaseServing)
	default:
		p.exchangeSets(a)
	}
}

// exchangeSets makes the second set the regular one, and its version stable.
func (p *rolloutPlanner) exchangeSets(a *appPlan) {
	r := a.Rollout
	r.Phase, r.SmokeN, r.SmokeID, r.Waits = topology.PhaseRemoving, 0, 0, 0
	p.draft.setRollout(a, topology.SetRollout{Rollout: r, Flip: true})
	a.halted = true // until the sets are exchanged
}

// end records that the change is done, once there are no surge copies left.
func (p *rolloutPlanner) end(a *appPlan) {
	if len(a.surge) > 0 {
		for _, c := range slices.Clone(a.surge) {
			p.draft.drop(a, c)
		}
		return
	}
	r := a.Rollout
	r.SmokeN, r.SmokeID, r.Waits = 0, 0, 0
	if r.Outcome = topology.OutcomeDone; r.Failed != "" {
		r.Outcome = topology.OutcomeRolledBack
	}
	p.draft.setRollout(a, topology.SetRollout{Rollout: r})
}

// canariesProved reports whether enough canaries have the version and are healthy.
func (a *appPlan) canariesProved() bool {
	proved := 0
	for _, c := range a.all() {
		switch {
		case c.Version != a.Version || c.absent():
		case !c.settled:
			return false
		default:
			proved++
		}
	}
	if proved == 0 && (a.Spec.PerHost || !a.Surges() || a.surgeSlots() <= 0) && !slices.ContainsFunc(a.copies, func(c *copyPlan) bool { return !c.idle() }) {
		return true // users have stopped all copies, and there are no surge copies
	}
	return proved >= a.canaries() || proved > 0 && a.tally().outdated == 0
}

// secondSetProved reports whether there is a whole second set of copies and all
// of them are healthy.
func (a *appPlan) secondSetProved() bool {
	proved := 0
	for _, c := range a.surge {
		switch {
		case c.Version != a.Version:
			return false
		case c.settled:
			proved++
		case !c.absent():
			return false
		}
	}
	least := a.secondSet()
	if a.noRoom {
		least -= a.missing()
	}
	return proved >= least && (proved > 0 || a.want == 0)
}

// allProved reports whether every copy has the current version and is healthy. Dead hosts do
// not block a per-host app, but at least one copy must have proved the version.
func (a *appPlan) allProved() bool {
	if t := a.tally(); t.unsettled > 0 || t.leaving > 0 || t.exposed > 0 {
		return false
	}
	if !a.Spec.PerHost && len(a.copies) > a.want { // update.min_ready keeps one
		return false
	}
	proved, idle := 0, 0
	for _, c := range a.copies {
		if c.touched || c.outdated() && !c.absent() {
			return false
		}
		if c.idle() {
			idle++
		} else if c.settled && c.Version == a.Version {
			proved++
		}
	}
	return proved > 0 || idle == len(a.copies) && a.unplaceable == 0
}
