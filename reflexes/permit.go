package reflexes

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
)

// SafeguardInputs holds the outside information that the engine needs to allow an action: freezes, leases, the leader's answer,
// and what other hosts are doing. The caller fills it in just before each action. The zero value allows actions that affect
// only this host's copies.
type SafeguardInputs struct {
	Frozen     bool     // the whole mesh is frozen
	FrozenApps []string // apps that are frozen
	Hard       bool     // the freeze is hard: it also blocks restarts of copies on their own host
	SameRule   int      // number of hosts, including this one, on which the rule tried to act in the last minute
	GateShut   bool     // too many hosts look unhealthy from here, so mesh-wide actions are blocked
	Needless   bool     // the action's goal is already met, or under way
	// Permitted allows a mesh-wide action to be attempted. The leader still has the final say, and is asked as part of the
	// action.
	Permitted bool
	// NoToken is set if the leader denied the last request. If neither this nor Permitted is set, the leader is unreachable.
	NoToken bool
	AskAt   Uptime // when the leader will be asked again, if Permitted is false
	Lacks   string // explains why the leader has not approved the action or granted its lease
	Asking  bool   // a request for the IP address's lease is in flight, so report no refusal yet
	Leased  bool   // this host holds the lease on the IP address that the action would claim
	Staged  string // for a mesh-wide action: why the rule is not in force on this host; "" if it is
	Scarce  bool   // acting would leave too few ready copies
	// Listening is set while this host waits to hear whether other hosts also plan to stop a ready copy. The wait keeps them
	// from stopping too many at once.
	Listening bool
	Absent    bool // the action is on an app or a copy that this host does not have
	Repair    bool // the action is a local repair, which needs no approval of the leader
	FewHosts  bool // fewer than MinHostsForTurns hosts have something that the rule can act on
	// NotHere is the reason why this host leaves the action of a rule with once = true to the leader, or omits it.
	NotHere Reason

	Others      []PeerActionProgress // how far other hosts have got with the same rule, as they have announced it
	JustStarted bool                 // this agent has just started, and may not have heard yet what other hosts plan to do
	CutOff      bool                 // this host can reach no other host, so it cannot know what they plan to do
}

// PermittedAction is a permitted action. It is already recorded and charged to the limits, whether
// or not it completes.
type PermittedAction struct {
	ID      ActionID
	Rule    string
	Target  Target // the rule's target
	On      Target // the action's target
	Tell    []intent.Action
	Do      intent.Action // the action that changes something; its Op is "" if the step only notifies
	Class   ActionClass
	Durable bool   // the action's journal record must be on disk before the action begins
	Stage   uint64 // identifies the staged rollout of the rule's version (Staging.ID)
	Chain   string // comma-separated rules that triggered one another, ending with the rule that acts now
	Sensed  Uptime // when the triggering reading was taken
	Facts   []Reading
	Absent  bool // the target is not on this host, so send the notifications and do nothing else
	// LocalRepair is set if the rule has an administrator's consent to its commands and units.
	LocalRepair bool
	Reaction    bool // the step only runs commands or notifies, on a single event
	Once        bool // the mesh must store the action before it begins; see once.go
	// Sequence has the actions of a nested list, to be performed in order instead of Do. It is nil for other steps.
	Sequence []StepAction
}

// proposedActionID is a placeholder for the ID of an action that is not permitted yet.
const proposedActionID ActionID = 1<<64 - 1

// proposeAction adds a rule's next action to those that Engine.Step returns, if this host's limits allow it.
func (e *Engine) proposeAction(now Uptime, inst *ruleInstance) {
	if !inst.wantsToAct() || inst.proposalID != 0 || inst.dropped {
		return
	}

	step := inst.currentStep()
	ts := e.targets.state(step.resolveActionTarget(inst.target))
	inst.actionTarget = ts
	if len(inst.rule.edgeCounters) == 0 || inst.refusal == ReasonNone {
		inst.input.captureReadings(now)
	}

	r, retry := e.safeguards.checkLocalLimits(now, inst, ts)
	if r == ReasonBusy && ts.actor != nil && ts.actor.state != StateActing {
		r = ReasonPriority
	}
	if r != ReasonNone {
		e.machine.refuseAction(now, inst, r, retry)
		return
	}

	e.lastProposalID++
	inst.proposalID, inst.proposedAt = e.lastProposalID, now
	if step.locksTarget() {
		ts.activeAction, ts.actor = proposedActionID, inst
	}
	e.firings = append(e.firings, Firing{
		Rule: inst.rule.Name, Target: inst.target, On: ts.target, Rung: step, Class: step.op.class,
		Facts: inst.input.readings, Sensed: inst.input.newestReadingAt, Stage: inst.shared.rollout.ID, Dry: inst.isDryRun(), id: inst.proposalID, inst: inst,
		Held: inst.shared.turn.held && !inst.shared.turn.granted, Awaited: inst.shared.turn.awaited, LocalRepair: inst.rule.LocalRepair, Once: inst.rule.Once,
	})
}

// Permit makes the final decision on a proposed action. Call it just before the action, on the goroutine that performs or
// dispatches it. An allowed action is counted against the rate limits and gets a journal record. The caller must write that
// record, perform the action, and call Done. A refused action is proposed again later.
func (e *Engine) Permit(now Uptime, proposal Firing, inputs SafeguardInputs) (PermittedAction, bool) {
	now = e.advanceClock(now)
	inst := proposal.inst
	if inst == nil || inst.dropped || inst.proposalID != proposal.id || !inst.wantsToAct() {
		e.outbox.emit(Outcome{Kind: Suppressed, Reason: ReasonGone, Rule: proposal.Rule, Target: proposal.Target, At: now, Action: proposal.Rung.String()})
		return PermittedAction{}, false
	}

	if inputs.NotHere != ReasonNone {
		e.machine.leaveToLeader(now, inst, inputs.NotHere)
		e.evaluate(now)
		return PermittedAction{}, false
	}

	step, ts := inst.currentStep(), inst.actionTarget
	reason, retry := inst.recheckCondition(now)
	if reason == ReasonNone {
		reason, retry = e.safeguards.checkLocalLimits(now, inst, ts)
	}

	staged := inst.reasonNotYetInForce()
	if staged == "" && step.op.class == ClassB {
		staged = inputs.Staged
	}
	if step.unit != "" && reason == ReasonNone {
		switch inst.input.lacksUnit(step.unit) {
		case expr.True:
			inputs.Absent = true
		case expr.Unknown:
			reason, retry = ReasonUnknown, now+time.Second
		}
	}
	inst.targetAbsent = inputs.Absent
	switch {
	case reason == ReasonNone && step.isEmpty():
		e.machine.skipEmptyStep(now, inst)
		e.evaluate(now)
		return PermittedAction{}, false
	case reason == ReasonNone && staged != "":
		reason, inst.refusalDetail = ReasonStaged, staged
		if step.isStaggeredAcrossHosts() && !inputs.Absent {
			// The rule is not rolled out to this host yet. Still tell the other hosts that it fires here, so that they
			// notice a widespread problem and do not all act at once.
			e.safeguards.announceIntentToAct(now, inst.shared)
		}
	case reason == ReasonNone && inputs.Absent && len(step.Tell) == 0 && !inst.rule.Observe:
		e.machine.skipAbsentTarget(now, inst)
		e.evaluate(now)
		return PermittedAction{}, false
	case reason == ReasonNone && !inputs.Absent:
		e.machine.recordIfActionWorked(now, inst)
		reason = e.safeguards.checkMeshSafeguards(now, inst, inputs)
		retry = now + time.Second
		switch reason {
		case ReasonTokens, ReasonDeadMan:
			inst.refusalDetail, retry = inputs.Lacks, max(retry, inputs.AskAt)
		case ReasonLease:
			inst.refusalDetail = inputs.Lacks
		}
	}

	switch {
	case inst.rule.Observe, staged != "":
		e.machine.recordDryRun(now, inst, reason)
		e.evaluate(now)
		return PermittedAction{}, false
	case reason != ReasonNone:
		e.machine.refuseAction(now, inst, reason, retry)
		e.agenda.queueEvaluation(inst)
		e.evaluate(now)
		return PermittedAction{}, false
	}

	act := e.startAction(now, inst, ts, step)
	e.agenda.schedule(now, inst)
	e.agenda.updateWakeTime(now)
	return act, true
}

// TakeLeaseRequest reports whether, since the last call, a rule could not claim an IP address only because this host lacks the lease
// on it. The caller should then request the lease.
func (e *Engine) TakeLeaseRequest() bool {
	unleased := e.safeguards.requests.lease
	e.safeguards.requests.lease = false
	return unleased
}

// OnLeaseAcquired notifies the engine that the lease for a rule's action has arrived.
func (e *Engine) OnLeaseAcquired(now Uptime, rule string, t Target) {
	now = e.advanceClock(now)
	if inst := e.rules.instances[instanceKey{rule, t}]; inst != nil && inst.wantsToAct() && inst.proposalID == 0 && inst.currentStep().op.leased {
		inst.retryAt = min(inst.retryAt, now)
		e.agenda.queueEvaluation(inst)
	}
	e.evaluate(now)
}

// OnLeaseLost notifies the engine that this host has lost the lease on an address that a rule had claimed. If the rule is still
// active, it tries to claim the address again.
func (e *Engine) OnLeaseLost(now Uptime, rule string, t Target) {
	now = e.advanceClock(now)
	if inst := e.rules.instances[instanceKey{rule, t}]; inst != nil && inst.actionLastsWholeIncident() && inst.currentStep().op.leased {
		inst.actionPersists, inst.effectChecked = false, true // losing the claimed address does not count as an ineffective action
		e.machine.fireAgain(now, inst)
	}
	e.evaluate(now)
}

// startAction counts a permitted action against the limits, journals it, and moves the instance to StateActing.
func (e *Engine) startAction(now Uptime, inst *ruleInstance, ts *targetState, step *Rung) PermittedAction {
	e.lastActionID++
	rec := JournalRecord{
		Kind: RecordIntent, Act: e.lastActionID, At: now, Boot: e.config.Boot, Class: step.op.class,
		Rule: inst.rule.Name, Hash: inst.rule.Hash, Target: inst.target, On: ts.target,
		Action: step.text, Rung: inst.step, Durable: step.op.durable, Revives: step.restartsExitedCopy, Leased: step.op.leased, Facts: inst.input.readings,
	}
	rec.Chain = e.journal.causeChain(inst.triggerCause(now))

	before := stateBeforeAction{
		onTrial: inst.onTrial, pendingEdges: inst.pendingEdges, refusal: inst.refusal, refusalCount: inst.refusalCount, reaction: inst.reaction,
		streak: ts.streak, nextAllowed: ts.nextAllowed, lastAction: ts.lastAction, healthySince: ts.healthySince,
	}
	e.safeguards.countActionAgainstLimits(now, inst, ts, step)
	if step.locksTarget() {
		ts.activeAction, ts.actor = e.lastActionID, inst
	}
	action := runningAction{startRecord: rec, sensedAt: inst.input.newestReadingAt, inst: inst, target: ts, before: before}
	if step.isReaction {
		inst.beginReaction(now)
		action.pace, action.startRecord.On = inst.shared.pace, Target{}
	}
	e.journal.add(e.running.add(action))

	inst.proposalID, inst.pendingEdges, inst.effectChecked = 0, 0, false
	inst.actionPersists = false
	if step.isStaggeredAcrossHosts() && !inst.targetAbsent {
		if !inst.onTrial && now >= inst.shared.turn.exemptUntil {
			inst.trialStart = now
		}
		inst.onTrial, inst.shared.turn.granted = true, inst.shared.turn.joined && now >= inst.shared.turn.exemptUntil
	}
	inst.refusal, inst.refusalCount, inst.retryAt = ReasonNone, 0, 0
	inst.enterState(now, StateActing)

	e.outbox.emit(Outcome{
		Kind: Fired, Rule: inst.rule.Name, Target: inst.target, Action: step.text,
		Act: e.lastActionID, At: now, Sensed: inst.input.newestReadingAt, Facts: inst.input.readings,
	})
	return PermittedAction{
		ID: e.lastActionID, Rule: inst.rule.Name, Target: inst.target, On: ts.target, Tell: step.Tell, Do: step.Do,
		Class: step.op.class, Durable: step.op.durable, Stage: inst.shared.rollout.ID, Sensed: inst.input.newestReadingAt, Facts: inst.input.readings,
		Chain: rec.CauseChainWithRule(), Absent: inst.targetAbsent, LocalRepair: inst.rule.LocalRepair, Reaction: step.isReaction,
		Sequence: inst.sequenceOf(step), Once: inst.rule.Once,
	}
}

// sequenceOf returns the actions of a nested list, without those on units that this host lacks.
func (inst *ruleInstance) sequenceOf(step *Rung) []StepAction {
	if step.parts == nil {
		return nil
	}
	return slices.DeleteFunc(step.Actions(inst.target), func(a StepAction) bool {
		return a.On.Scope == ScopeUnit && inst.input.lacksUnit(a.On.Name) != expr.False
	})
}

// RecentlyFiringRules returns the rules that took or tried to take a disruptive action on this host within the last minute. Hosts exchange
// these lists to detect that the same rule is firing on many hosts.
func (e *Engine) RecentlyFiringRules(now Uptime) []string {
	var out []string
	for _, s := range e.rules.list {
		if s.wantedAt != unset && now-s.wantedAt < time.Minute {
			out = append(out, s.rule.Name)
		}
	}
	return out
}

// ShouldAnnounceFiringRules reports whether the caller should now tell the other hosts which rules are firing here. The call clears that
// request.
func (e *Engine) ShouldAnnounceFiringRules() bool {
	due := e.safeguards.requests.announce
	e.safeguards.requests.announce = false
	return due
}

// Reset returns a rule to its initial state for one target, at an operator's request. It also clears the back-off of the
// object that the rule acts on, and the count of restarts that the rule reads.
func (e *Engine) Reset(now Uptime, rule string, t Target) bool {
	now = e.advanceClock(now)
	inst := e.rules.instances[instanceKey{rule, t}]
	if inst == nil || inst.state == StateActing {
		return false
	}
	if inst.actionTarget != nil {
		inst.actionTarget.streak, inst.actionTarget.nextAllowed = 0, 0
	}
	e.forgetUnitRestarts(inst)
	e.machine.reset(now, inst)
	e.evaluate(now)
	return true
}
