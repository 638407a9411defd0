package reflexes

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
)

// ruleInstance is the state of one rule for one target.
type ruleInstance struct {
	shared         *ruleState
	rule           *Rule
	target         Target
	input          conditionInput
	dirty          bool
	proposalQueued bool
	dropped        bool
	wakeAt         Uptime
	heapIndex      int // the index in the heap of deadlines; -1 if the instance is not in it

	state             State
	truth             expr.Truth // the last result of the rule's "when" condition
	clearTruth        expr.Truth // the last result of the rule's "clear" condition
	evaluatedAt       Uptime     // time of the last evaluation
	heldFor           time.Duration
	clearHeldFor      time.Duration
	stateSince        Uptime // when the state was entered
	incidentStart     Uptime // when the rule began to fire for the current problem
	falseSince        Uptime // start of the current period in which the condition is false; otherwise unset
	everFalse         bool   // the "when" condition has been false at least once since this engine started
	stableAt          Uptime // the latest time at which the condition had stayed false for stablePeriod; or unset
	unknownSince      Uptime // since when the condition cannot be evaluated; unset if it can
	missingVar        variableRef
	undecidedReported bool           // a warning has been emitted that the condition cannot be evaluated
	triggerVariable   *variableState // the variable whose change is taken to have made the condition true

	pendingEdges   int64  // number of triggering events that the rule has not acted on yet
	undecidedEdges int64  // number of events for which the condition is undecided, as a variable is unknown
	edgeCause      Cause  // the cause of the last event that triggered the rule
	lastEdgeAt     Uptime // when the last triggering event arrived; unset if none did
	step           int    // index of the current step
	tries          int    // how often the current step has acted without improvement
	effectChecked  bool   // the effect of the last action has been judged
	actionPersists bool   // the previous action stays in effect until the condition clears
	lastAction     Uptime // when the last action ended, or was refused for good; unset if never
	actionTarget   *targetState
	proposalID     uint64 // ID of the action that awaits Engine.Permit; 0 if there is none
	proposedAt     Uptime // when the pending action was proposed to the engine's caller

	refusal        Reason
	retryAt        Uptime // when a refused action is tried again
	refusalDetail  string // text that explains why the action was last refused
	refusalCount   int    // number of refusals since the last one that was reported
	reportedAt     Uptime
	alertedAt      Uptime
	lastDryRun     dryRun // the last action that was reported but not performed since the rule began to fire
	skipReportedAt Uptime // when the rule last reported that it ignored an event to avoid a feedback loop

	blockedSince Uptime // since when the rule's action has been refused; unset if it is not blocked
	blockedBy    Reason // the last reason for which the instance was blocked

	failure string // the step that has failed in this incident, and its error

	reaction reactionState
	checks   checkHistory

	trialStart Uptime // when this host began to try the action ahead of other hosts

	onTrial      bool // this host has tried the action ahead of other hosts, and sees no improvement yet
	lastFailed   bool // the last action ended with an error
	targetAbsent bool // the last action had nothing to act on
	resumed      bool // an action was pending when the agent restarted, and has not run since
}

// dryRun is an action that was only reported, because its rule is in observe mode or not yet in force on this host.
type dryRun struct {
	action, detail string
	reason         Reason
}

// addInput subscribes the rule to changes of a variable. It also records how old the rule allows the variable's value to be.
func (inst *ruleInstance) addInput(variable *variableState) {
	if slices.Contains(inst.input.variables, variable) {
		return
	}
	inst.input.variables = append(inst.input.variables, variable)
	variable.readers = append(variable.readers, inst)
	if age := inst.input.maxAge(variable); age > 0 && (variable.minMaxAge == 0 || age < variable.minMaxAge) {
		variable.minMaxAge = age
	}
}

func (inst *ruleInstance) currentStep() *Rung { return &inst.rule.Rungs[inst.step] }

// enterState changes the instance's state, and notes the time of the change.
func (inst *ruleInstance) enterState(now Uptime, s State) {
	if inst.state != s {
		inst.state, inst.stateSince = s, now
	}
	if s == StateInactive || s == StateCooling {
		inst.blockedSince, inst.resumed = unset, false
	}
}

// isActive reports whether the rule has fired and has not cleared.
func (inst *ruleInstance) isActive() bool { return inst.state >= StateFiring }

// wantsToAct reports whether the rule would act now if permitted.
func (inst *ruleInstance) wantsToAct() bool {
	return inst.state == StateFiring || inst.state == StateExhausted
}

// hasRestoredIncident reports whether the rule fired before the agent's restart, and has not cleared since.
func (inst *ruleInstance) hasRestoredIncident() bool {
	return inst.isActive() && inst.incidentStart < inst.shared.loadedAt
}

func (inst *ruleInstance) conditionHolds() bool { return inst.truth == expr.True }

// nextEvaluationTime returns when the instance must next be evaluated, even if no new readings arrive.
func (inst *ruleInstance) nextEvaluationTime(now Uptime) Uptime {
	earliest := never
	sooner := func(t Uptime) {
		if t > now && t < earliest {
			earliest = t
		}
	}

	if len(inst.rule.edgeCounters) == 0 {
		inst.visitConditionDeadlines(now, sooner)
	}
	switch inst.state {
	case StateFiring, StateExhausted:
		if inst.proposalID != 0 {
			sooner(inst.proposedAt + proposalTimeout)
		} else {
			sooner(inst.retryAt)
		}
		if inst.state == StateExhausted {
			sooner(inst.alertedAt + exhaustedRepeatInterval)
		}
	case StateCooling:
		sooner(inst.lastAction + inst.delayBeforeEffectCheck())
		if len(inst.rule.edgeCounters) > 0 {
			inst.visitRecoveryCheckTimes(now, sooner)
		}
	case StateOff:
		sooner(inst.alertedAt + offRepeatInterval)
		sooner(max(inst.lastAction, inst.lastEdgeAt) + offRepeatInterval)
		inst.visitRecoveryCheckTimes(now, sooner)
	}

	if inst.unknownSince != unset && !inst.undecidedReported {
		sooner(inst.unknownSince + 3*inst.toleratedUnknownDuration())
	}
	return earliest
}

// visitRecoveryCheckTimes passes to the callback each time at which to check whether the target has recovered. A target
// counts as recovered once it has had no problem for stablePeriod.
func (inst *ruleInstance) visitRecoveryCheckTimes(now Uptime, visit func(Uptime)) {
	visit(inst.lastAction + stablePeriod)
	if inst.falseSince != unset {
		visit(inst.falseSince + stablePeriod)
	}
	switch {
	case inst.actionTarget == nil || !inst.actionTarget.hasHealthVariable():
	case inst.actionTarget.healthySince == unset:
		visit(now + stablePeriod) // poll, because the target becoming healthy does not trigger an evaluation
	default:
		visit(inst.actionTarget.healthySince + stablePeriod)
	}
}

// visitConditionDeadlines passes to the callback each time at which a level-triggered rule can change merely because time
// passes. For example, a reading expires, or the rule's "for" duration ends.
func (inst *ruleInstance) visitConditionDeadlines(now Uptime, visit func(Uptime)) {
	if inst.state == StatePending && inst.truth == expr.True {
		visit(inst.evaluatedAt + min(inst.rule.holdFor-inst.heldFor, evaluateInterval))
	}
	if inst.isActive() && inst.clearTruth == expr.True {
		visit(inst.evaluatedAt + min(inst.rule.clearFor-inst.clearHeldFor, evaluateInterval))
	}
	if inst.rule.countsChecks() {
		visit(inst.checks.lastAt + inst.rule.checkInterval)
	}
	for _, c := range inst.input.variables {
		if age := inst.input.maxAge(c); age > 0 && c.value.Known() {
			visit(c.observedAt + age + 1)
		}
		if c.window != nil {
			visit(c.window.nextExpiry(now))
		}
		if c.isPartialCount(now) {
			visit(c.windowFullAt())
		}
		if isAboutOtherHosts(c.id) {
			visit(inst.input.guard.distrustPeersUntil)
		}
	}
}

// delayBeforeEffectCheck returns how long the engine waits after an action before it judges the effect.
func (inst *ruleInstance) delayBeforeEffectCheck() time.Duration {
	if len(inst.rule.edgeCounters) > 0 {
		return inst.rule.cooldown
	}
	return max(settleTime, inst.rule.cooldown)
}

// toleratedUnknownDuration returns how long a variable of the condition may normally be unknown. After three times as long, the engine
// emits the outcome Undecided.
func (inst *ruleInstance) toleratedUnknownDuration() time.Duration {
	if inst.missingVar.id != 0 {
		if inst.rule.maxAge > 0 {
			return inst.rule.maxAge
		}
		if age := inst.missingVar.id.Info().MaxAge; age > 0 {
			return age
		}
	}
	return 20 * time.Second
}

// triggerCause returns the cause of the instance's next action.
func (inst *ruleInstance) triggerCause(now Uptime) Cause {
	if len(inst.rule.edgeCounters) > 0 {
		return inst.edgeCause
	}
	// The cause is whatever changed the variable that triggered the rule. An earlier action counts as the cause only within
	// stablePeriod of that change.
	if c := inst.triggerVariable; c != nil && (c.cause.Kind != CauseAct || now-c.observedAt < stablePeriod && now-inst.incidentStart < stablePeriod) {
		return c.cause
	}
	return Cause{}
}

// withdrawProposal cancels the action that the instance has proposed, and frees its target for other rules.
func (inst *ruleInstance) withdrawProposal() {
	inst.proposalID = 0
	if ts := inst.actionTarget; ts != nil && ts.actor == inst && ts.activeAction == proposedActionID {
		ts.activeAction, ts.actor = 0, nil
	}
}

// awaitsLeader reports whether the rule's action is waiting for the leader's approval, or for room under the mesh-wide rate
// limit.
func (inst *ruleInstance) awaitsLeader() bool {
	return inst.refusal == ReasonTokens || inst.refusal == ReasonDeadMan || inst.refusal == ReasonAsking
}

// recheckCondition returns a reason and a retry time if the condition has stopped holding since it fired.
func (inst *ruleInstance) recheckCondition(now Uptime) (Reason, Uptime) {
	if len(inst.rule.edgeCounters) > 0 {
		return ReasonNone, 0
	}
	res, _ := inst.input.evalWhen(now)
	if inst.rule.countsChecks() && inst.input.lacksTarget() != expr.True {
		res.Truth = inst.truthOfChecks(res.Truth)
	}
	switch res.Truth {
	case expr.False:
		return ReasonOver, now
	case expr.Unknown:
		return ReasonUnknown, now + time.Second
	}
	return ReasonNone, 0
}
