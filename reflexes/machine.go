package reflexes

import (
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
)

// stateMachine moves rule instances through their states. It queues those that are ready to act, and reports their
// transitions as outcomes.
type stateMachine struct {
	variables variableStore
	targets   *actionTargetTable
	journal   *journal
	queue     *evaluationQueue
	outbox    *outbox
}

// evaluate advances the state of a rule instance, given the current readings.
func (m *stateMachine) evaluate(now Uptime, inst *ruleInstance) {
	if len(inst.rule.edgeCounters) > 0 {
		m.evaluateEdgeTriggeredRule(now, inst)
	} else {
		m.evaluateLevelTriggeredRule(now, inst)
	}
	m.advanceAction(now, inst)
	inst.evaluatedAt = now
}

// evaluateLevelTriggeredRule evaluates the conditions of a level-triggered rule. Only time in which a condition is known to hold
// counts toward its required duration.
func (m *stateMachine) evaluateLevelTriggeredRule(now Uptime, inst *ruleInstance) {
	res, missing := inst.input.evalWhen(now)
	m.noteUnknownCondition(now, inst, res, missing)
	if (res.Truth == expr.True || inst.hasRestoredIncident()) && inst.input.restsOnPartialCount(inst.rule.when, now, res.Truth) {
		res.Truth = expr.Unknown // a partial count neither begins an incident nor ends one
	}
	if inst.rule.countsChecks() {
		res.Truth = inst.countCheck(now, res.Truth)
	}
	if inst.state == StatePending && inst.truth == expr.True && res.Truth != expr.False {
		inst.heldFor += inst.timeSinceEvaluation(now)
	}
	if res.Truth == expr.True && inst.truth != expr.True {
		inst.triggerVariable = inst.input.lastChangedVariable()
	}

	inst.truth = res.Truth
	switch {
	case inst.truth != expr.False:
		inst.noteStablePeriod(now)
		inst.falseSince = unset
	case inst.falseSince == unset:
		inst.falseSince, inst.everFalse = now, true
	}

	if !inst.isActive() {
		m.advanceInactive(now, inst)
		return
	}
	m.endIncidentIfCleared(now, inst)
}

// noteStablePeriod records that the problem is over, once the rule's condition has stayed false for stablePeriod. Some
// targets, such as disks, have no health status that could reset their back-off. For those, the back-off is reset here.
func (inst *ruleInstance) noteStablePeriod(now Uptime) {
	if inst.falseSince == unset || now-inst.falseSince < stablePeriod {
		return
	}
	inst.stableAt = now
	if inst.actionTarget != nil && inst.actionTarget.healthySince == unset && inst.actionTarget.activeAction == 0 && !inst.actionTarget.hasHealthVariable() {
		inst.actionTarget.streak, inst.actionTarget.nextAllowed = 0, 0
	}
}

// timeSinceEvaluation returns the time since the last evaluation, or 0 if the host was paused
// meanwhile: a condition is not known to hold during a pause.
func (inst *ruleInstance) timeSinceEvaluation(now Uptime) time.Duration {
	if now-inst.evaluatedAt > evaluateInterval+pauseThreshold {
		return 0
	}
	return now - inst.evaluatedAt
}

func (m *stateMachine) advanceInactive(now Uptime, inst *ruleInstance) {
	switch inst.truth {
	case expr.False:
		inst.enterState(now, StateInactive)
		inst.heldFor = 0
	case expr.True:
		if inst.state == StateInactive {
			inst.enterState(now, StatePending)
			inst.heldFor = 0
		}
		if inst.heldFor >= inst.rule.holdFor {
			m.beginIncident(now, inst)
		}
	}
}

// beginIncident starts firing a rule whose condition has become true. If the problem is back within stablePeriod, the
// previous action counts as ineffective. A short improvement is not enough, because a restart resets many variables without
// fixing anything.
func (m *stateMachine) beginIncident(now Uptime, inst *ruleInstance) {
	inst.enterState(now, StateFiring)
	inst.incidentStart, inst.clearHeldFor = now, 0
	inst.refusal, inst.refusalCount, inst.reportedAt, inst.retryAt = ReasonNone, 0, unset, 0
	inst.lastDryRun = dryRun{}
	if why := inst.rule.cannotAct; why != "" {
		inst.input.captureReadings(now)
		m.outbox.emit(Outcome{Kind: Suppressed, Reason: ReasonIncapable, Rule: inst.rule.Name, Target: inst.target, At: now, Facts: inst.input.readings, Detail: why})
	}

	m.countIneffectiveAction(now, inst)
	if inst.state == StateFiring {
		m.queue.markReadyToAct(inst)
	}
}

// endIncidentIfCleared ends the incident once the rule's "clear" condition has held for clear_for. By default, "clear" is
// the negation of the "when" condition.
func (m *stateMachine) endIncidentIfCleared(now Uptime, inst *ruleInstance) {
	cleared := negate(inst.truth)
	if inst.rule.clear != nil && inst.input.lacksTarget() != expr.True {
		cleared = inst.input.eval(inst.rule.clear, now).Truth
		if cleared == expr.True && inst.hasRestoredIncident() && inst.input.restsOnPartialCount(inst.rule.clear, now, cleared) {
			cleared = expr.Unknown
		}
	}

	switch {
	case cleared == expr.True && inst.clearTruth == expr.True:
		inst.clearHeldFor += inst.timeSinceEvaluation(now)
	case cleared == expr.False:
		inst.clearHeldFor = 0
	}
	inst.clearTruth = cleared
	if cleared == expr.True && inst.clearHeldFor >= inst.rule.clearFor && inst.state != StateActing && (inst.state != StateOff || m.isStable(now, inst)) {
		m.endIncident(now, inst)
	}
}

func negate(t expr.Truth) expr.Truth {
	switch t {
	case expr.True:
		return expr.False
	case expr.False:
		return expr.True
	}
	return expr.Unknown
}

// endIncident emits the outcome Cleared, and returns the instance to StateInactive.
func (m *stateMachine) endIncident(now Uptime, inst *ruleInstance) {
	inst.withdrawProposal()
	if inst.wantsToAct() && inst.shared.turn.held {
		m.outbox.emit(Outcome{Kind: Suppressed, Reason: ReasonTurnMissed, Rule: inst.rule.Name, Target: inst.target, Action: inst.currentStep().text, At: now})
	}
	if !inst.isLeftToLeader() {
		m.outbox.emit(Outcome{Kind: Cleared, Rule: inst.rule.Name, Target: inst.target, At: now, Held: now - inst.incidentStart})
	}
	inst.enterState(now, StateInactive)
	inst.heldFor, inst.clearHeldFor, inst.pendingEdges = 0, 0, 0
	inst.clearTruth = expr.Unknown
	if m.isStable(now, inst) {
		inst.resetSteps()
	}
}

// noteUnknownCondition tracks how long the condition has been unknown, and emits the outcome Undecided once if that lasts
// too long.
func (m *stateMachine) noteUnknownCondition(now Uptime, inst *ruleInstance, res expr.Result, missing variableRef) {
	if res.Truth != expr.Unknown {
		inst.unknownSince, inst.undecidedReported, inst.missingVar = unset, false, variableRef{}
		return
	}
	if inst.unknownSince == unset {
		inst.unknownSince = now
	}
	if missing.id != 0 {
		inst.missingVar = missing
	}
	if !inst.undecidedReported && now-inst.unknownSince >= 3*inst.toleratedUnknownDuration() {
		inst.undecidedReported = true
		o := Outcome{
			Kind: Undecided, Reason: ReasonUnknown, Rule: inst.rule.Name,
			Target: inst.target, At: now, Var: inst.missingVar.id, Sense: inst.missingVar.sense,
		}
		if res.Err != nil {
			o.Reason, o.Detail = ReasonMeaningless, res.Err.Error()
		}
		m.outbox.emit(o)
	}
}

// onCounterIncrements evaluates a rule for n new increments (edges) of its counter.
func (m *stateMachine) onCounterIncrements(now Uptime, inst *ruleInstance, n int64) {
	res, missing := inst.input.evalWhen(now)
	m.noteUnknownCondition(now, inst, res, missing)
	inst.truth = res.Truth
	switch res.Truth {
	case expr.False:
		inst.undecidedEdges = 0
		return
	case expr.Unknown:
		inst.undecidedEdges += n // these events are evaluated again once the missing variable is known
		return
	}

	n += inst.undecidedEdges
	inst.undecidedEdges = 0
	c := m.variables.variableForRule(inst.rule.edgeCounters[0], variableRef{sense: inst.rule.edgeSense}.targetFor(inst.target))
	inst.input.captureReadings(now)
	if r := m.journal.checkCauseMayTriggerRule(inst, c.cause); r != ReasonNone {
		m.reportIgnoredEvent(now, inst, r, c.cause)
		return
	}

	inst.lastEdgeAt = now
	inst.noteEventForReaction(now)
	if inst.state == StateOff {
		return // until no edge has come for long enough
	}
	inst.pendingEdges += n
	inst.edgeCause = c.cause
	if !inst.isActive() {
		m.beginIncident(now, inst)
	} else if inst.state == StateCooling {
		m.countIneffectiveAction(now, inst)
	}
}

// reportIgnoredEvent reports that a rule ignores an event because of its cause, such as an exit that a user requested.
// Such a report is itself an event that rules can react to. To prevent loops, events emitted by other rules are reported at
// most once a minute, and the rule's own events not at all.
func (m *stateMachine) reportIgnoredEvent(now Uptime, inst *ruleInstance, r Reason, c Cause) {
	chain := m.journal.causeChain(c)
	if c.Kind == CauseChain {
		last := chain[strings.LastIndex(chain, chainSep)+1:]
		if last == inst.rule.Name || timeSince(now, inst.skipReportedAt) < refusalRepeatInterval {
			return
		}
		inst.skipReportedAt = now
	}
	m.outbox.emit(Outcome{
		Kind: Suppressed, Reason: r, Rule: inst.rule.Name, Target: inst.target, At: now,
		Facts: inst.input.readings, Chain: appendToCauseChain(chain, inst.rule.Name),
	})
}

// evaluateEdgeTriggeredRule advances an edge-triggered rule. It re-evaluates the events for which the condition was unknown, and ends
// the incident after a quiet period.
func (m *stateMachine) evaluateEdgeTriggeredRule(now Uptime, inst *ruleInstance) {
	if inst.undecidedEdges > 0 {
		n := inst.undecidedEdges
		inst.undecidedEdges = 0
		wasUndecided := inst.undecidedReported
		m.onCounterIncrements(now, inst, n)
		if inst.undecidedReported && !wasUndecided {
			// The condition could not be evaluated for too long. Drop the waiting events, since it is too late to act on
			// them.
			inst.undecidedEdges = 0
		}
	}

	quiet := stablePeriod
	if inst.state == StateOff {
		quiet = offRepeatInterval
	}
	if inst.pendingEdges == 0 && (inst.state == StateCooling || inst.state == StateOff) &&
		now-max(inst.lastAction, inst.lastEdgeAt) >= quiet && m.isStable(now, inst) {
		m.endIncident(now, inst)
	}
}

// isStable reports whether the problem has stayed away for stablePeriod since the last action, so that the next fault counts
// as a new one. For a level-triggered rule, the condition must have been false for that long. If the rule acted on the same
// object that it watches, that object must also have been healthy.
func (m *stateMachine) isStable(now Uptime, inst *ruleInstance) bool {
	if inst.lastAction == unset {
		return true
	}

	after := inst.lastAction + stablePeriod
	if len(inst.rule.edgeCounters) == 0 {
		if inst.noteStablePeriod(now); inst.stableAt < after || inst.actionTarget == nil || inst.actionTarget.target != inst.target {
			return inst.stableAt >= after
		}
	}

	if inst.actionTarget == nil || !inst.actionTarget.hasHealthVariable() {
		return now >= after
	}
	inst.actionTarget = m.targets.state(inst.actionTarget.target) // the target may have been forgotten and added again
	inst.actionTarget.resetBackoffIfStable(now)
	return inst.actionTarget.stableAt >= after
}

// resetSteps returns the instance to its first step.
func (inst *ruleInstance) resetSteps() {
	inst.step, inst.tries, inst.effectChecked, inst.failure = 0, 0, true, ""
}

// advanceAction does the next piece of work for an active rule. It queues an action that is due, checks whether a finished
// action helped, or repeats an alert.
func (m *stateMachine) advanceAction(now Uptime, inst *ruleInstance) {
	switch inst.state {
	case StateFiring, StateExhausted:
		m.queueActionIfDue(now, inst)
	case StateCooling:
		m.checkIfActionHelped(now, inst)
	case StateOff:
		if now-inst.alertedAt >= offRepeatInterval {
			m.alertOperator(now, inst, Off, inst.reasonForOff())
		}
	}
}

func (m *stateMachine) queueActionIfDue(now Uptime, inst *ruleInstance) {
	if inst.proposalID != 0 && now-inst.proposedAt >= proposalTimeout {
		inst.withdrawProposal() // the caller never passed the proposed action to Engine.Permit
	}
	if inst.state == StateExhausted && timeSince(now, inst.alertedAt) >= exhaustedRepeatInterval {
		m.alertOperator(now, inst, Exhausted, inst.refusal)
	}
	if inst.proposalID == 0 && now >= inst.retryAt && (len(inst.rule.edgeCounters) > 0 || inst.truth == expr.True) {
		m.queue.markReadyToAct(inst)
	}
}

// checkIfActionHelped checks whether an action has helped, once the target has had time to settle.
func (m *stateMachine) checkIfActionHelped(now Uptime, inst *ruleInstance) {
	if inst.actionLastsWholeIncident() || now-inst.lastAction < inst.delayBeforeEffectCheck() {
		return
	}
	if len(inst.rule.edgeCounters) > 0 {
		if inst.pendingEdges > 0 {
			m.fireAgain(now, inst)
		}
		return
	}
	if inst.truth == expr.True && (inst.effectChecked || inst.input.isSampledSince(inst.lastAction)) {
		m.countIneffectiveAction(now, inst)
		if inst.state == StateCooling {
			m.fireAgain(now, inst)
		}
	}
}

// actionLastsWholeIncident reports whether the previous action stays in effect until the rule's condition clears, and so is
// not repeated. This applies to address claims and to notifications.
func (inst *ruleInstance) actionLastsWholeIncident() bool {
	return inst.state == StateCooling && inst.actionPersists
}

// onlyNotifies reports whether a level-triggered rule can currently do no more than send notifications. There are two cases.
// Its current escalation step has no other action, or its final step targets an app that does not run on this host.
func (inst *ruleInstance) onlyNotifies() bool {
	return len(inst.rule.edgeCounters) == 0 && (inst.currentStep().op.class == ClassTell || inst.targetAbsent && inst.step == len(inst.rule.Rungs)-1)
}

func (m *stateMachine) fireAgain(now Uptime, inst *ruleInstance) {
	inst.enterState(now, StateFiring)
	inst.retryAt = 0
	m.queue.markReadyToAct(inst)
}

// countIneffectiveAction counts an action that brought no improvement. After the rule's tries of a step, the instance
// escalates to the next step or turns off.
func (m *stateMachine) countIneffectiveAction(now Uptime, inst *ruleInstance) {
	if m.isStable(now, inst) {
		inst.resetSteps()
		return
	}
	if inst.effectChecked || inst.actionPersists {
		return
	}

	inst.effectChecked = true
	inst.tries++
	step := inst.currentStep()
	switch {
	case inst.tries < inst.rule.triesPerStep():
	case inst.step+1 < len(inst.rule.Rungs):
		inst.step++
		inst.tries = 0
	case step.restartsExitedCopy, step.stopsExitedCopy, step.op.leased, step.op.class == ClassTell: // these actions disrupt nothing, so the rule stays on
	case inst.rule.source.Tries == intent.UnlimitedTries:
	case inst.targetAbsent: // the action had nothing to act on, so it has not failed
	case inst.rule.firesOnEachEvent(): // the rule is meant to fire on every event, so firing again is no sign of failure
	default:
		inst.pendingEdges = 0
		inst.enterState(now, StateOff)
		inst.alertedAt = unset
		m.alertOperator(now, inst, Off, ReasonNoEffect)
	}
}

// reasonForOff returns why an instance in StateOff has stopped acting.
func (inst *ruleInstance) reasonForOff() Reason {
	if inst.reaction.loop.stopped {
		return ReasonLoop
	}
	return ReasonNoEffect
}

// alertOperator emits an outcome that needs an operator's attention.
func (m *stateMachine) alertOperator(now Uptime, inst *ruleInstance, k OutcomeKind, r Reason) {
	inst.alertedAt = now
	inst.input.captureReadings(now)
	m.outbox.emit(Outcome{
		Kind: k, Reason: r, Rule: inst.rule.Name, Target: inst.target, Action: inst.currentStep().text, At: now,
		Retry: inst.retryAt, Facts: inst.input.readings, Since: inst.refusalCount, OK: !inst.lastFailed,
	})
	inst.refusalCount = 0
}

// reset returns an instance to its initial state.
func (m *stateMachine) reset(now Uptime, inst *ruleInstance) {
	inst.withdrawProposal()
	inst.enterState(now, StateInactive)
	inst.resetSteps()
	inst.heldFor, inst.pendingEdges, inst.refusal, inst.lastAction = 0, 0, ReasonNone, unset
	inst.onTrial, inst.shared.turn.awaited, inst.reaction = false, nil, reactionState{}
	m.queue.queueEvaluation(inst)
}
