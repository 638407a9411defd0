package reflexes

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// Result is how an action ended.
type Result uint8

// The results.
const (
	Failed    Result = iota // the action was tried and failed
	Succeeded               // the action was performed
	Lost                    // the result is unknown; the action is not repeated for the same trigger
	NotDone                 // blocked before it changed anything, so it does not count as an attempt
	Denied                  // the leader gave no permit; the engine forgets that the action started
)

// agentEndedDetail is the detail of an action whose result is unknown because the agent ended.
const agentEndedDetail = "the agent ended before it was known"

// runningAction is an action that has started and whose result is awaited.
type runningAction struct {
	startRecord JournalRecord
	sensedAt    Uptime        // when the reading that triggered the action was taken
	inst        *ruleInstance // nil if the rule is gone, or an earlier run of the agent began the action
	target      *targetState  // nil if an earlier run of the agent began the action
	pace        *reactionPace // nil unless the action is a reaction of this run of the agent
	before      stateBeforeAction
}

// stateBeforeAction saves the counters and back-off that starting an action changes. They are rolled back if the leader
// refuses the action.
type stateBeforeAction struct {
	pendingEdges                          int64
	refusalCount                          int
	refusal                               Reason
	onTrial                               bool
	reaction                              reactionState
	streak                                int
	nextAllowed, lastAction, healthySince Uptime
}

// runningActions are the actions that are under way.
type runningActions []runningAction

// add registers an action and returns its record. It copies the readings, which may change while the action runs. The
// copy reuses an earlier action's buffer.
func (actions *runningActions) add(action runningAction) JournalRecord {
	n := len(*actions)
	*actions = slices.Grow(*actions, 1)[:n+1]
	action.startRecord.Facts = append((*actions)[n].startRecord.Facts[:0], action.startRecord.Facts...)
	(*actions)[n] = action
	return action.startRecord
}

// remove removes and returns an action, or nil if it is not under way. The result is
// valid until the next add.
func (actions *runningActions) remove(actionID ActionID) *runningAction {
	i := slices.IndexFunc(*actions, func(f runningAction) bool { return f.startRecord.Act == actionID })
	if i < 0 {
		return nil
	}
	last := len(*actions) - 1
	f := &(*actions)[last]
	(*actions)[i], *f = *f, (*actions)[i]
	*actions = (*actions)[:last]
	return f
}

// Done records the end of an action that was attempted. If ok is false, detail says why it failed.
func (e *Engine) Done(now Uptime, actionID ActionID, ok bool, detail string) {
	r := Failed
	if ok {
		r = Succeeded
	}
	e.RecordActionResult(now, actionID, r, detail)
}

// RecordActionResult records how an action ended. Unlike Done, it can also record that the action was blocked or that its result is
// unknown. Readings caused by the action may arrive before or after this call, since they carry the action's ID.
func (e *Engine) RecordActionResult(now Uptime, actionID ActionID, r Result, detail string) {
	now = e.advanceClock(now)
	e.endAction(now, actionID, r, detail)
	e.evaluate(now)
}

func (e *Engine) endAction(now Uptime, actionID ActionID, r Result, detail string) {
	action := e.running.remove(actionID)
	if action == nil {
		return // the action has already ended, or belongs to another run of the agent
	}

	if r == Lost {
		detail = agentEndedDetail
	}
	ok := r == Succeeded
	e.journal.add(JournalRecord{Kind: RecordResult, Act: actionID, At: now, Boot: e.config.Boot, OK: ok, NotDone: r >= NotDone, Detail: clip.To(detail, maxDetail)})
	if action.target != nil && action.target.activeAction == actionID {
		action.target.activeAction, action.target.actor, action.target.lastAction = 0, nil, now
	}

	if action.pace != nil {
		e.endReaction(now, action.pace)
	}

	if r >= NotDone {
		e.refundAction(now, action, r, detail)
		return
	}

	e.outbox.emitResult(action, Outcome{Kind: Finished, At: now, OK: ok, Lost: r == Lost, Detail: detail})
	inst := action.inst
	if inst == nil {
		return
	}

	e.countUnitRestarts(now, inst)
	inst.lastAction, inst.lastFailed = now, r == Failed
	if r == Failed {
		inst.failure = inst.currentStep().text + " failed: " + clip.To(detail, maxDetail)
	} else if inst.currentStep().isDisruptive() {
		inst.failure = ""
	}
	inst.enterState(now, StateCooling)
	// Claiming an address or sending a notification is not meant to fix the problem, so it never counts as ineffective.
	if inst.actionPersists = ok && (inst.currentStep().op.leased || inst.rule.Once || inst.onlyNotifies()); inst.actionPersists {
		inst.tries = 0
	}
	if action.pace != nil {
		inst.recordReactionResult(now, r, e.config.Seed)
	}
	if inst.rule.countsChecks() && inst.currentStep().locksTarget() {
		inst.checks = checkHistory{lastAt: now} // earlier checks say nothing about the target after the action
	}
	if r == Failed && len(inst.rule.edgeCounters) > 0 && inst.pendingEdges == 0 {
		inst.pendingEdges = 1 // the action failed, so act on the triggering event again
	}
	if inst.pendingEdges > 0 {
		e.machine.countIneffectiveAction(now, inst)
	}
	e.agenda.queueEvaluation(inst)
}

// refundAction handles an action that was allowed but not performed. The action no longer counts against the rate limits.
// Its rule retries at the pace of the target's back-off.
func (e *Engine) refundAction(now Uptime, action *runningAction, r Result, detail string) {
	rec := &action.startRecord
	if rec.Class != ClassTell && !rec.Leased && !rec.Revives && action.pace == nil {
		e.safeguards.hostActions.refund(rec.At)
	}

	o := Outcome{Kind: Suppressed, Reason: ReasonNotDone, At: now, Detail: detail}
	if inst := action.inst; inst != nil {
		inst.shared.spent.refund(rec.At)
		inst.enterState(now, StateFiring)
		inst.effectChecked, inst.onTrial, inst.reaction = true, action.before.onTrial, action.before.reaction
		// The leader refused the action, so restore the state from before it. The refusal is reported when the rule next
		// proposes the action.
		if r == Denied {
			b := action.before
			inst.pendingEdges, inst.refusalCount, inst.refusal = max(inst.pendingEdges, b.pendingEdges), b.refusalCount, cmp.Or(b.refusal, ReasonAsking)
			if action.pace == nil {
				action.target.restoreBackoff(b, rec.At)
			}
			e.journal.removeFromHistory(rec.Act)
			e.agenda.queueEvaluation(inst)
			return
		}
		inst.refusal, inst.reportedAt = ReasonNotDone, now
		inst.noteBlocked(now, ReasonNotDone)
		inst.retryAt = max(now+settleTime, now+min(inst.rule.cooldown, maxBackoff), action.target.nextAllowed)
		o.Retry = inst.retryAt
		e.agenda.queueEvaluation(inst)
	}
	e.outbox.emitResult(action, o)
}

// restoreBackoff undoes countAction for an action that was counted at the given time.
func (t *targetState) restoreBackoff(before stateBeforeAction, countedAt Uptime) {
	t.streak, t.nextAllowed, t.lastAction = before.streak, before.nextAllowed, before.lastAction
	if t.healthySince == countedAt {
		t.healthySince = before.healthySince
	}
}

// endInterruptedActions reports as lost the actions that were running when the agent last stopped. Call it after the rules
// are loaded, because each report identifies the rollout of its rule.
func (e *Engine) endInterruptedActions(now Uptime) {
	if e.restored == nil {
		return
	}
	for _, act := range e.restored.lost {
		e.endAction(now, act, Lost, "")
	}
	e.restored.lost = nil
}

// maxDetail is how many bytes of an action's result the journal and the events keep.
const maxDetail = 512
