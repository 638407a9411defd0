package reflexes

import "time"

// refuseAction postpones an action until the given retry time, and emits an outcome with the reason. The same reason is emitted at
// most once a minute.
func (m *stateMachine) refuseAction(now Uptime, inst *ruleInstance, reason Reason, retryAt Uptime) {
	inst.withdrawProposal()
	if reason == ReasonLoop {
		m.stopLoop(now, inst)
		return
	}
	inst.retryAt = max(retryAt, now+time.Millisecond)
	inst.refusalCount++
	if inst.isDryRun() && reason != ReasonPaced {
		m.emitDryRunRefusal(now, inst, reason)
		return
	}

	inst.noteBlocked(now, reason)
	if reason == ReasonAsking || reason == ReasonListening || reason == ReasonUnsettled || reason == ReasonPaced {
		if !inst.awaitsLeader() {
			inst.refusal, inst.reportedAt = reason, unset
		}
		return // nothing to report yet: the leader or the other hosts may still answer, or the sense may settle
	}

	// A rule that has reached its limit, or whose copy keeps exiting, needs an operator's attention.
	needsOperator := reason == ReasonLimit || inst.tries >= crashLoopThreshold && inst.currentStep().restartsExitedCopy
	switch {
	case needsOperator && inst.state == StateFiring:
		inst.enterState(now, StateExhausted)
		inst.refusal = reason
		if timeSince(now, inst.alertedAt) >= exhaustedRepeatInterval {
			m.alertOperator(now, inst, Exhausted, reason)
		}
		return
	case !needsOperator && inst.state == StateExhausted && reason != inst.refusal:
		inst.enterState(now, StateFiring)
	case inst.state == StateExhausted:
		inst.refusal = reason
		return // no separate report: the operator is already alerted periodically about this rule
	}

	reportOnce := reason == ReasonRequested || reason == ReasonDeploying || reason == ReasonOwnAct || reason == ReasonDepth || reason == ReasonLease ||
		reason == ReasonMutedByRule
	if reason == inst.refusal && (reportOnce || timeSince(now, inst.reportedAt) < refusalRepeatInterval) {
		return
	}

	inst.refusal, inst.reportedAt = reason, now
	o := Outcome{
		Kind: Suppressed, Reason: reason, Rule: inst.rule.Name, Target: inst.target, Action: inst.currentStep().text,
		At: now, Retry: retryAt, Facts: inst.input.readings, Since: inst.refusalCount,
	}
	if reason == ReasonBusy || reason == ReasonPriority {
		if ts := inst.actionTarget; ts != nil && ts.actor != nil {
			o.Detail = ts.actor.rule.Name
		}
	}
	if reason == ReasonTokens || reason == ReasonDeadMan || reason == ReasonLease || reason == ReasonCorrelated || reason == ReasonMutedByRule {
		o.Detail = inst.refusalDetail
	}
	m.outbox.emit(o)
	inst.refusalCount = 0
}

// emitDryRunRefusal reports, for a rule in dry-run mode, why its action would have been refused if it were real.
func (m *stateMachine) emitDryRunRefusal(now Uptime, inst *ruleInstance, r Reason) {
	if r == inst.refusal && (len(inst.rule.edgeCounters) == 0 || timeSince(now, inst.reportedAt) < refusalRepeatInterval) {
		return
	}
	inst.refusal, inst.reportedAt, inst.refusalCount = r, now, 0
	m.outbox.emit(Outcome{
		Kind: Observed, Reason: r, Rule: inst.rule.Name, Target: inst.target,
		Action: inst.currentStep().text, At: now, Facts: inst.input.readings,
	})
}

// recordDryRun reports the action that the rule would have taken, and advances the instance as if it had acted. The action
// counts only against the rule's own rate limit.
func (m *stateMachine) recordDryRun(now Uptime, inst *ruleInstance, r Reason) {
	inst.withdrawProposal()
	o := Outcome{
		Kind: Observed, Reason: r, Rule: inst.rule.Name, Target: inst.target, Action: inst.currentStep().text,
		At: now, Sensed: inst.input.newestReadingAt, Facts: inst.input.readings,
	}
	if r == ReasonStaged {
		o.Detail = inst.refusalDetail
		inst.reaction.awaitsStage = inst.currentStep().isReaction && !inst.shared.rollout.Whole
	}
	if run := (dryRun{o.Action, o.Detail, r}); run != inst.lastDryRun || len(inst.rule.edgeCounters) > 0 {
		inst.lastDryRun = run // a level-triggered rule emits once per incident
		m.outbox.emit(o)
	}
	if l := inst.rule.limit; l.N > 0 {
		inst.shared.spent.spend(l, now)
	}
	inst.pendingEdges, inst.effectChecked, inst.actionPersists, inst.lastAction = 0, true, false, now
	inst.enterState(now, StateCooling)
	m.queue.queueEvaluation(inst)
}

// skipEmptyStep passes over the step of a rule that has neither an allowed action nor a notification.
func (m *stateMachine) skipEmptyStep(now Uptime, inst *ruleInstance) {
	inst.withdrawProposal()
	inst.lastAction, inst.pendingEdges, inst.actionPersists = now, 0, true
	inst.enterState(now, StateCooling)
	m.queue.queueEvaluation(inst)
}

// skipAbsentTarget skips an action whose app, copy or unit is not on this host, and reports that once. The skip does not count
// against any rate limit. The rule still moves on to its next action at the usual pace, since that one may have a target
// here.
func (m *stateMachine) skipAbsentTarget(now Uptime, inst *ruleInstance) {
	inst.withdrawProposal()
	if inst.refusal != ReasonAbsent {
		m.outbox.emit(Outcome{
			Kind: Suppressed, Reason: ReasonAbsent, Rule: inst.rule.Name, Target: inst.target,
			Action: inst.currentStep().text, At: now, Facts: inst.input.readings,
		})
	}
	inst.refusal, inst.lastAction, inst.pendingEdges = ReasonAbsent, now, 0
	inst.effectChecked, inst.actionPersists, inst.onTrial = len(inst.rule.edgeCounters) > 0, false, false
	inst.enterState(now, StateCooling)
	m.queue.queueEvaluation(inst)
}
