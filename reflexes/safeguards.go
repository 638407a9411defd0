package reflexes

import (
	"slices"
	"time"
)

// safeguards decides whether an action may run, given the limits of this host and of the mesh. It also counts the actions
// that run against the rate limits.
type safeguards struct {
	journal *journal
	targets *actionTargetTable
	guard   *falseAlarmGuard
	rules   *ruleSet

	mutes       muteTable
	hostActions rateWindow // the recent actions that count against hostLimit
	requests    pendingRequests
}

// pendingRequests lists the messages that the engine needs its caller to send, since the engine does no I/O itself.
type pendingRequests struct {
	announce bool // tell the other hosts which rules are firing here; see Engine.ShouldAnnounceFiringRules
	lease    bool // request a lease on the IP address that a rule needs to claim; see Engine.TakeLeaseRequest
}

// checkLocalLimits checks an action against this host's own limits. It returns the reason of a
// refusal and the time to retry.
func (sg *safeguards) checkLocalLimits(now Uptime, inst *ruleInstance, ts *targetState) (Reason, Uptime) {
	step := inst.currentStep()
	if r := sg.journal.checkCauseMayTriggerRule(inst, inst.triggerCause(now)); r != ReasonNone {
		return r, now + settleTime
	}
	if r, until := sg.mutes.findActiveMute(now, inst, ts.target); r != ReasonNone {
		return r, until
	}
	if rule := sg.findMutingRule(now, inst); rule != "" {
		inst.refusalDetail = rule
		return ReasonMutedByRule, now + settleTime
	}

	if settled := inst.lastEdgeAt + inst.rule.holdFor; inst.lastEdgeAt != unset && now < settled {
		return ReasonUnsettled, settled
	}
	if inst.lastAction != unset && now < inst.lastAction+inst.rule.cooldown {
		return ReasonCooldown, inst.lastAction + inst.rule.cooldown
	}
	if l := inst.rule.limit; l.N > 0 && inst.countsAgainstRuleLimit() {
		if at := inst.shared.spent.nextAllowedAt(l); at > now {
			return ReasonLimit, at
		}
	}

	if step.isReaction {
		return inst.checkReactionPace(now)
	}
	// Notifications and address claims are harmless, so they skip the back-off and the per-host rate limit.
	if !step.locksTarget() {
		return ReasonNone, 0
	}
	if r, until := sg.targets.checkActionBlocked(now, inst, ts); r != ReasonNone {
		return r, until
	}
	if !step.restartsExitedCopy {
		if at := sg.hostActions.nextAllowedAt(hostLimit); at > now {
			return ReasonHostLimit, at
		}
	}
	return ReasonNone, 0
}

// checkMeshSafeguards checks an action against the safeguards of the mesh.
func (sg *safeguards) checkMeshSafeguards(now Uptime, inst *ruleInstance, inputs SafeguardInputs) Reason {
	step := inst.currentStep()
	if step.op.class == ClassTell {
		return ReasonNone
	}
	frozen := inputs.Frozen || slices.Contains(inputs.FrozenApps, inst.actionTarget.target.app()) && inst.actionTarget.target.app() != ""
	switch {
	case frozen && (inputs.Hard || !step.restartsExitedCopy):
		return ReasonFrozen
	case step.restartsExitedCopy:
		return ReasonNone // restarting an exited copy disturbs nothing
	case step.stopsExitedCopy && !inputs.Scarce && !inputs.Listening:
		return ReasonNone
	case step.once && step.op.class == ClassA:
		return ReasonNone
	case step.op.leased, step.once:
		return sg.checkMeshWidePreconditions(now, inst, inputs)
	}

	// A rule in observe mode reports what would block its action. It does not announce the action, so no other host waits
	// for it.
	turn := &inst.shared.turn
	if !inst.rule.Observe && !inputs.Needless {
		sg.announceIntentToAct(now, inst.shared)
	}
	turn.applyPeerProgress(inst, inputs)
	if why := turn.refuseIfFailedElsewhere(inst, inputs.Others); why != ReasonNone && !inputs.Needless {
		return why
	}

	if inputs.Scarce {
		return ReasonDisruption
	}
	if step.op.class == ClassB {
		if why := sg.checkMeshWidePreconditions(now, inst, inputs); why != ReasonNone {
			return why
		}
	}
	if inst.rule.Observe {
		return ReasonNone
	}

	if why := turn.joinAndCheckMayAct(now, inst, inputs); why != ReasonNone {
		return why
	}
	// Too few hosts for turns need not hear each other. Right after an apply, they do not know their number yet.
	alone := inputs.Repair && inputs.FewHosts && now >= inst.shared.loadedAt+announcementWait
	if inputs.Listening || step.op.class == ClassB && !alone && now < inst.shared.wantedSince+announcementWait {
		return ReasonListening
	}
	return ReasonNone
}

// checkMeshWidePreconditions makes the extra checks for an action that can affect other hosts. This host must not have
// stalled recently. Not too many hosts may look unhealthy. The leader must approve the action, or grant the lease if the
// action claims an address. Local repairs skip these checks, because they must work on a host that is cut
// off.
func (sg *safeguards) checkMeshWidePreconditions(now Uptime, inst *ruleInstance, inputs SafeguardInputs) Reason {
	switch {
	case inputs.Repair:
		return ReasonNone
	case now < sg.guard.distrustPeersUntil && !inst.isExemptFromMeshHealthChecks():
		return ReasonDoubt
	case inputs.GateShut && !inst.isExemptFromMeshHealthChecks():
		return ReasonGate
	case inputs.Needless:
		return ReasonNeedless
	case inst.rule.Observe:
		return ReasonNone // a dry run needs no permit
	case inst.currentStep().op.leased:
		return sg.checkLease(inputs)
	case now < inst.shared.wantedSince+announcementWait:
		// The action must first wait to hear from other hosts anyway. Check the leader's approval only after that, since a leader may be reachable by then.
		return ReasonNone
	}
	return checkLeaderApproval(inputs)
}

// isExemptFromMeshHealthChecks reports whether the rule claims an IP address, and its condition reads nothing about other hosts. The lease
// proves that the address is free. So such a claim is safe even after this host has stalled, or while many hosts look
// unhealthy.
func (inst *ruleInstance) isExemptFromMeshHealthChecks() bool {
	return inst.currentStep().op.leased && !slices.ContainsFunc(inst.rule.reads, isAboutOtherHosts)
}

// checkLease checks that this host holds the lease on the address that an action claims. If not, it flags that the lease
// must be requested. A claim needs no other approval from the leader. Run this check last, so that no lease is requested for
// an action that is blocked anyway.
func (sg *safeguards) checkLease(inputs SafeguardInputs) Reason {
	switch {
	case inputs.Leased:
		return ReasonNone
	case inputs.Asking:
		sg.requests.lease = true
		return ReasonAsking
	}
	sg.requests.lease = true
	return ReasonLease
}

// checkLeaderApproval blocks a mesh-wide action if the leader is unreachable, or has recently refused it.
func checkLeaderApproval(inputs SafeguardInputs) Reason {
	switch {
	case inputs.Permitted:
		return ReasonNone
	case inputs.NoToken:
		return ReasonTokens
	}
	return ReasonDeadMan
}

// announceIntentToAct records that a rule wants a disruptive action.
func (sg *safeguards) announceIntentToAct(now Uptime, s *ruleState) {
	if s.wantedAt == unset || now-s.wantedAt >= time.Minute {
		s.wantedSince = now
	}
	s.wantedAt = now
	if s.announcedAt == unset || now-s.announcedAt >= announceInterval {
		s.announcedAt, sg.requests.announce = now, true
	}
}

// countActionAgainstLimits counts an action against the rule's limit, the host's limit and the target's back-off.
func (sg *safeguards) countActionAgainstLimits(now Uptime, inst *ruleInstance, ts *targetState, step *Rung) {
	if l := inst.rule.limit; l.N > 0 && inst.countsAgainstRuleLimit() {
		inst.shared.spent.spend(l, now)
	}
	if !step.locksTarget() {
		return
	}
	if !step.restartsExitedCopy {
		sg.hostActions.spend(hostLimit, now)
	}
	ts.countAction(now, sg.targets.seed)
}
