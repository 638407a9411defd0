package reflexes

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/intent/expr"
)

// ruleInstance is the state of one rule for one target.
type ruleInstance struct {
	shared         *ruleState
	rule           *Rule
	target         Target
	view           conditionInput
	dirty          bool
	proposalQueued bool
	dropped        bool
	wakeAt         Boot
	heapIndex      int // the index in the heap of deadlines; -1 if the instance is not in it

	state         State
	truth         expr.Truth // the last result of the rule's "when" condition
	clearTruth    expr.Truth // the last result of the rule's "clear" condition
	evaluatedAt   Boot       // time of the last evaluation
	heldFor       time.Duration
	clearHeldFor  time.Duration
	stateSince    Boot // when the state was entered
	incidentStart Boot // when the rule began to fire for the current problem
	falseSince    Boot // start of the current period in which the condition is false; otherwise unset
	everFalse     bool // the "when" condition has been false at least once since this engine started
	stableAt      Boot // the latest time at which the condition had stayed false for stablePeriod; or unset
	unknownSince  Boot // since when the condition cannot be evaluated; unset if it can
	missingVar    VarID
	undecided     bool     // a warning has been emitted that the condition cannot be evaluated
	triggerCell   *varCell // the variable whose change is taken to have made the condition true

	pendingEdges   int64 // number of triggering events that the rule has not acted on yet
	undecidedEdges int64 // number of events for which the condition is undecided, as a variable is unknown
	edgeCause      Cause // the cause of the last event that triggered the rule
	lastEdgeAt     Boot  // when the last triggering event arrived; unset if none did
	step           int   // index of the current step
	tries          int   // how often the current step has acted without improvement
	effectChecked  bool  // the effect of the last action has been judged
	actionLasts    bool  // the previous action stays in effect until the condition clears
	lastAction     Boot  // when the last action ended, or was refused for good; unset if never
	actionTarget   *targetState
	proposalID     uint64 // ID of the action that awaits Engine.Permit; 0 if there is none
	proposedAt     Boot   // when the pending action was proposed to the engine's caller

	refusal        Reason
	retryAt        Boot   // when a refused action is tried again
	refusalDetail  string // text that explains why the action was last refused
	refusalCount   int    // number of refusals since the last one that was reported
	reportedAt     Boot
	alertedAt      Boot
	lastDryRun     dryRun // the last action that was reported but not performed since the rule began to fire
	skipReportedAt Boot   // when the rule last reported that it ignored an event to avoid a feedback loop

	blockedSince Boot   // since when the rule's action has been refused; unset if it is not blocked
	blockedBy    Reason // the last reason for which the instance was blocked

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
func (inst *ruleInstance) addInput(c *varCell) {
	if slices.Contains(inst.view.cells, c) {
		return
	}
	inst.view.cells = append(inst.view.cells, c)
	c.readers = append(c.readers, inst)
	if age := inst.view.maxAge(c); age > 0 && (c.minMaxAge == 0 || age < c.minMaxAge) {
		c.minMaxAge = age
	}
}

func (inst *ruleInstance) currentStep() *Rung { return &inst.rule.Rungs[inst.step] }

// enterState changes the instance's state, and notes the time of the change.
func (inst *ruleInstance) enterState(now Boot, s State) {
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

func (inst *ruleInstance) conditionHolds() bool { return inst.truth == expr.True }

// deadline returns when the instance must next be evaluated, even if no new readings arrive.
func (inst *ruleInstance) deadline(now Boot) Boot {
	at := never
	sooner := func(t Boot) {
		if t > now && t < at {
			at = t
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
			inst.visitStablePeriodDeadlines(now, sooner)
		}
	case StateOff:
		sooner(inst.alertedAt + offRepeatInterval)
		sooner(max(inst.lastAction, inst.lastEdgeAt) + offRepeatInterval)
		inst.visitStablePeriodDeadlines(now, sooner)
	}

	if inst.unknownSince != unset && !inst.undecided {
		sooner(inst.unknownSince + 3*inst.toleratedUnknownDuration())
	}
	return at
}

// visitStablePeriodDeadlines passes to the callback each time at which to check whether the target has recovered. A target
// counts as recovered once it has had no problem for stablePeriod.
func (inst *ruleInstance) visitStablePeriodDeadlines(now Boot, visit func(Boot)) {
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
func (inst *ruleInstance) visitConditionDeadlines(now Boot, visit func(Boot)) {
	if inst.state == StatePending && inst.truth == expr.True {
		visit(inst.evaluatedAt + min(inst.rule.holdFor-inst.heldFor, evaluateInterval))
	}
	if inst.isActive() && inst.clearTruth == expr.True {
		visit(inst.evaluatedAt + min(inst.rule.clearFor-inst.clearHeldFor, evaluateInterval))
	}
	for _, c := range inst.view.cells {
		if age := inst.view.maxAge(c); age > 0 && c.value.Known() {
			visit(c.at + age + 1)
		}
		if c.window != nil {
			visit(c.window.nextExpiry(now))
		}
		if isAboutOtherHosts(c.id) {
			visit(inst.view.guard.doubtUntil)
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
	if inst.missingVar != 0 {
		if inst.rule.maxAge > 0 {
			return inst.rule.maxAge
		}
		if age := inst.missingVar.Info().MaxAge; age > 0 {
			return age
		}
	}
	return 20 * time.Second
}

// cause returns the cause of the instance's next action.
func (inst *ruleInstance) cause(now Boot) Cause {
	if len(inst.rule.edgeCounters) > 0 {
		return inst.edgeCause
	}
	// The cause is whatever changed the variable that triggered the rule. An earlier action counts as the cause only within
	// stablePeriod of that change.
	if c := inst.triggerCell; c != nil && (c.cause.Kind != CauseAct || now-c.at < stablePeriod && now-inst.incidentStart < stablePeriod) {
		return c.cause
	}
	return Cause{}
}

// withdrawProposal cancels the action that the instance has proposed, and frees its target for other rules.
func (inst *ruleInstance) withdrawProposal() {
	inst.proposalID = 0
	if ts := inst.actionTarget; ts != nil && ts.actor == inst && ts.activeAction == proposedActID {
		ts.activeAction, ts.actor = 0, nil
	}
}

// awaitsLeader reports whether the rule's action is waiting for the leader's approval, or for room under the mesh-wide rate
// limit.
func (inst *ruleInstance) awaitsLeader() bool {
	return inst.refusal == ReasonTokens || inst.refusal == ReasonDeadMan || inst.refusal == ReasonAsking
}

// recheckCondition returns a reason and a retry time if the condition has stopped holding since it fired.
func (inst *ruleInstance) recheckCondition(now Boot) (Reason, Boot) {
	if len(inst.rule.edgeCounters) > 0 {
		return ReasonNone, 0
	}
	switch inst.view.eval(inst.rule.when, now).Truth {
	case expr.False:
		return ReasonOver, now
	case expr.Unknown:
		return ReasonUnknown, now + time.Second
	}
	return ReasonNone, 0
}
