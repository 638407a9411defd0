package planner

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// isChanging reports whether a change that a user requested is still under way. Every apply and every restart of an app
// ends by giving its Rollout an outcome.
func (a *appPlan) isChanging() bool { return a.Rollout.Outcome == "" }

// isTestingNewVersion reports whether a rollout is testing a new version, and has not been halted.
func (a *appPlan) isTestingNewVersion() bool {
	return a.isChanging() && !a.halted && a.NewVersionNotYetStable()
}

// isRollingBack reports whether the app is returning to the version that was stable before.
func (a *appPlan) isRollingBack() bool {
	return a.isChanging() && a.Rollout.Back && a.Stable == a.Version
}

// isAwaitingBlueGreenCutover reports whether a blue-green update is testing the new version in a second set of copies. The first
// set then stays unchanged.
func (a *appPlan) isAwaitingBlueGreenCutover() bool { return a.isTestingNewVersion() && a.BlueGreen() }

// rolloutPlanner takes a rollout through its phases and handles its failure.
type rolloutPlanner struct {
	view      *meshView
	scheduler *scheduler
	draft     *decisionBuilder
	surge     *surgePlanner
	moves     *movePlanner
}

// setPhase moves the rollout to another phase.
func (p *rolloutPlanner) setPhase(a *appPlan, next topology.Phase) {
	r := a.Rollout
	r.Phase, r.SmokeN, r.SmokeID, r.Waits = next, 0, 0, 0
	p.draft.setRollout(a, state.SetRollout{Rollout: r})
}

// begin sets the first phase of a rollout that tests a new version. Other changes, such as restarts, have no phases.
func (p *rolloutPlanner) begin(a *appPlan) {
	if !a.isTestingNewVersion() || a.Rollout.Phase != "" {
		return
	}
	first := topology.PhaseRolling
	switch {
	case a.BlueGreen():
		first = topology.PhaseBeside
	case a.canaryCount() > 0:
		first = topology.PhaseCanary
	}
	r := a.Rollout
	r.Phase = first
	if r.From == "" {
		r.From = a.Stable
	}
	p.draft.setRollout(a, state.SetRollout{Rollout: r})
}

// canaryCount returns how many copies have to prove a version healthy before the others get it.
func (a *appPlan) canaryCount() int {
	if a.Rollout.Back || a.Spec.Singleton || a.IsJob() {
		return 0
	}
	return min(a.Spec.Update.Canary, max(a.want, len(a.copies)))
}

// checkForFailure fails a rollout at its first failed copy or at too many errors. From then on no copy gets the version until
// someone applies again.
func (p *rolloutPlanner) checkForFailure(a *appPlan) {
	if !a.isChanging() || a.Stopped || a.isRollingBack() {
		return // a rollback is never abandoned; wait for its copies
	}

	if reason := p.view.comparisonFailureReason(a); reason != "" {
		p.fail(a, reason)
		a.halted = true // also with on_failure = forward, because the copies themselves look healthy
		return
	}

	failing := a.tooManyErrors()
	if failing {
		if p.fail(a, a.errorRateFailureReason()); a.halted {
			return
		}
	}

	for _, c := range a.allCopies() {
		switch {
		case (c.isOutdated() || c.Stopped) && !c.isStoppedOnTrial():
		case c.failedAtCurrentVersion(), c.isStoppedOnTrial():
			if p.fail(a, a.failureReason(c)); a.halted {
				return
			}
			failing = true
		case c.reportCurrent && c.host.reporting && !c.ready:
			p.draft.wakeAfter(a.deadline - c.unreadyFor())
		case c.ready && !c.healthy:
			p.draft.wakeAfter(a.healthyFor - c.obs.ReadyFor)
		}
	}

	unseen := slices.ContainsFunc(a.allCopies(), func(c *copyPlan) bool {
		return c.Version == a.Version && (!c.reportCurrent || !c.host.reporting || !c.host.obs.Alive) && !c.stayedReadyLongEnough()
	})
	if !failing && !unseen && a.Rollout.Reason != "" && a.Rollout.Phase != topology.PhaseSmoke && a.Rollout.Waits == 0 {
		r := a.Rollout
		r.Reason = ""
		p.draft.setRollout(a, state.SetRollout{Rollout: r}) // the failed copy has recovered, so clear the error and let the rollout continue
	}
}

// resumeIfHealthy resumes a rollout that was paused by a failure, once all copies are updated and healthy. It never resumes
// an upgrade to a new version, because on_failure = hold leaves that decision to a user. It also never resumes after a
// failed smoke check, which can fail even when all copies are healthy.
func (p *rolloutPlanner) resumeIfHealthy(a *appPlan) {
	r := a.Rollout
	if r.Outcome != topology.OutcomeHeld || r.Phase == topology.PhaseSmoke || r.Failed != "" || a.Stopped || a.NewVersionNotYetStable() {
		return
	}
	healthy := slices.ContainsFunc(a.copies, func(c *copyPlan) bool { return c.healthy })
	if !healthy || slices.ContainsFunc(a.allCopies(), (*copyPlan).isFailing) || !a.allCopiesUpdatedAndHealthy() {
		return
	}
	r.Outcome, r.Reason, a.halted = "", "", false
	p.draft.setRollout(a, state.SetRollout{Rollout: r})
}

// failureReason returns why a copy counts as failed.
func (a *appPlan) failureReason(c *copyPlan) string {
	why := c.obs.Why
	switch {
	case c.isStoppedOnTrial():
		why = "it was stopped by reflex " + c.stoppedByRule()
	case c.obs.Failed:
	case c.failedAfterHealthy():
		why = c.readinessLossText()
	case c.ready || c.unreadyFor() < a.deadline:
		why = fmt.Sprintf("within %s it was never ready for %s on end", a.Spec.Update.Deadline, a.Spec.Update.HealthyFor)
	default:
		why = fmt.Sprintf("it was not ready within %s", a.Spec.Update.Deadline)
		if c.obs.State != topology.CopyBackoff {
			why += "; if it needs longer, raise " + deadlineSettingName(a.Spec)
		}
		if c.obs.Why != "" {
			why = c.obs.Why + "; " + why
		}
	}
	return state.FormatCopyProblem(c.Key().String(), c.Host, cmp.Or(why, "its host does not say why"))
}

// readinessLossText describes the latest failure of a copy that has been ready.
func (c *copyPlan) readinessLossText() string {
	return fmt.Sprintf("%s; it had been ready for %s", cmp.Or(c.obs.LapsedWhy, "its host does not say why"), c.obs.LapsedAfter.Round(time.Second/10))
}

// deadlineSettingName returns the name of the setting with which a user raises the app's update deadline.
func deadlineSettingName(app intent.App) string {
	if spec.HasHealthcheck(app) {
		return syntax.StartPeriodKey
	}
	return "update.deadline"
}

// refusedRollbackText returns a suffix that says why a failed version cannot be rolled back as update.on_failure asks, or "".
func (v *meshView) refusedRollbackText(a *appPlan) string {
	if onFailure := a.Spec.Update.OnFailure; !a.NewVersionNotYetStable() || onFailure == intent.OnFailureHold || onFailure == intent.OnFailureForward {
		return ""
	}
	if why := v.rollbackRefusal(a); why != "" {
		return state.Clip("; cannot " + why)
	}
	if c := a.copyWithChangedData(); c != nil {
		return c.changedDataText()
	}
	return ""
}

// fail handles a failed rollout as update.on_failure says: it rolls back, puts the rollout on hold for a user, or waits for
// the failed copy to recover.
func (p *rolloutPlanner) fail(a *appPlan, reason string) {
	r := a.Rollout
	if r.Reason == "" {
		r.Reason = state.Clip(reason)
	}

	onFailure := a.Spec.Update.OnFailure
	if refused := p.view.refusedRollbackText(a); refused != "" {
		onFailure, r.Reason = intent.OnFailureHold, state.Clip(r.Reason)+refused
	}

	switch {
	case onFailure == intent.OnFailureForward:
		if r != a.Rollout {
			p.draft.setRollout(a, state.SetRollout{Rollout: r})
		}
		return
	case a.NewVersionNotYetStable() && onFailure != intent.OnFailureHold:
		r.Reason = state.Clip(r.Reason) + filesLeftByRollbackText(a.App)
		r.Guarded = a.watchesData && a.guardsData() && slices.ContainsFunc(a.copies, (*copyPlan).runsAnotherProgram)
		p.draft.setRollout(a, state.SetRollout{Rollout: r, Revert: true})
	default:
		r.Outcome, r.Waits = topology.OutcomeHeld, 0
		p.draft.setRollout(a, state.SetRollout{Rollout: r})
	}
	a.halted = true
}

// advance moves a rollout to its next phase, or ends it, once the current phase has succeeded.
func (p *rolloutPlanner) advance(a *appPlan) {
	if a.halted || a.Stopped || !a.isChanging() || slices.ContainsFunc(a.allCopies(), func(c *copyPlan) bool { return c.changed }) {
		return
	}
	if slices.ContainsFunc(a.copies, (*copyPlan).isStoppedOnTrial) {
		return // with on_failure = forward, the rollout waits until the copy is started
	}
	if a.Spec.PerHost && len(a.copies) == 0 && !slices.ContainsFunc(p.view.hosts, func(h *hostPlan) bool { return h.reporting }) {
		return // no host has reported yet, so having zero copies does not mean that the rollout is done
	}

	switch a.Rollout.Phase {
	case topology.PhaseCanary:
		if a.canariesHealthy() {
			p.setPhase(a, topology.PhaseRolling)
		}
	case topology.PhaseBeside:
		if a.greenSetHealthy() {
			p.continueAfterAllHealthy(a)
		}
	case topology.PhaseSmoke:
		p.runSmokeChecks(a)
	case topology.PhaseServing:
		if !a.greenSetHealthy() {
			p.setPhase(a, topology.PhaseBeside) // the old (blue) copies serve until all new (green) ones are healthy again
		} else if a.passedErrorRateCheck(longAgo) {
			p.switchBlueGreenSets(a)
		}
	case topology.PhaseRemoving:
		if len(a.surge) == 0 {
			p.end(a)
		}
	default:
		if a.allCopiesUpdatedAndHealthy() {
			p.continueAfterAllHealthy(a)
		}
	}
}

// continueAfterAllHealthy takes the next step of a rollout whose copies are all healthy. A new version first gets its smoke
// checks. After that, a blue-green update switches to the new copies, and any other rollout ends.
func (p *rolloutPlanner) continueAfterAllHealthy(a *appPlan) {
	smoke := slices.ContainsFunc(a.Spec.Checks, func(c intent.Check) bool { return c.Type == intent.CheckSmoke })
	if smoke && a.Rollout.Phase != topology.PhaseSmoke && a.Stable != a.Version {
		p.setPhase(a, topology.PhaseSmoke)
		return
	}
	switch {
	case !a.isAwaitingBlueGreenCutover():
		p.end(a)
	case a.HasErrorRateLimit():
		p.setPhase(a, topology.PhaseServing)
	default:
		p.switchBlueGreenSets(a)
	}
}

// switchBlueGreenSets makes the new (green) copies of a blue-green update the regular ones, and marks their version as
// stable.
func (p *rolloutPlanner) switchBlueGreenSets(a *appPlan) {
	r := a.Rollout
	r.Phase, r.SmokeN, r.SmokeID, r.Waits = topology.PhaseRemoving, 0, 0, 0
	p.draft.setRollout(a, state.SetRollout{Rollout: r, Flip: true})
	a.halted = true // change no copies until the blue-green switch is committed
}

// end records that the change is done, once there are no surge copies left.
func (p *rolloutPlanner) end(a *appPlan) {
	if len(a.surge) > 0 {
		for _, c := range slices.Clone(a.surge) {
			p.draft.removePlacement(a, c)
		}
		return
	}
	r := a.Rollout
	r.SmokeN, r.SmokeID, r.Waits, r.Guarded = 0, 0, 0, false
	if r.Outcome = topology.OutcomeDone; r.Failed != "" {
		r.Outcome = topology.OutcomeRolledBack
	}
	p.draft.setRollout(a, state.SetRollout{Rollout: r})
}

// canariesHealthy reports whether enough canaries have the version and are healthy.
func (a *appPlan) canariesHealthy() bool {
	proved := 0
	for _, c := range a.allCopies() {
		switch {
		case c.Version != a.Version || c.isIgnoredByBudget():
		case !c.healthy:
			return false
		default:
			proved++
		}
	}
	if proved == 0 && (a.Spec.PerHost || !a.AllowsSurgeCopies() || a.wantedSurgeCopies() <= 0) &&
		!slices.ContainsFunc(a.copies, func(c *copyPlan) bool { return !c.isStoppedByUser() }) {
		return true // nothing can act as a canary: users have stopped all copies, and surge is impossible
	}
	return proved >= a.canaryCount() || proved > 0 && a.countDisruptions().outdated == 0
}

// greenSetHealthy reports whether the second set of a blue-green update is complete and all its copies are healthy.
func (a *appPlan) greenSetHealthy() bool {
	proved := 0
	for _, c := range a.surge {
		switch {
		case c.Version != a.Version:
			return false
		case c.healthy:
			proved++
		case !c.isIgnoredByBudget():
			return false
		}
	}

	least := a.greenSetSize()
	if a.noSurgeCapacity {
		least -= a.countCopiesWithNoHost()
	}
	return proved >= least && (proved > 0 || a.want == 0)
}

// allCopiesUpdatedAndHealthy reports whether every copy has the current version and is healthy. Dead hosts do
// not block a per-host app, but at least one copy must have proved the version.
func (a *appPlan) allCopiesUpdatedAndHealthy() bool {
	if t := a.countDisruptions(); t.unhealthy > 0 || t.leaving > 0 || t.tryingNewVersion > 0 {
		return false
	}
	if !a.Spec.PerHost && len(a.copies) > a.want { // update.min_ready keeps a surplus copy running
		return false
	}

	proved, idle := 0, 0
	for _, c := range a.copies {
		if c.changed || c.isOutdated() && !c.isIgnoredByBudget() || c.startsWithNewVersion() && c.host.reporting || c.isStoppedOnTrial() {
			return false
		}
		if c.isStoppedByUser() {
			idle++
		} else if c.healthy && c.Version == a.Version {
			proved++
		}
	}
	return proved > 0 || idle == len(a.copies) && a.unplaceable == 0
}
