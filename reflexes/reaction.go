package reflexes

import (
	"slices"
	"time"
)

// A reaction is a step that only runs commands or notifies, in a rule that fires on single events. It follows a change and
// repairs nothing. So it neither locks its target, nor counts against the target's back-off and the host's limit.

// reactionInterval is the least time between the starts of two reactions of one rule on a host.
const reactionInterval = time.Second

// markReactions finds the rule's reactions.
func (r *Rule) markReactions() {
	for i := range r.Rungs {
		step := &r.Rungs[i]
		step.isReaction = r.FiresOnEvents() && !slices.ContainsFunc(step.Parts(), func(part *Rung) bool { return part.Do.Op != "" && part.Do.Op != "run" })
	}
}

// onlyReacts reports whether all steps of the rule are reactions.
func (r *Rule) onlyReacts() bool {
	return !slices.ContainsFunc(r.Rungs, func(step Rung) bool { return !step.isReaction })
}

// escalatesOnlyAfterFailure reports whether a further event is no reason for the rule to leave its first step. That holds if the
// events are those of a user's sense, which need not be faults, and the later steps only notify.
func (r *Rule) escalatesOnlyAfterFailure() bool {
	return r.firesOnEachEvent() && r.Rungs[0].isReaction &&
		!slices.ContainsFunc(r.Rungs[1:], func(step Rung) bool { return step.op.class != ClassTell })
}

// reactionPace makes the reactions of a rule run one at a time, for all its targets and over a change of the rule.
type reactionPace struct {
	running bool
	nextAt  Uptime
}

// reactionState is what an instance remembers of its reactions.
type reactionState struct {
	lastRunAt   Uptime // when the last reaction began
	hasNewEvent bool   // an event has triggered the rule since its last command began
	awaitsStage bool   // an event has come before the rule was in force here, and no earlier version has handled it
	failures    int    // failed commands in a row
	retryAt     Uptime // end of the back-off after those failures
	loop        loopDetector
}

// countsAgainstRuleLimit reports whether the rule's limit applies to the instance's next action. Of reactions, a default limit
// counts only those that repeat a failed command without a new event.
func (inst *ruleInstance) countsAgainstRuleLimit() bool {
	step := inst.currentStep()
	if !step.isReaction || inst.rule.source.Limit != "" || inst.isDryRun() {
		return true
	}
	return step.Do.Op != "" && inst.reaction.failures > 0 && !inst.reaction.hasNewEvent
}

// checkReactionPace returns why and until when the instance's next reaction must wait.
func (inst *ruleInstance) checkReactionPace(now Uptime) (Reason, Uptime) {
	pace, hasCommand := inst.shared.pace, inst.currentStep().Do.Op != ""
	switch {
	case pace.running:
		return ReasonPaced, now + stablePeriod // endReaction wakes the instance sooner
	case now < pace.nextAt:
		return ReasonPaced, pace.nextAt
	case !hasCommand:
		return ReasonNone, 0 // the events of a notification carry their chain of causes
	case now < inst.reaction.retryAt:
		return ReasonBackoff, inst.reaction.retryAt
	case !inst.reaction.hasNewEvent:
		return ReasonNone, 0
	}
	return inst.reaction.loop.holdCommandIfDue(now)
}

// noteEventForReaction records an event that triggers the rule. It ends a wait that only a new event can end.
func (inst *ruleInstance) noteEventForReaction(now Uptime) {
	state := &inst.reaction
	if !inst.currentStep().isReaction {
		return
	}
	if inst.state == StateOff && (state.loop.stopped || inst.rule.firesOnEachEvent()) { // only a loop turns such a rule off
		inst.enterState(now, StateCooling)
		inst.failure = ""
	}
	state.loop.noteEvent(now, !state.hasNewEvent)
	state.hasNewEvent, inst.retryAt = true, min(inst.retryAt, now)
}

// beginReaction records the start of the instance's reaction.
func (inst *ruleInstance) beginReaction(now Uptime) {
	*inst.shared.pace = reactionPace{running: true, nextAt: now + reactionInterval}
	inst.reaction.lastRunAt = now
	if inst.currentStep().Do.Op != "" {
		inst.reaction.loop.noteStart(now, inst.reaction.hasNewEvent)
		inst.reaction.hasNewEvent = false
	}
}

// endReaction lets the next reaction of the rule begin.
func (e *Engine) endReaction(now Uptime, pace *reactionPace) {
	pace.running = false
	for _, inst := range e.rules.instances {
		if inst.shared.pace == pace && inst.wantsToAct() {
			inst.retryAt = min(inst.retryAt, max(now, pace.nextAt))
			e.agenda.queueEvaluation(inst)
		}
	}
}

// recordReactionResult sets the back-off after a failed command, and keeps a successful reaction from counting as ineffective.
func (inst *ruleInstance) recordReactionResult(now Uptime, r Result, jitterSeed uint64) {
	state, step := &inst.reaction, inst.currentStep()
	if step.Do.Op != "" {
		state.loop.endedAt = now
	}
	if r == Failed {
		state.failures++
		state.retryAt = now + backoff(state.failures, jitter(jitterSeed, inst.target, state.failures))
		return
	}

	if step.Do.Op != "" {
		state.failures, state.retryAt = 0, 0
	}
	switch {
	case inst.rule.escalatesOnlyAfterFailure():
		if inst.step > 0 && state.hasNewEvent {
			inst.pendingEdges = max(inst.pendingEdges, 1) // the notification has not handled that event
		}
		inst.step, inst.tries, inst.effectChecked = 0, 0, true
	case inst.step == len(inst.rule.Rungs)-1:
		inst.tries, inst.effectChecked = 0, true
	}
}

// inheritEvents passes the events that wait in an instance of a rule's earlier version on to the new version's instance.
func (inst *ruleInstance) inheritEvents(old *ruleInstance) {
	waiting := old.pendingEdges
	if old.wantsToAct() {
		waiting = max(waiting, 1)
	}
	if !inst.rule.FiresOnEvents() || !slices.Equal(inst.rule.edgeCounters, old.rule.edgeCounters) || inst.rule.edgeSense != old.rule.edgeSense {
		return
	}

	inst.undecidedEdges = old.undecidedEdges
	switch {
	case waiting == 0:
	case inst.rule.source.When != old.rule.source.When:
		inst.undecidedEdges += waiting // the new condition decides by the last event
	default:
		inst.state, inst.truth, inst.incidentStart = StateFiring, old.truth, old.incidentStart
		inst.pendingEdges, inst.edgeCause, inst.lastEdgeAt = waiting, old.edgeCause, old.lastEdgeAt
	}
}
