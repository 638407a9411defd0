package reflexes

import (
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Authority holds the outside information that the engine needs to allow an action: freezes, leases, the leader's answer,
// and what other hosts are doing. The caller fills it in just before each action. The zero value allows actions that affect
// only this host's copies.
type Authority struct {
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
	AskAt   Boot   // when the leader will be asked again, if Permitted is false
	Lacks   string // explains why the leader has not approved the action or granted its lease
	Asking  bool   // a request for the IP address's lease is in flight, so report no refusal yet
	Leased  bool   // this host holds the lease on the IP address that the action would claim
	Staged  string // for a mesh-wide action: why the rule is not in force on this host; "" if it is
	Scarce  bool   // acting would leave too few ready copies
	// Listening is set while this host waits to hear whether other hosts also plan to stop a ready copy. The wait keeps them
	// from stopping too many at once.
	Listening bool
	Absent    bool // the action is on an app or a copy that this host does not have
	Repair    bool // the host's local_repairs setting allows this action without the leader's approval

	Others      []HostPhase // how far other hosts have got with the same rule, as they have announced it
	JustStarted bool        // this agent has just started, and may not have heard yet what other hosts plan to do
	CutOff      bool        // this host can reach no other host, so it cannot know what they plan to do
}

// Act is a permitted action. It is already recorded and charged to the limits, whether
// or not it completes.
type Act struct {
	ID      ActID
	Rule    string
	Target  Target // the rule's target
	On      Target // the action's target
	Tell    []intent.Action
	Do      intent.Action // the action that changes something; its Op is "" if the step only notifies
	Class   Class
	Durable bool   // the action's journal record must be on disk before the action begins
	Stage   uint64 // identifies the staged rollout of the rule's version (Staging.ID)
	Chain   string // comma-separated rules that triggered one another, ending with the rule that acts now
	Sensed  Boot   // when the triggering sensor reading was taken
	Facts   []Fact
	Absent  bool // the target is not on this host, so send the notifications and do nothing else
}

// proposedActID is a placeholder for the ID of an action that is not permitted yet.
const proposedActID ActID = 1<<64 - 1

// proposeAction adds a rule's next action to those that Engine.Step returns, if this host's limits allow it.
func (e *Engine) proposeAction(now Boot, inst *ruleInstance) {
	if !inst.wantsToAct() || inst.proposalID != 0 || inst.dropped {
		return
	}

	step := inst.currentStep()
	ts := e.targets.state(step.targetFor(inst.target))
	inst.actionTarget = ts
	if len(inst.rule.edgeCounters) == 0 || inst.refusal == ReasonNone {
		inst.view.captureFacts(now)
	}

	r, retry := e.safeguards.checkLocalLimits(now, inst, ts)
	if r == ReasonBusy && ts.actor != nil && ts.actor.state != StateActing {
		r = ReasonPriority
	}
	if r != ReasonNone {
		e.machine.refuse(now, inst, r, retry)
		return
	}

	e.proposals++
	inst.proposalID, inst.proposedAt = e.proposals, now
	if step.needsExclusiveTarget() {
		ts.activeAction, ts.actor = proposedActID, inst
	}
	e.firings = append(e.firings, Firing{
		Rule: inst.rule.Name, Target: inst.target, On: ts.target, Rung: step, Class: step.op.class,
		Facts: inst.view.facts, Sensed: inst.view.sensed, Stage: inst.shared.stage.ID, Dry: inst.isDryRun(), id: inst.proposalID, inst: inst,
		Held: inst.shared.turn.held && !inst.shared.turn.granted, Awaited: inst.shared.turn.awaited,
	})
}

// Permit makes the final decision on a proposed action. Call it just before the action, on the goroutine that performs or
// dispatches it. An allowed action is counted against the rate limits and gets a journal record. The caller must write that
// record, perform the action, and call Done. A refused action is proposed again later.
func (e *Engine) Permit(now Boot, f Firing, a Authority) (Act, bool) {
	now = e.advanceClock(now)
	inst := f.inst
	if inst == nil || inst.dropped || inst.proposalID != f.id || !inst.wantsToAct() {
		e.outbox.emit(Outcome{Kind: Suppressed, Reason: ReasonGone, Rule: f.Rule, Target: f.Target, At: now, Action: f.Rung.String()})
		return Act{}, false
	}

	step, ts := inst.currentStep(), inst.actionTarget
	r, retry := inst.recheckCondition(now)
	if r == ReasonNone {
		r, retry = e.safeguards.checkLocalLimits(now, inst, ts)
	}

	staged := inst.reasonNotYetInForce()
	if staged == "" && step.op.class == ClassB {
		staged = a.Staged
	}
	inst.targetAbsent = a.Absent
	switch {
	case r == ReasonNone && staged != "":
		r, inst.refusalDetail = ReasonStaged, staged
		if step.needsTurnAmongHosts() && !a.Absent {
			// The rule is not rolled out to this host yet. Still tell the other hosts that it fires here, so that they
			// notice a widespread problem and do not all act at once.
			e.safeguards.noteDisruptiveActionWanted(now, inst.shared)
		}
	case r == ReasonNone && a.Absent && len(step.Tell) == 0 && !inst.rule.Observe:
		e.machine.skipAbsentTarget(now, inst)
		e.evaluate(now)
		return Act{}, false
	case r == ReasonNone && !a.Absent:
		e.machine.endActionTrialIfHelped(now, inst)
		r = e.safeguards.checkMeshSafeguards(now, inst, a)
		retry = now + time.Second
		switch r {
		case ReasonTokens, ReasonDeadMan:
			inst.refusalDetail, retry = a.Lacks, max(retry, a.AskAt)
		case ReasonLease:
			inst.refusalDetail = a.Lacks
		}
	}

	switch {
	case inst.rule.Observe, staged != "":
		e.machine.recordDryRun(now, inst, r)
		e.evaluate(now)
		return Act{}, false
	case r != ReasonNone:
		e.machine.refuse(now, inst, r, retry)
		e.agenda.queueEvaluation(inst)
		e.evaluate(now)
		return Act{}, false
	}

	act := e.startAction(now, inst, ts, step)
	e.agenda.schedule(now, inst)
	e.agenda.updateNextStep(now)
	return act, true
}

// Unleased reports whether, since the last call, a rule could not claim an IP address only because this host lacks the lease
// on it. The caller should then request the lease.
func (e *Engine) Unleased() bool {
	unleased := e.safeguards.requests.lease
	e.safeguards.requests.lease = false
	return unleased
}

// Leased notifies the engine that the lease for a rule's action has arrived.
func (e *Engine) Leased(now Boot, rule string, t Target) {
	now = e.advanceClock(now)
	if inst := e.rules.instances[instanceKey{rule, t}]; inst != nil && inst.wantsToAct() && inst.proposalID == 0 && inst.currentStep().op.leased {
		inst.retryAt = min(inst.retryAt, now)
		e.agenda.queueEvaluation(inst)
	}
	e.evaluate(now)
}

// Lapsed notifies the engine that this host has lost the lease on an address that a rule had claimed. If the rule is still
// active, it tries to claim the address again.
func (e *Engine) Lapsed(now Boot, rule string, t Target) {
	now = e.advanceClock(now)
	if inst := e.rules.instances[instanceKey{rule, t}]; inst != nil && inst.actionLastsWholeIncident() && inst.currentStep().op.leased {
		inst.actionLasts, inst.effectChecked = false, true // losing the claimed address does not count as an ineffective action
		e.machine.fireAgain(now, inst)
	}
	e.evaluate(now)
}

// startAction counts a permitted action against the limits, journals it, and moves the instance to StateActing.
func (e *Engine) startAction(now Boot, inst *ruleInstance, ts *targetState, step *Rung) Act {
	e.lastAction++
	rec := Record{
		Kind: RecordIntent, Act: e.lastAction, At: now, Boot: e.config.Boot, Class: step.op.class, Rule: inst.rule.Name, Hash: inst.rule.Hash, Target: inst.target, On: ts.target,
		Action: step.text, Rung: inst.step, Durable: step.op.durable, Revives: step.restartsExitedCopy, Leased: step.op.leased, Facts: inst.view.facts,
	}
	rec.Chain = e.journal.causeChain(inst.cause(now))

	before := stateBeforeAction{onTrial: inst.onTrial, edges: inst.pendingEdges, refused: inst.refusal, times: inst.refusalCount, streak: ts.streak, ready: ts.nextAllowed, acted: ts.lastAction, healthy: ts.healthySince}
	e.safeguards.countActionAgainstLimits(now, inst.shared, ts, step)
	if step.needsExclusiveTarget() {
		ts.activeAction, ts.actor = e.lastAction, inst
	}
	e.journal.add(e.running.add(runningAction{intent: rec, sensed: inst.view.sensed, inst: inst, target: ts, before: before}))

	inst.proposalID, inst.pendingEdges, inst.effectChecked = 0, 0, false
	inst.actionLasts = false
	if step.needsTurnAmongHosts() && !inst.targetAbsent {
		inst.onTrial, inst.shared.turn.granted = true, inst.shared.turn.joined && now >= inst.shared.turn.provenUntil
	}
	inst.refusal, inst.refusalCount, inst.retryAt = ReasonNone, 0, 0
	inst.enterState(now, StateActing)

	e.outbox.emit(Outcome{Kind: Fired, Rule: inst.rule.Name, Target: inst.target, Action: step.text, Act: e.lastAction, At: now, Sensed: inst.view.sensed, Facts: inst.view.facts})
	return Act{
		ID: e.lastAction, Rule: inst.rule.Name, Target: inst.target, On: ts.target, Tell: step.Tell, Do: step.Do,
		Class: step.op.class, Durable: step.op.durable, Stage: inst.shared.stage.ID, Sensed: inst.view.sensed, Facts: inst.view.facts,
		Chain: rec.Through(), Absent: inst.targetAbsent,
	}
}

// Wants returns the rules that took or tried to take a disruptive action on this host within the last minute. Hosts exchange
// these lists to detect that the same rule is firing on many hosts.
func (e *Engine) Wants(now Boot) []string {
	var out []string
	for _, s := range e.rules.list {
		if s.wantedAt != unset && now-s.wantedAt < time.Minute {
			out = append(out, s.rule.Name)
		}
	}
	return out
}

// AnnounceDue reports whether the caller should now tell the other hosts which rules are firing here. The call clears that
// request.
func (e *Engine) AnnounceDue() bool {
	due := e.safeguards.requests.announce
	e.safeguards.requests.announce = false
	return due
}

// Reset returns a rule to its initial state for one target, at an operator's request. It also clears the back-off of the
// object that the rule acts on.
func (e *Engine) Reset(now Boot, rule string, t Target) bool {
	now = e.advanceClock(now)
	inst := e.rules.instances[instanceKey{rule, t}]
	if inst == nil || inst.state == StateActing {
		return false
	}
	if inst.actionTarget != nil {
		inst.actionTarget.streak, inst.actionTarget.nextAllowed = 0, 0
	}
	e.machine.reset(now, inst)
	e.evaluate(now)
	return true
}
