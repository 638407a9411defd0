package reflexes

import "time"

// refuse postpones an action until retry and emits the reason. The same reason is
// emitted at most once a minute.
func (m *machine) refuse(now Boot, in *instance, r Reason, retry Boot) {
	in.release()
	in.retry = max(retry, now+time.Millisecond)
	in.times++
	if in.dry() {
		m.wouldRefuse(now, in, r)
		return
	}
	in.noteBlocked(now, r)
	if r == ReasonAsking || r == ReasonListening {
		if !in.awaitsLeader() {
			in.refused, in.reportedAt = r, unset
		}
		return // only the result of the wait is emitted
	}
	loud := r == ReasonLimit || in.tries >= manyTries && in.rung().revives
	switch {
	case loud && in.state == StateFiring:
		in.enter(now, StateExhausted)
		in.refused = r
		if sinceOf(now, in.calledAt) >= exhaustedEvery {
			m.callPerson(now, in, Exhausted, r)
		}
		return
	case !loud && in.state == StateExhausted && r != in.refused:
		in.enter(now, StateFiring)
	case in.state == StateExhausted:
		in.refused = r
		return // Exhausted is emitted periodically instead
	}
	lasting := r == ReasonRequested || r == ReasonDeploying || r == ReasonOwnAct || r == ReasonDepth || r == ReasonLease
	if r == in.refused && (lasting || sinceOf(now, in.reportedAt) < refusalEvery) {
		return
	}
	in.refused, in.reportedAt = r, now
	o := Outcome{Kind: Suppressed, Reason: r, Rule: in.rule.Name, Target: in.target, Action: in.rung().text, At: now, Retry: retry, Facts: in.view.seen, Since: in.times}
	if r == ReasonBusy || r == ReasonPriority {
		if ts := in.on; ts != nil && ts.by != nil {
			o.Detail = ts.by.rule.Name
		}
	}
	if r == ReasonTokens || r == ReasonDeadMan || r == ReasonLease || r == ReasonCorrelated {
		o.Detail = in.lacks
	}
	m.outbox.emit(o)
	in.times = 0
}

// wouldRefuse emits the reason that would have blocked a dry run.
func (m *machine) wouldRefuse(now Boot, in *instance, r Reason) {
	if r == in.refused && (len(in.rule.edges) == 0 || sinceOf(now, in.reportedAt) < refusalEvery) {
		return
	}
	in.refused, in.reportedAt, in.times = r, now, 0
	m.outbox.emit(Outcome{Kind: Observed, Reason: r, Rule: in.rule.Name, Target: in.target, Action: in.rung().text, At: now, Facts: in.view.seen})
}

// observe emits a dry run and advances the instance as if it had acted. Only the rule's
// own limit is charged.
func (m *machine) observe(now Boot, in *instance, r Reason) {
	in.release()
	o := Outcome{Kind: Observed, Reason: r, Rule: in.rule.Name, Target: in.target, Action: in.rung().text, At: now, Sensed: in.view.sensed, Facts: in.view.seen}
	if r == ReasonStaged {
		o.Detail = in.lacks
	}
	if run := (dryRun{o.Action, o.Detail, r}); run != in.observed || len(in.rule.edges) > 0 {
		in.observed = run // a level rule emits once per incident
		m.outbox.emit(o)
	}
	if l := in.rule.limit; l.N > 0 {
		in.shared.spent.spend(l, now)
	}
	in.edges, in.checked, in.lasts, in.acted = 0, true, false, now
	in.enter(now, StateCooling)
	m.agenda.mark(in)
}

// skip passes over an action that has nothing to act on. The rule goes through its steps at the usual
// pace, so that a later step still comes. Nothing is charged, and the outcome is emitted once.
func (m *machine) skip(now Boot, in *instance) {
	in.release()
	if in.refused != ReasonAbsent {
		m.outbox.emit(Outcome{Kind: Suppressed, Reason: ReasonAbsent, Rule: in.rule.Name, Target: in.target, Action: in.rung().text, At: now, Facts: in.view.seen})
	}
	in.refused, in.acted, in.edges = ReasonAbsent, now, 0
	in.checked, in.lasts, in.onTrial = len(in.rule.edges) > 0, false, false
	in.enter(now, StateCooling)
	m.agenda.mark(in)
}
