package reflexes

import (
	"slices"
	"time"
)

// A rule that holds on many hosts takes turns. One host acts first. If its action helps, the others
// follow in growing batches. If it does not help, they stop and report a common cause. Each host
// announces its Phase, and decides alone from the phases that it hears. DESIGN.md has the reasons.
const (
	// manyHosts is the number of hosts from which a rule takes turns.
	manyHosts = 3
	// MaxBatch is the most hosts that try an action at a time.
	MaxBatch = 8
	// PhaseRepeat is how often a host announces its phase, and PhaseExpiry is how long others count it.
	PhaseRepeat = 5 * time.Second
	PhaseExpiry = 4 * PhaseRepeat
	// provenFor is how long a host needs no turn after its action has helped.
	provenFor = 5 * time.Minute
	// queuedFor is how long a host keeps its place in the queue. It asks again each second.
	queuedFor = 3 * time.Second
)

// Phase is the progress of one rule on one host. The numbers travel between hosts.
type Phase uint8

// The phases.
const (
	PhaseIdle     Phase = iota // the host wants nothing
	PhaseWaiting               // it would act if it had the turn
	PhaseRetrying              // the same, and it has acted before it heard of the others
	PhaseTrying                // it has acted, and the effect is not known yet
	PhaseHelped                // its action has helped
	PhaseFailed                // its action has not helped
	PhaseLost                  // never announced: it was awaited, and is now unreachable
)

// HostPhase is the phase of a rule on another host.
type HostPhase struct {
	Host   string
	Phase  Phase
	Before bool // the host comes before this one, in an order that all hosts share
}

// Announcement is a phase that this host has to gossip now.
type Announcement struct {
	Version
	Phase Phase
	// Many is set if the rule holds on many hosts. PhaseFailed then stops the others.
	Many bool
}

// turn is the part that this host has in the turns of one rule.
type turn struct {
	joined  bool     // the rule has held on many hosts, so this host needs a turn until it wants nothing
	granted bool     // this host has the turn
	held    bool     // the last decision was to wait or to stop
	awaited []string // the other hosts that may have acted without success when last heard

	queuedSince, queuedAt Boot // when only the turn was missing, first and last; unset if never
	provenUntil           Boot

	// These sum the instances up, as of the last call of Engine.Announcements.
	onTrial, failed, wanted bool

	announced   Phase
	announcedAt Boot
	idleRepeats int // announcements of PhaseIdle that are left
}

func (r *Rung) takesTurns() bool { return r.occupies() && !r.revives }

// hear takes in the phases of the other hosts, and whether the rule holds on many of them.
func (t *turn) hear(in *instance, a Authority) {
	trying, helped := 0, 0
	involved := 1
	for _, other := range a.Others {
		trying += b2i(other.Phase == PhaseTrying)
		helped += b2i(other.Phase == PhaseHelped)
		involved += b2i(other.Phase != PhaseIdle && other.Phase != PhaseHelped)
	}

	// While a turn is free, a host ahead is about to take it. Its action can cut it off before it says so.
	free := trying < batch(helped)
	t.awaited = t.awaited[:0]
	for _, other := range a.Others {
		acted := other.Phase == PhaseTrying || other.Phase == PhaseFailed || other.Phase == PhaseLost
		if !a.CutOff && (acted || free && other.queuesAhead(t.onTrial || in.onTrial)) {
			t.awaited = append(t.awaited, other.Host)
		}
	}

	// The last agent has not stored why it waited, so a new one assumes that it was for its turn.
	t.joined = t.joined || max(involved, a.SameRule) >= manyHosts || in.resumed && involved > 1
}

// checkCommonCause refuses an action that has not helped elsewhere. The host that has the turn goes
// on through its steps, so that it reaches a later step that helps or calls a person.
func (t *turn) checkCommonCause(in *instance, others []HostPhase) Reason {
	if !t.joined || t.granted && in.onTrial {
		return ReasonNone
	}

	in.lacks = ""
	for _, other := range others {
		switch other.Phase {
		case PhaseFailed:
			in.lacks = "the action has not helped on host " + other.Host
		case PhaseLost:
			in.lacks = "host " + other.Host + " has acted first and is now unreachable"
		}
	}
	if in.lacks == "" && t.failed && !in.onTrial {
		in.lacks = "the action has not helped on this host"
	}
	if in.lacks == "" {
		return ReasonNone
	}
	t.held = true
	return ReasonCorrelated
}

// checkQueue enters the queue, and refuses an action until this host has the turn. Call it only for
// an action that nothing else blocks: a host that cannot use the turn must not keep others waiting.
func (t *turn) checkQueue(now Boot, in *instance, a Authority) Reason {
	if !t.queued(now) {
		t.queuedSince = now
	}
	t.queuedAt = now
	if in.onTrial {
		t.provenUntil = 0 // the last action has not helped
	}

	switch {
	case in.resumed && a.JustStarted:
		return ReasonListening
	case !t.joined, t.granted, now < t.provenUntil:
		t.held = false
		return ReasonNone
	case now < t.queuedSince+listen:
		return ReasonListening
	}

	ahead, helped := countAhead(a.Others, t.onTrial || in.onTrial)
	if t.held = ahead >= batch(helped); !t.held {
		return ReasonNone
	}
	if helped > 0 {
		in.blockedSince = unset // the queue moves
	}
	return ReasonTurn
}

func (t *turn) queued(now Boot) bool { return sinceOf(now, t.queuedAt) < queuedFor }

// batch returns how many hosts may try an action at a time.
func batch(helped int) int { return min(1+helped, MaxBatch) }

// countAhead returns how many hosts have a turn or get one before this host, and how many the action
// has helped.
func countAhead(others []HostPhase, retrying bool) (ahead, helped int) {
	for _, other := range others {
		switch {
		case other.Phase == PhaseHelped:
			helped++
		case other.Phase == PhaseTrying, other.queuesAhead(retrying):
			ahead++
		}
	}
	return ahead, helped
}

// queuesAhead reports whether a host waits for a turn, and gets it before this host. Hosts that have
// acted already come first, so that a harmful action reaches no other.
func (h HostPhase) queuesAhead(retrying bool) bool {
	return h.Phase == PhaseRetrying && (h.Before || !retrying) || h.Phase == PhaseWaiting && h.Before && !retrying
}

func (t *turn) phase(now Boot) Phase {
	switch {
	case t.failed:
		return PhaseFailed
	case now < t.provenUntil:
		return PhaseHelped
	case t.onTrial && t.queued(now) && !t.granted:
		return PhaseRetrying
	case t.onTrial:
		return PhaseTrying
	case t.queued(now):
		return PhaseWaiting
	}
	return PhaseIdle
}

// due reports whether to announce a phase now. Idle is repeated only twice, in case a packet is lost.
func (t *turn) due(now Boot, phase Phase) bool {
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

// Announcements judges the effect of recent actions, and returns the phases to gossip. Call it soon
// after a firing or a result, and each second while again is true.
func (e *Engine) Announcements(now Boot) (due []Announcement, again bool) {
	now = e.advance(now)
	for _, s := range e.rules.list {
		s.turn.onTrial, s.turn.failed, s.turn.wanted = false, false, false
	}
	for _, in := range e.rules.instances {
		t := &in.shared.turn
		e.machine.endTrialIfHelped(now, in)
		t.wanted = t.wanted || in.wantsToAct()
		if muted, _ := e.safeguards.mutes.find(now, in, in.target); in.onTrial && muted != ReasonMuted {
			t.onTrial, t.failed = true, t.failed || in.trialFailed(now)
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
		if t.due(now, phase) {
			due = append(due, Announcement{Version{s.rule.Name, s.stage.ID}, phase, t.joined})
		}
		again = again || phase != PhaseIdle || t.idleRepeats > 0 || t.joined
	}
	return due, again
}

// endTrialIfHelped ends the trial of an instance whose last action has helped.
func (m *machine) endTrialIfHelped(now Boot, in *instance) {
	if in.onTrial && in.state != StateActing && m.helped(now, in) {
		in.onTrial, in.shared.turn.provenUntil = false, now+provenFor
	}
}

func (m *machine) helped(now Boot, in *instance) bool {
	switch {
	case in.rule.firesOnEachEvent():
		// No action can end the events, so the action has helped if it has left its target well.
		return !in.lastFailed && now >= in.acted+settle && in.on.healthyFor(now, settle)
	case in.rung().Do.Op == "stop" && in.on.target == in.target:
		// A stopped target is never healthy, and its variables are unknown.
		return !in.lastFailed && now >= in.acted+resetAfter && !in.conditionHolds()
	}
	return m.stable(now, in)
}

// trialFailed reports whether the other hosts are to stop. A host that has acted without a turn
// is no witness before it has used all its steps, or hosts that acted together would stop each other.
func (in *instance) trialFailed(now Boot) bool {
	stepsLeft := func(from int) bool {
		return slices.ContainsFunc(in.rule.Rungs[from:], func(r Rung) bool { return r.takesTurns() })
	}
	switch {
	case in.state == StateOff, in.state == StateExhausted, !stepsLeft(in.step):
		return true
	case !in.shared.turn.granted, stepsLeft(in.step + 1):
		return false
	case in.tries > 0, in.lastFailed && in.state != StateActing:
		return true
	case in.state == StateActing, in.checked, now < in.acted+resetAfter:
		return false // the last step has yet to show its effect
	}
	return in.conditionHolds() || !in.on.healthyFor(now, 0)
}
