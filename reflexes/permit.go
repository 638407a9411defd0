package reflexes

import (
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Authority is the state of the mesh's safeguards as the engine's caller sees it just before an action. The zero value
// allows local actions (class A).
type Authority struct {
	Frozen     bool     // the whole mesh is frozen
	FrozenApps []string // apps that are frozen
	Hard       bool     // the freeze is hard: it also blocks restarts of copies on their own host
	SameRule   int      // how many hosts, with this one, wanted the rule's action in the last minute (Engine.Wants)
	GateShut   bool     // the failure gate is closed on this host
	Needless   bool     // the action's goal is already met, or under way
	Permitted  bool     // a mesh-wide action may start; it then asks the leader for its permit
	NoToken    bool     // why Permitted is false: the leader denied the last permit (true), or is unreachable
	AskAt      Boot     // when the leader will be asked again, if Permitted is false
	Lacks      string   // text that explains why the leader's permit or the lease is missing
	Asking     bool     // the lease for a claim action is being requested, so report no refusal yet
	Leased     bool     // this host holds the lease that a claim action needs
	Staged     string   // for a mesh-wide action: why the rule is not in force on this host; "" if it is
	Scarce     bool     // acting would leave too few ready copies
	Listening  bool     // the action stops a ready copy, so wait to hear whether other hosts stop one too
	Absent     bool     // the action is on an app or a copy that this host does not have
	Repair     bool     // the host allows this mesh-wide action as a local repair, which needs no leader

	Others      []HostPhase // how far other hosts have got with the same rule, as they have announced it
	JustStarted bool        // this agent has just started, and may have missed other hosts' announcements
	CutOff      bool        // this host can reach no other host, so a lack of announcements proves nothing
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
	Chain   string // chain of causes to pass on: the rules that led to this action, then its own rule
	Sensed  Boot   // when the triggering fact was seen
	Facts   []Fact
	Absent  bool // the target is not on this host, so only the notifications in Tell are to be sent
}

// proposedActID is a placeholder for the ID of an action that is not permitted yet.
const proposedActID ActID = 1<<64 - 1

// proposeAction adds a Firing for an instance that wants to act, if the limits of this host allow the action.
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

// Permit decides whether a firing may act. Call it just before the action, on the
// goroutine that performs or orders it. If the action is permitted, Permit makes its
// record and charges the limits; the caller writes the record, acts, and calls Done.
// Otherwise the rule retries by itself.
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
			e.safeguards.noteDisruptiveActionWanted(now, inst.shared) // announce it anyway, so that hosts where the rule is already in force take turns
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

// Unleased reports whether, since the last call, an action was blocked only for lack of its lease. The caller should
// then request the lease.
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

// Lapsed notifies the engine that a leased action ended before its incident did. The
// rule then fires again.
func (e *Engine) Lapsed(now Boot, rule string, t Target) {
	now = e.advanceClock(now)
	if inst := e.rules.instances[instanceKey{rule, t}]; inst != nil && inst.actionLastsWholeIncident() && inst.currentStep().op.leased {
		inst.actionLasts, inst.effectChecked = false, true // losing the lease does not make the action count as ineffective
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

// Wants returns the rules that took or wanted a disruptive action on this host within
// the last minute. Hosts exchange these lists to learn that a rule holds on many of them.
func (e *Engine) Wants(now Boot) []string {
	var out []string
	for _, s := range e.rules.list {
		if s.wantedAt != unset && now-s.wantedAt < time.Minute {
			out = append(out, s.rule.Name)
		}
	}
	return out
}

// AnnounceDue reports whether, since the last call, it has become time to send the result of Wants to the other hosts.
func (e *Engine) AnnounceDue() bool {
	due := e.safeguards.requests.announce
	e.safeguards.requests.announce = false
	return due
}

// Reset resets a rule's state for a target, and the back-off, at an operator's request.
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
