package reflexes

import (
	"slices"
	"time"
)

// safeguards checks actions against the limits of the host and of the mesh, and
// charges the permitted ones.
type safeguards struct {
	journal *journal
	targets *targetTable
	guard   *selfDoubtGuard

	mutes       muteTable
	hostActions rateWindow // the recent actions that count against hostLimit
	requests    pendingRequests
}

// pendingRequests flags the requests that the engine's caller has yet to send for pending actions.
type pendingRequests struct {
	announce bool // tell the other hosts which rules want to act; see Engine.AnnounceDue
	lease    bool // request the lease that an action is waiting for; see Engine.Unleased
}

// checkLocalLimits checks an action against this host's own limits. It returns the reason of a
// refusal and the time to retry.
func (sg *safeguards) checkLocalLimits(now Boot, inst *ruleInstance, ts *targetState) (Reason, Boot) {
	step := inst.currentStep()
	if r := sg.journal.checkCauseMayTriggerRule(inst, inst.cause(now)); r != ReasonNone {
		return r, now + settleTime
	}
	if r, until := sg.mutes.find(now, inst, ts.target); r != ReasonNone {
		return r, until
	}

	if inst.lastAction != unset && now < inst.lastAction+inst.rule.cooldown {
		return ReasonCooldown, inst.lastAction + inst.rule.cooldown
	}
	if l := inst.rule.limit; l.N > 0 {
		if at := inst.shared.spent.nextAllowed(l); at > now {
			return ReasonLimit, at
		}
	}

	// The back-off and the host's limit apply only to actions that disturb their target.
	if !step.needsExclusiveTarget() {
		return ReasonNone, 0
	}
	if r, until := sg.targets.checkBlocked(now, inst, ts); r != ReasonNone {
		return r, until
	}
	if !step.restartsExitedCopy {
		if at := sg.hostActions.nextAllowed(hostLimit); at > now {
			return ReasonHostLimit, at
		}
	}
	return ReasonNone, 0
}

// checkMeshSafeguards checks an action against the safeguards of the mesh.
func (sg *safeguards) checkMeshSafeguards(now Boot, inst *ruleInstance, a Authority) Reason {
	step := inst.currentStep()
	if step.op.class == ClassTell {
		return ReasonNone
	}
	frozen := a.Frozen || slices.Contains(a.FrozenApps, inst.actionTarget.target.app()) && inst.actionTarget.target.app() != ""
	switch {
	case frozen && (a.Hard || !step.restartsExitedCopy):
		return ReasonFrozen
	case step.restartsExitedCopy:
		return ReasonNone // restarting an exited copy disturbs nothing
	case step.op.leased:
		return sg.checkMeshWidePreconditions(now, inst, a)
	}

	// A rule in observe mode reports what would block its action. It does not announce the action, so no other host waits
	// for it.
	turn := &inst.shared.turn
	if !inst.rule.Observe && !a.Needless {
		sg.noteDisruptiveActionWanted(now, inst.shared)
	}
	turn.applyOtherHostsPhases(inst, a)
	if why := turn.refuseIfFailedElsewhere(inst, a.Others); why != ReasonNone && !a.Needless {
		return why
	}

	if a.Scarce {
		return ReasonDisruption
	}
	if step.op.class == ClassB {
		if why := sg.checkMeshWidePreconditions(now, inst, a); why != ReasonNone {
			return why
		}
	}
	if inst.rule.Observe {
		return ReasonNone
	}

	if why := turn.joinQueueAndCheckTurn(now, inst, a); why != ReasonNone {
		return why
	}
	if a.Listening || step.op.class == ClassB && now < inst.shared.wantedSince+announcementWait {
		return ReasonListening
	}
	return ReasonNone
}

// checkMeshWidePreconditions checks the extra conditions of a mesh-wide action: the host was not paused recently, the failure gate is
// open, and the action has the leader's permit or its lease. A local repair needs none of these, because it must work on a
// host that is cut off.
func (sg *safeguards) checkMeshWidePreconditions(now Boot, inst *ruleInstance, a Authority) Reason {
	switch {
	case a.Repair:
		return ReasonNone
	case now < sg.guard.doubtUntil && !inst.needsOnlyLease():
		return ReasonDoubt
	case a.GateShut && !inst.needsOnlyLease():
		return ReasonGate
	case a.Needless:
		return ReasonNeedless
	case inst.rule.Observe:
		return ReasonNone // a dry run needs no permit
	case inst.currentStep().op.leased:
		return sg.checkLease(a)
	case now < inst.shared.wantedSince+announcementWait:
		return ReasonNone // check the permit after the wait for other hosts; a leader may answer by then
	}
	return checkPermit(a)
}

// needsOnlyLease reports whether the action needs a lease, and its rule reads nothing about other hosts. Such an action is
// blocked neither after a pause of this host nor by the failure gate. Both guard against a wrong view of other hosts,
// whereas the lease already proves that the claimed address is free.
func (inst *ruleInstance) needsOnlyLease() bool {
	return inst.currentStep().op.leased && !slices.ContainsFunc(inst.rule.reads, isAboutOtherHosts)
}

// checkLease checks that this host holds the lease that an action needs, and otherwise has the caller request it. The lease
// takes the place of the leader's permit. This check comes last, so that no lease is requested for an action that is blocked
// anyway.
func (sg *safeguards) checkLease(a Authority) Reason {
	switch {
	case a.Leased:
		return ReasonNone
	case a.Asking:
		sg.requests.lease = true
		return ReasonAsking
	}
	sg.requests.lease = true
	return ReasonLease
}

// checkPermit checks whether a mesh-wide action may ask for its permit.
func checkPermit(a Authority) Reason {
	switch {
	case a.Permitted:
		return ReasonNone
	case a.NoToken:
		return ReasonTokens
	}
	return ReasonDeadMan
}

// noteDisruptiveActionWanted records that a rule wants a disruptive action.
func (sg *safeguards) noteDisruptiveActionWanted(now Boot, s *ruleState) {
	if s.wantedAt == unset || now-s.wantedAt >= time.Minute {
		s.wantedSince = now
	}
	s.wantedAt = now
	if s.announcedAt == unset || now-s.announcedAt >= announceInterval {
		s.announcedAt, sg.requests.announce = now, true
	}
}

// countActionAgainstLimits counts an action against the rule's limit, the host's limit and the target's back-off.
func (sg *safeguards) countActionAgainstLimits(now Boot, s *ruleState, ts *targetState, step *Rung) {
	if s != nil && s.rule.limit.N > 0 {
		s.spent.spend(s.rule.limit, now)
	}
	if !step.needsExclusiveTarget() {
		return
	}
	if !step.restartsExitedCopy {
		sg.hostActions.spend(hostLimit, now)
	}
	ts.countAction(now, sg.targets.seed)
}
