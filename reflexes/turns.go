package reflexes

import (
	"slices"
	"time"
)

// When a rule's condition holds on many hosts, they take turns to act. One host acts first. If its action helps, the others
// follow in growing batches. If it does not help, they stop and report a common cause. Each host gossips its Phase, and
// decides by itself from the phases of the others. DESIGN.md has the reasons.
const (
	// minHostsForTurns is the number of hosts on which a rule must hold before they take turns.
	minHostsForTurns = 3
	// MaxBatch is the largest number of hosts that try an action at the same time.
	MaxBatch = 8
	// PhaseRepeat is how often a host announces its phase. PhaseExpiry is how long other hosts consider an
	// announcement valid.
	PhaseRepeat = 5 * time.Second
	PhaseExpiry = 4 * PhaseRepeat
	// turnExemption is how long a host may act without waiting for a turn after its action has helped.
	turnExemption = 5 * time.Minute
	// queuePlaceExpiry is how long a host keeps its place in the queue for a turn. The host renews the place each second.
	queuePlaceExpiry = 3 * time.Second
)

// Phase is the progress of one rule on one host, while hosts take turns to act. The numeric values are sent between
// hosts.
type Phase uint8

// The phases.
const (
	PhaseIdle     Phase = iota // the host does not want to act
	PhaseWaiting               // the host wants to act, and waits for its turn
	PhaseRetrying              // the host waits for its turn, but has acted once before it heard of other hosts
	PhaseTrying                // the host has acted, and the effect is not known yet
	PhaseHelped                // the host's action has helped
	PhaseFailed                // the host's action has not helped
	PhaseLost                  // set locally, never gossiped: the host became unreachable while its result was awaited
)

// HostPhase is the phase of a rule on another host.
type HostPhase struct {
	Host   string
	Phase  Phase
	Before bool // that host precedes the local one in the turn order that all hosts share
}

// Announcement is this host's progress with one rule, which it has to gossip to the other hosts now.
type Announcement struct {
	Version
	Phase Phase
	// Many is set if the rule holds on many hosts. PhaseFailed then stops the other hosts from acting.
	Many bool
}

// turnState is this host's state for one rule while hosts take turns to act on that rule.
type turnState struct {
	joined  bool     // the rule has held on many hosts, so this host must take turns while it wants to act
	granted bool     // it is this host's turn to act
	held    bool     // at the last check, this host had to wait for its turn or stop for a common cause
	awaited []string // other hosts that have acted or are about to, and have not reported success

	queuedSince, queuedAt Boot // first and latest time that an action waited only for its turn; queuedAt starts unset
	provenUntil           Boot

	// As of the last call of Engine.Announcements, some instance of the rule has tried an action that has not helped yet
	// (onTrial), has found that it does not help (failed), or wants to act (wanted).
	onTrial, failed, wanted bool

	announced   Phase
	announcedAt Boot
	idleRepeats int // how many more times PhaseIdle is announced
}

func (r *Rung) needsTurnAmongHosts() bool { return r.needsExclusiveTarget() && !r.restartsExitedCopy }

// applyOtherHostsPhases counts the other hosts that are trying this rule's action, that it has helped, and on which the
// rule still holds. These counts decide whether this host must wait for its turn.
func (t *turnState) applyOtherHostsPhases(inst *ruleInstance, a Authority) {
	trying, helped := 0, 0
	involved := 1
	for _, other := range a.Others {
		trying += boolToInt(other.Phase == PhaseTrying)
		helped += boolToInt(other.Phase == PhaseHelped)
		involved += boolToInt(other.Phase != PhaseIdle && other.Phase != PhaseHelped)
	}

	// If another host may start acting now, also await the hosts ahead in the queue. One of them is about to act, and its
	// action may cut it off before it can announce that.
	free := trying < maxHostsActingAtOnce(helped)
	t.awaited = t.awaited[:0]
	for _, other := range a.Others {
		acted := other.Phase == PhaseTrying || other.Phase == PhaseFailed || other.Phase == PhaseLost
		if !a.CutOff && (acted || free && other.getsTurnBeforeThisHost(t.onTrial || inst.onTrial)) {
			t.awaited = append(t.awaited, other.Host)
		}
	}

	// The saved state does not say why an action was waiting, so after a restart the agent assumes that it was waiting for
	// its turn.
	t.joined = t.joined || max(involved, a.SameRule) >= minHostsForTurns || inst.resumed && involved > 1
}

// refuseIfFailedElsewhere refuses an action that has already failed to help on another host. The host whose turn it is may go on
// escalating, so that it reaches a later step that helps or alerts an operator.
func (t *turnState) refuseIfFailedElsewhere(inst *ruleInstance, others []HostPhase) Reason {
	if !t.joined || t.granted && inst.onTrial {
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
	if inst.refusalDetail == "" && t.failed && !inst.onTrial {
		inst.refusalDetail = "the action has not helped on this host"
	}
	if inst.refusalDetail == "" {
		return ReasonNone
	}
	t.held = true
	return ReasonCorrelated
}

// joinQueueAndCheckTurn enters the queue, and refuses an action until this host has the turn. Call it only for
// an action that nothing else blocks: a host that cannot use the turn must not keep others waiting.
func (t *turnState) joinQueueAndCheckTurn(now Boot, inst *ruleInstance, a Authority) Reason {
	if !t.isQueued(now) {
		t.queuedSince = now
	}
	t.queuedAt = now
	if inst.onTrial {
		t.provenUntil = 0 // the last action has not helped
	}

	switch {
	case inst.resumed && a.JustStarted:
		return ReasonListening
	case !t.joined, t.granted, now < t.provenUntil:
		t.held = false
		return ReasonNone
	case now < t.queuedSince+announcementWait:
		return ReasonListening
	}

	ahead, helped := countHostsAheadInQueue(a.Others, t.onTrial || inst.onTrial)
	if t.held = ahead >= maxHostsActingAtOnce(helped); !t.held {
		return ReasonNone
	}
	if helped > 0 {
		inst.blockedSince = unset // the queue is moving, so the wait is not a trouble
	}
	return ReasonTurn
}

func (t *turnState) isQueued(now Boot) bool { return timeSince(now, t.queuedAt) < queuePlaceExpiry }

// maxHostsActingAtOnce returns how many hosts may try an action at a time.
func maxHostsActingAtOnce(hostsHelped int) int { return min(1+hostsHelped, MaxBatch) }

// countHostsAheadInQueue returns how many hosts have a turn or get one before this host, and how many the action
// has helped.
func countHostsAheadInQueue(others []HostPhase, retrying bool) (ahead, helped int) {
	for _, other := range others {
		switch {
		case other.Phase == PhaseHelped:
			helped++
		case other.Phase == PhaseTrying, other.getsTurnBeforeThisHost(retrying):
			ahead++
		}
	}
	return ahead, helped
}

// getsTurnBeforeThisHost reports whether another host waits for a turn and gets it before this host. Hosts that have already
// acted come first, so that a harmful action reaches no further host.
func (h HostPhase) getsTurnBeforeThisHost(retrying bool) bool {
	return h.Phase == PhaseRetrying && (h.Before || !retrying) || h.Phase == PhaseWaiting && h.Before && !retrying
}

func (t *turnState) phase(now Boot) Phase {
	switch {
	case t.failed:
		return PhaseFailed
	case now < t.provenUntil:
		return PhaseHelped
	case t.onTrial && t.isQueued(now) && !t.granted:
		return PhaseRetrying
	case t.onTrial:
		return PhaseTrying
	case t.isQueued(now):
		return PhaseWaiting
	}
	return PhaseIdle
}

// shouldAnnounce reports whether to gossip the phase now: when it has changed, and then every PhaseRepeat. PhaseIdle is
// repeated only twice, to make up for lost packets.
func (t *turnState) shouldAnnounce(now Boot, phase Phase) bool {
	switch {
	case phase != t.announced:
		t.idleRepeats = 2
	case now-t.announcedAt < PhaseRepeat, phase == PhaseIdle && t.idleRepeats == 0:
		return false
	case phase == PhaseIdle:
		t.idleRepeats--
	}
	t.announced, t.announcedAt = phase, now
	return true
}

// Announcements judges the effect of recent actions, and returns the phases to gossip. Call it soon after a rule fires or an
// action ends, and then each second for as long as its second result is true.
func (e *Engine) Announcements(now Boot) (due []Announcement, again bool) {
	now = e.advanceClock(now)
	for _, s := range e.rules.list {
		s.turn.onTrial, s.turn.failed, s.turn.wanted = false, false, false
	}
	for _, inst := range e.rules.instances {
		t := &inst.shared.turn
		e.machine.endActionTrialIfHelped(now, inst)
		t.wanted = t.wanted || inst.wantsToAct()
		if muted, _ := e.safeguards.mutes.find(now, inst, inst.target); inst.onTrial && muted != ReasonMuted {
			t.onTrial, t.failed = true, t.failed || inst.actionFailedToHelp(now)
		}
	}

	for _, s := range e.rules.list {
		t := &s.turn
		t.granted = t.granted && t.onTrial
		if t.failed {
			t.provenUntil = 0
		}
		if !t.wanted && !t.onTrial {
			t.joined, t.held, t.awaited = false, false, nil
		}
		phase := t.phase(now)
		if t.shouldAnnounce(now, phase) {
			due = append(due, Announcement{Version{s.rule.Name, s.stage.ID}, phase, t.joined})
		}
		again = again || phase != PhaseIdle || t.idleRepeats > 0 || t.joined
	}
	return due, again
}

// endActionTrialIfHelped checks whether the instance's last action has helped. If so, this host may act on the rule without
// waiting for its turn, for the time turnExemption.
func (m *stateMachine) endActionTrialIfHelped(now Boot, inst *ruleInstance) {
	if inst.onTrial && inst.state != StateActing && m.actionHelped(now, inst) {
		inst.onTrial, inst.shared.turn.provenUntil = false, now+turnExemption
	}
}

func (m *stateMachine) actionHelped(now Boot, inst *ruleInstance) bool {
	switch {
	case inst.rule.firesOnEachEvent():
		// The rule reacts to outside events, which no action can stop. So an action counts as helpful if it has left its
		// target healthy.
		return !inst.lastFailed && now >= inst.lastAction+settleTime && inst.actionTarget.healthyFor(now, settleTime)
	case inst.currentStep().Do.Op == "stop" && inst.actionTarget.target == inst.target:
		// A stopped target is never healthy, and its variables are unknown. So a stop has helped if it succeeded and the
		// condition is no longer true.
		return !inst.lastFailed && now >= inst.lastAction+stablePeriod && !inst.conditionHolds()
	}
	return m.isStable(now, inst)
}

// actionFailedToHelp reports whether this host's action has failed to help, so that the other hosts must stop. A host that
// acted without a turn reports failure only after it has used all its steps; otherwise hosts that acted together would
// stop each other.
func (inst *ruleInstance) actionFailedToHelp(now Boot) bool {
	stepsLeft := func(from int) bool {
		return slices.ContainsFunc(inst.rule.Rungs[from:], func(r Rung) bool { return r.needsTurnAmongHosts() })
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
