package reflexes

import (
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/intent/expr"
)

// machine moves instances through their states. It queues those that want to act on
// the agenda, and emits the outcomes of their transitions.
type machine struct {
	cells   cellTable
	targets *targetTable
	journal *journal
	agenda  *agenda
	outbox  *outbox
}

// judge advances an instance, given the facts known at now.
func (m *machine) judge(now Boot, in *instance) {
	if len(in.rule.edges) > 0 {
		m.judgeEdge(now, in)
	} else {
		m.judgeLevel(now, in)
	}
	m.judgeAction(now, in)
	in.last = now
}

// judgeLevel evaluates the conditions of a level rule. Only time in which a condition is
// known to hold counts towards its duration.
func (m *machine) judgeLevel(now Boot, in *instance) {
	res := in.view.eval(in.rule.when, now)
	m.noteUnknown(now, in, res)
	if in.state == StatePending && in.truth == expr.True && res.Truth != expr.False {
		in.held += in.elapsed(now)
	}
	if res.Truth == expr.True && in.truth != expr.True {
		in.because = in.view.changed()
	}
	in.truth = res.Truth
	switch {
	case in.truth != expr.False:
		in.rest(now)
		in.falseSince = unset
	case in.falseSince == unset:
		in.falseSince, in.everFalse = now, true
	}
	if !in.active() {
		m.judgeInactive(now, in)
		return
	}
	m.judgeOver(now, in)
}

// rest records a stable period in which the condition was false, if there was one. It
// also resets the back-off of a target that has no health variable.
func (in *instance) rest(now Boot) {
	if in.falseSince == unset || now-in.falseSince < resetAfter {
		return
	}
	in.rested = now
	if in.on != nil && in.on.healthy == unset && in.on.acting == 0 && !in.on.hasHealth() {
		in.on.streak, in.on.ready = 0, 0
	}
}

// elapsed returns the time since the last evaluation, or 0 if the host was paused
// meanwhile: a condition is not known to hold during a pause.
func (in *instance) elapsed(now Boot) time.Duration {
	if now-in.last > lookEvery+gapDoubt {
		return 0
	}
	return now - in.last
}

func (m *machine) judgeInactive(now Boot, in *instance) {
	switch in.truth {
	case expr.False:
		in.enter(now, StateInactive)
		in.held = 0
	case expr.True:
		if in.state == StateInactive {
			in.enter(now, StatePending)
			in.held = 0
		}
		if in.held >= in.rule.for_ {
			m.activate(now, in)
		}
	}
}

// activate begins an incident. If the condition returns before a stable period has
// passed, the last action counts as ineffective. A condition that was briefly false
// proves nothing, because a restart resets many variables.
func (m *machine) activate(now Boot, in *instance) {
	in.enter(now, StateFiring)
	in.begun, in.calm = now, 0
	in.refused, in.times, in.reportedAt, in.retry = ReasonNone, 0, unset, 0
	in.observed = dryRun{}
	m.countNoEffect(now, in)
	if in.state == StateFiring {
		m.agenda.want(in)
	}
}

// judgeOver ends the incident once clear (by default, not when) has held for clear_for.
func (m *machine) judgeOver(now Boot, in *instance) {
	over := not(in.truth)
	if in.rule.clear != nil {
		over = in.view.eval(in.rule.clear, now).Truth
	}
	switch {
	case over == expr.True && in.over == expr.True:
		in.calm += in.elapsed(now)
	case over == expr.False:
		in.calm = 0
	}
	in.over = over
	if over == expr.True && in.calm >= in.rule.clearFor && in.state != StateActing && (in.state != StateOff || m.stable(now, in)) {
		m.clear(now, in)
	}
}

func not(t expr.Truth) expr.Truth {
	switch t {
	case expr.True:
		return expr.False
	case expr.False:
		return expr.True
	}
	return expr.Unknown
}

// clear ends the incident.
func (m *machine) clear(now Boot, in *instance) {
	in.release()
	m.outbox.emit(Outcome{Kind: Cleared, Rule: in.rule.Name, Target: in.target, At: now, Held: now - in.begun})
	in.enter(now, StateInactive)
	in.held, in.calm, in.edges = 0, 0, 0
	in.over = expr.Unknown
	if m.stable(now, in) {
		in.resetSteps()
	}
}

// noteUnknown emits Undecided once when a condition has been Unknown for long.
func (m *machine) noteUnknown(now Boot, in *instance, res expr.Result) {
	if res.Truth != expr.Unknown {
		in.unknown, in.undecided, in.missing = unset, false, 0
		return
	}
	if in.unknown == unset {
		in.unknown = now
	}
	if res.Missing >= 0 {
		in.missing = varOf(res.Missing)
	}
	if !in.undecided && now-in.unknown >= 3*in.patience() {
		in.undecided = true
		o := Outcome{Kind: Undecided, Reason: ReasonUnknown, Rule: in.rule.Name, Target: in.target, At: now, Var: in.missing}
		if res.Err != nil {
			o.Reason, o.Detail = ReasonMeaningless, res.Err.Error()
		}
		m.outbox.emit(o)
	}
}

// onEdges evaluates a rule for n new edges of its counter.
func (m *machine) onEdges(now Boot, in *instance, n int64) {
	res := in.view.eval(in.rule.when, now)
	m.noteUnknown(now, in, res)
	in.truth = res.Truth
	switch res.Truth {
	case expr.False:
		in.unsure = 0
		return
	case expr.Unknown:
		in.unsure += n // evaluated again when more is known
		return
	}
	n += in.unsure
	in.unsure = 0
	c := m.cells.readBy(in.rule.edges[0], in.target)
	in.view.remember(now)
	if r := m.journal.checkCause(in, c.cause); r != ReasonNone {
		m.skipEdge(now, in, r, c.cause)
		return
	}
	in.edged = now
	if in.state == StateOff {
		return // until no edge has come for long enough
	}
	in.edges += n
	in.edge = c.cause
	if !in.active() {
		m.activate(now, in)
	} else if in.state == StateCooling {
		m.countNoEffect(now, in)
	}
}

// skipEdge ignores an edge because of its cause, and emits Suppressed. For an edge from an
// event it emits at most once a minute, because other rules may react to that outcome
// too. It emits nothing for the rule's own events.
func (m *machine) skipEdge(now Boot, in *instance, r Reason, c Cause) {
	chain := m.journal.chain(c)
	if c.Kind == CauseChain {
		last := chain[strings.LastIndex(chain, chainSep)+1:]
		if last == in.rule.Name || sinceOf(now, in.passed) < refusalEvery {
			return
		}
		in.passed = now
	}
	m.outbox.emit(Outcome{Kind: Suppressed, Reason: r, Rule: in.rule.Name, Target: in.target, At: now, Facts: in.view.seen, Chain: through(chain, in.rule.Name)})
}

// judgeEdge advances an edge rule: it retries undecided edges, and ends the incident
// after a quiet period.
func (m *machine) judgeEdge(now Boot, in *instance) {
	if in.unsure > 0 {
		n := in.unsure
		in.unsure = 0
		was := in.undecided
		m.onEdges(now, in, n)
		if in.undecided && !was {
			in.unsure = 0 // too late to act; Undecided was emitted
		}
	}
	quiet := resetAfter
	if in.state == StateOff {
		quiet = offEvery
	}
	if in.edges == 0 && (in.state == StateCooling || in.state == StateOff) && now-max(in.acted, in.edged) >= quiet && m.stable(now, in) {
		m.clear(now, in)
	}
}

// stable reports whether a stable period has passed since the last action, so that the
// next fault counts as a new one. The condition of a level rule must have been false for
// that period. If the rule acted on its own target, the target must also have been
// healthy.
func (m *machine) stable(now Boot, in *instance) bool {
	if in.acted == unset {
		return true
	}
	after := in.acted + resetAfter
	if len(in.rule.edges) == 0 {
		if in.rest(now); in.rested < after || in.on == nil || in.on.target != in.target {
			return in.rested >= after
		}
	}
	if in.on == nil || !in.on.hasHealth() {
		return now >= after
	}
	in.on = m.targets.state(in.on.target) // the target may have been forgotten and added again
	in.on.rest(now)
	return in.on.rested >= after
}

// resetSteps returns the instance to its first step.
func (in *instance) resetSteps() { in.step, in.tries, in.checked = 0, 0, true }

// judgeAction advances an instance that wants to act or has acted.
func (m *machine) judgeAction(now Boot, in *instance) {
	switch in.state {
	case StateFiring, StateExhausted:
		m.judgeFiring(now, in)
	case StateCooling:
		m.judgeEffect(now, in)
	case StateOff:
		if now-in.calledAt >= offEvery {
			m.callPerson(now, in, Off, ReasonNoEffect)
		}
	}
}

func (m *machine) judgeFiring(now Boot, in *instance) {
	if in.id != 0 && now-in.asked >= unanswered {
		in.release() // Permit was never called
	}
	if in.state == StateExhausted && sinceOf(now, in.calledAt) >= exhaustedEvery {
		m.callPerson(now, in, Exhausted, in.refused)
	}
	if in.id == 0 && now >= in.retry && (len(in.rule.edges) > 0 || in.truth == expr.True) {
		m.agenda.want(in)
	}
}

// judgeEffect checks whether an action helped, once the target has settled.
func (m *machine) judgeEffect(now Boot, in *instance) {
	if in.lasting() || now-in.acted < in.pause() {
		return
	}
	if len(in.rule.edges) > 0 {
		if in.edges > 0 {
			m.fireAgain(now, in)
		}
		return
	}
	if in.truth == expr.True && (in.checked || in.view.fresh(in.acted)) {
		m.countNoEffect(now, in)
		if in.state == StateCooling {
			m.fireAgain(now, in)
		}
	}
}

// lasting reports whether the last action lasts until the incident ends. Leased actions
// and notifications do, so an incident is notified only once.
func (in *instance) lasting() bool { return in.state == StateCooling && in.lasts }

// alerts reports whether the current step only notifies about a level. So does a last step whose
// action has nothing to act on.
func (in *instance) alerts() bool {
	return len(in.rule.edges) == 0 && (in.rung().op.class == ClassTell || in.absent && in.step == len(in.rule.Rungs)-1)
}

func (m *machine) fireAgain(now Boot, in *instance) {
	in.enter(now, StateFiring)
	in.retry = 0
	m.agenda.want(in)
}

// countNoEffect counts an action without effect. After noEffect of them the instance takes
// the next step or turns off.
func (m *machine) countNoEffect(now Boot, in *instance) {
	if m.stable(now, in) {
		in.resetSteps()
		return
	}
	if in.checked || in.lasts {
		return
	}
	in.checked = true
	in.tries++
	rung := in.rung()
	switch {
	case in.tries < noEffect:
	case in.step+1 < len(in.rule.Rungs):
		in.step++
		in.tries = 0
	case rung.revives, rung.op.leased, rung.op.class == ClassTell: // they disturb nothing
	case in.absent: // nothing was tried
	case in.rule.firesOnEachEvent(): // the next change of a file, or event, is no sign that the action failed
	default:
		in.edges = 0
		in.enter(now, StateOff)
		in.calledAt = unset
		m.callPerson(now, in, Off, ReasonNoEffect)
	}
}

// callPerson emits an outcome that calls for a person.
func (m *machine) callPerson(now Boot, in *instance, k OutcomeKind, r Reason) {
	in.calledAt = now
	in.view.remember(now)
	m.outbox.emit(Outcome{Kind: k, Reason: r, Rule: in.rule.Name, Target: in.target, Action: in.rung().text, At: now, Retry: in.retry, Facts: in.view.seen, Since: in.times})
	in.times = 0
}

// reset returns an instance to its initial state.
func (m *machine) reset(now Boot, in *instance) {
	in.release()
	in.enter(now, StateInactive)
	in.resetSteps()
	in.held, in.edges, in.refused, in.acted = 0, 0, ReasonNone, unset
	in.onTrial, in.shared.turn.awaited = false, nil
	m.agenda.mark(in)
}
