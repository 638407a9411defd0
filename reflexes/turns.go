package reflexes

import (
	"slices"
	"time"
)

// When a rule's condition holds on many hosts, they take turns to act. One host acts first. If its action helps, the others
// follow in growing batches. If it does not help, they stop and report a common cause. Each host gossips its Phase, and
// decides by itself from the phases of the others. DESIGN.md has the reasons.
const (
	// MinHostsForTurns is the number of hosts that makes a problem widespread. If the same rule fires on this many, one host
	// tries the action first while the others wait.
	MinHostsForTurns = 3
	// MaxBatch is the largest number of hosts that try an action at the same time.
	MaxBatch = 8
	// Hosts gossip their progress with a rule's action, so that they do not all act at once. PhaseRepeat is how often a host
	// repeats that message, and PhaseExpiry is how long the message stays valid.
	PhaseRepeat = 5 * time.Second
	PhaseExpiry = 4 * PhaseRepeat
	// turnExemption is how long a host may repeat an action without waiting for other hosts, once the action has fixed the
	// problem there.
	turnExemption = 5 * time.Minute
	// queuePlaceExpiry is how long a host keeps its place among the hosts that are waiting to run the same action. A waiting
	// host renews its place each second.
	queuePlaceExpiry = 3 * time.Second
)

// ActionPhase is the progress of one rule on one host, while hosts take turns to act. The numeric values are sent between
// hosts.
type ActionPhase uint8

// The phases that a host goes through when several hosts take turns to run the same rule's action.
const (
	PhaseIdle     ActionPhase = iota // the host has no need to run the rule's action
	PhaseWaiting                     // the host wants to act, and waits for its turn
	PhaseRetrying                    // the host is waiting to repeat the action, which it has already tried once
	PhaseTrying                      // the host has acted, and the effect is not known yet
	PhaseHelped                      // the action has fixed the problem on that host
	PhaseFailed                      // the action has not fixed the problem on that host
	PhaseLost                        // set locally, never gossiped: the host became unreachable while its result was awaited
)

// PeerActionProgress is another host's progress with a rule's action, such as waiting, trying or failed.
type PeerActionProgress struct {
	Host   string
	Phase  ActionPhase
	Before bool // if both hosts are waiting to act, the other host goes before this one
}

// ActionProgressMessage is a gossip message that tells the other hosts how far this host has got with one rule's action.
type ActionProgressMessage struct {
	Version
	Phase ActionPhase
	// Many reports that the rule is firing on many hosts. In that case, the other hosts hold back their action if it fails
	// on this one.
	Many bool
}

// crossHostActionQueue is this host's state for one rule while hosts take turns to act on that rule.
type crossHostActionQueue struct {
	joined  bool     // the rule has fired on many hosts, so this host must queue with them before acting
	granted bool     // it is this host's turn to act
	held    bool     // at the last check, other hosts were ahead in the queue or the action had failed elsewhere
	awaited []string // hosts that try the rule's action before this one, and have not reported success yet

	queuedSince, queuedAt Uptime // when this host began waiting behind other hosts, and when it last renewed its place
	exemptUntil           Uptime

	// These flags summarize all of the rule's targets, and Engine.ActionProgressToGossip updates them. onTrial: an action was tried
	// and has not fixed the problem so far. failed: an action is known to be ineffective. wanted: an action is waiting to
	// run.
	onTrial, failed, wanted bool

	announced   ActionPhase
	announcedAt Uptime
	idleRepeats int // how many more times PhaseIdle is announced
}

func (r *Rung) isStaggeredAcrossHosts() bool {
	return r.isDisruptive() && !r.restartsExitedCopy && !r.stopsExitedCopy && !r.once
}

// applyPeerProgress takes in the other hosts' progress with this rule's action. It works out whether enough hosts are
// affected that they must take turns, and whose results this host has to wait for.
func (q *crossHostActionQueue) applyPeerProgress(inst *ruleInstance, inputs SafeguardInputs) {
	trying, helped := 0, 0
	involved := 1
	for _, other := range inputs.Others {
		trying += boolToInt(other.Phase == PhaseTrying)
		helped += boolToInt(other.Phase == PhaseHelped)
		involved += boolToInt(other.Phase != PhaseIdle && other.Phase != PhaseHelped)
	}

	// If the next host in the queue may start now, watch the hosts ahead of this one as if they had already acted. A harmful
	// action could take a host off the network before it announces its attempt.
	free := trying < maxHostsActingAtOnce(helped)
	q.awaited = q.awaited[:0]
	for _, other := range inputs.Others {
		acted := other.Phase == PhaseTrying || other.Phase == PhaseFailed || other.Phase == PhaseLost
		if !inputs.CutOff && (acted || free && other.isQueuedAheadOfThisHost(q.onTrial || inst.onTrial)) {
			q.awaited = append(q.awaited, other.Host)
		}
	}

	// Queue with the other hosts if the rule fires on enough of them. Also queue if the agent restarted with this action
	// pending and any other host is affected, because this host may have been in the queue before.
	q.joined = q.joined || max(involved, inputs.SameRule) >= MinHostsForTurns || inst.resumed && involved > 1
}

// refuseIfFailedElsewhere refuses an action that has already proved ineffective on another host. A host that was chosen to
// try the action first is exempt. It continues with the rule's later actions, which may fix the problem or alert an
// operator.
func (q *crossHostActionQueue) refuseIfFailedElsewhere(inst *ruleInstance, others []PeerActionProgress) Reason {
	if !q.joined || q.granted && inst.onTrial {
		return ReasonNone
	}

	inst.refusalDetail = ""
	for _, other := range others {
		switch other.Phase {
		case PhaseFailed:
			inst.refusalDetail = "the action has not helped on host " + other.Host
		case PhaseLost:
			inst.refusalDetail = "host " + other.Host + " has acted first and is now unreachable"
		}
	}
	if inst.refusalDetail == "" && q.failed && !inst.onTrial {
		inst.refusalDetail = "the action has not helped on this host"
	}
	if inst.refusalDetail == "" {
		return ReasonNone
	}
	q.held = true
	return ReasonCorrelated
}

// joinAndCheckMayAct keeps hosts with the same problem from all acting at once. It queues this host with the others, and
// refuses the action until this host is next. Call it only if nothing else blocks the action, since a blocked host would
// hold up those behind it.
func (q *crossHostActionQueue) joinAndCheckMayAct(now Uptime, inst *ruleInstance, inputs SafeguardInputs) Reason {
	if !q.isQueued(now) {
		q.queuedSince = now
	}
	q.queuedAt = now
	if inst.onTrial {
		q.exemptUntil = 0 // the last action has not helped
	}

	switch {
	case inst.resumed && inputs.JustStarted:
		return ReasonListening
	case !q.joined, q.granted, now < q.exemptUntil:
		q.held = false
		return ReasonNone
	case now < q.queuedSince+announcementWait:
		return ReasonListening
	}

	ahead, helped := countHostsActingFirst(inputs.Others, q.onTrial || inst.onTrial)
	if q.held = ahead >= maxHostsActingAtOnce(helped); !q.held {
		return ReasonNone
	}
	if helped > 0 {
		inst.blockedSince = unset // other hosts are making progress, so do not report this wait as a problem
	}
	return ReasonTurn
}

func (q *crossHostActionQueue) isQueued(now Uptime) bool {
	return timeSince(now, q.queuedAt) < queuePlaceExpiry
}

// maxHostsActingAtOnce returns how many hosts may try an action at the same time. It starts at one, and grows with each host
// on which the action has fixed the problem.
func maxHostsActingAtOnce(succeededHosts int) int { return min(1+succeededHosts, MaxBatch) }

// countHostsActingFirst counts the hosts that are running the action now, or will run it before this host. It also counts
// the hosts on which the action has already worked.
func countHostsActingFirst(others []PeerActionProgress, retrying bool) (ahead, succeeded int) {
	for _, other := range others {
		switch {
		case other.Phase == PhaseHelped:
			succeeded++
		case other.Phase == PhaseTrying, other.isQueuedAheadOfThisHost(retrying):
			ahead++
		}
	}
	return ahead, succeeded
}

// isQueuedAheadOfThisHost reports whether another host is ahead of this one in the queue to run an action. Hosts that are
// retrying go before hosts that have not tried yet. If the action is harmful, it then hurts only hosts that have already run
// it.
func (p PeerActionProgress) isQueuedAheadOfThisHost(retrying bool) bool {
	return p.Phase == PhaseRetrying && (p.Before || !retrying) || p.Phase == PhaseWaiting && p.Before && !retrying
}

func (q *crossHostActionQueue) localPhase(now Uptime) ActionPhase {
	switch {
	case q.failed:
		return PhaseFailed
	case now < q.exemptUntil:
		return PhaseHelped
	case q.onTrial && q.isQueued(now) && !q.granted:
		return PhaseRetrying
	case q.onTrial:
		return PhaseTrying
	case q.isQueued(now):
		return PhaseWaiting
	}
	return PhaseIdle
}

// shouldGossipPhase reports whether to gossip this host's progress with a rule's action now. Progress is sent when it changes,
// and then at each PhaseRepeat. The return to idle is repeated only twice, to make up for lost packets.
func (q *crossHostActionQueue) shouldGossipPhase(now Uptime, phase ActionPhase) bool {
	switch {
	case phase != q.announced:
		q.idleRepeats = 2
	case now-q.announcedAt < PhaseRepeat, phase == PhaseIdle && q.idleRepeats == 0:
		return false
	case phase == PhaseIdle:
		q.idleRepeats--
	}
	q.announced, q.announcedAt = phase, now
	return true
}

// ActionProgressToGossip returns the gossip messages that are due. They tell other hosts whether this host is waiting to act, and
// whether its actions have worked. Call it soon after a rule fires or an action ends. Then call it each second for as long
// as the second result is true.
func (e *Engine) ActionProgressToGossip(now Uptime) (due []ActionProgressMessage, recheckLater bool) {
	now = e.advanceClock(now)
	for _, s := range e.rules.list {
		s.turn.onTrial, s.turn.failed, s.turn.wanted = false, false, false
	}
	for _, inst := range e.rules.instances {
		t := &inst.shared.turn
		e.machine.recordIfActionWorked(now, inst)
		t.wanted = t.wanted || inst.wantsToAct()
		if muted, _ := e.safeguards.mutes.findActiveMute(now, inst, inst.target); inst.onTrial && muted != ReasonMuted {
			t.onTrial, t.failed = true, t.failed || inst.actionProvedIneffective(now)
		}
	}

	for _, s := range e.rules.list {
		t := &s.turn
		t.granted = t.granted && t.onTrial
		if t.failed {
			t.exemptUntil = 0
		}
		if !t.wanted && !t.onTrial {
			t.joined, t.held, t.awaited = false, false, nil
		}
		phase := t.localPhase(now)
		if t.shouldGossipPhase(now, phase) {
			due = append(due, ActionProgressMessage{Version{s.rule.Name, s.rollout.ID}, phase, t.joined})
		}
		recheckLater = recheckLater || phase != PhaseIdle || t.idleRepeats > 0 || t.joined
	}
	return due, recheckLater
}

// recordIfActionWorked checks whether the rule's last action has fixed the problem. If so, this host may repeat the action
// for a while without waiting for other hosts.
func (m *stateMachine) recordIfActionWorked(now Uptime, inst *ruleInstance) {
	if inst.onTrial && inst.state != StateActing && m.actionHelped(now, inst) {
		inst.onTrial, inst.shared.turn.exemptUntil = false, now+turnExemption
	}
}

func (m *stateMachine) actionHelped(now Uptime, inst *ruleInstance) bool {
	switch {
	case inst.currentStep().isReaction && inst.effectChecked && inst.tries == 0:
		// Events may come faster than a target settles, so the time counts from the first reaction of the trial.
		healthy := !inst.rule.firesOnEachEvent() || inst.actionTarget.healthyFor(now, settleTime)
		return !inst.lastFailed && now >= inst.trialStart+settleTime && healthy
	case inst.rule.firesOnEachEvent():
		// This rule fires on every outside event, such as a file change, so it has no condition that the action could clear.
		// Count the action as a success if it ended without an error and its target is healthy.
		return !inst.lastFailed && now >= inst.lastAction+settleTime && inst.actionTarget.healthyFor(now, settleTime)
	case inst.currentStep().Do.Op == "stop" && inst.actionTarget.target == inst.target:
		// The usual test of success needs a healthy target, but this action stops the target. So require only that the stop
		// succeeded, and that the rule's condition is no longer true.
		return !inst.lastFailed && now >= inst.lastAction+stablePeriod && !inst.conditionHolds()
	}
	return m.isStable(now, inst)
}

// actionProvedIneffective reports whether to tell the other hosts that the rule's action does not work, which stops them from
// trying it. A host that was chosen to go first says so once its final disruptive action fails. Any other host waits until
// it has no attempts left. Otherwise, hosts that happened to start together would stop each other halfway.
func (inst *ruleInstance) actionProvedIneffective(now Uptime) bool {
	stepsLeft := func(from int) bool {
		return slices.ContainsFunc(inst.rule.Rungs[from:], func(r Rung) bool { return r.isStaggeredAcrossHosts() })
	}
	switch {
	case inst.state == StateOff, inst.state == StateExhausted, !stepsLeft(inst.step):
		return true
	case !inst.shared.turn.granted, stepsLeft(inst.step + 1):
		return false
	case inst.tries > 0, inst.lastFailed && inst.state != StateActing:
		return true
	case inst.state == StateActing, inst.effectChecked, now < inst.lastAction+stablePeriod:
		return false // the last step has yet to show its effect
	}
	return inst.conditionHolds() || !inst.actionTarget.healthyFor(now, 0)
}
