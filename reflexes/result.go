package reflexes

import (
	"cmp"
	"slices"
	"strings"
)

// Result is how an action ended.
type Result uint8

// The results.
const (
	Failed    Result = iota // it was tried, and went wrong
	Succeeded               // it was done
	Lost                    // the result is unknown; the action is not repeated for the same trigger
	NotDone                 // it was blocked before it changed anything; it is refunded and its effect is not judged
	Denied                  // the leader gave no permit; the engine forgets that the action started
)

// agentEnded is the detail of a lost action.
const agentEnded = "the agent ended before it was known"

// flight is an action whose result is awaited.
type flight struct {
	intent Record
	sensed Boot         // when the triggering fact was seen
	in     *instance    // nil if its rule is gone, or an earlier run of the agent began it
	ts     *targetState // nil if an earlier run began it
	before undo
}

// undo is the state of an instance and its target before an action started.
type undo struct {
	edges                 int64
	times                 int
	refused               Reason
	onTrial               bool
	streak                int
	ready, acted, healthy Boot
}

// flights are the actions that are under way.
type flights []flight

// add registers an action and returns its record. It copies the facts, which may
// change meanwhile, into the buffer of an earlier action.
func (fs *flights) add(f flight) Record {
	n := len(*fs)
	*fs = slices.Grow(*fs, 1)[:n+1]
	f.intent.Facts = append((*fs)[n].intent.Facts[:0], f.intent.Facts...)
	(*fs)[n] = f
	return f.intent
}

// remove removes and returns an action, or nil if it is not under way. The result is
// valid until the next add.
func (fs *flights) remove(act ActID) *flight {
	i := slices.IndexFunc(*fs, func(f flight) bool { return f.intent.Act == act })
	if i < 0 {
		return nil
	}
	last := len(*fs) - 1
	f := &(*fs)[last]
	(*fs)[i], *f = *f, (*fs)[i]
	*fs = (*fs)[:last]
	return f
}

// Done ends an action that was tried. If it failed, detail says why.
func (e *Engine) Done(now Boot, act ActID, ok bool, detail string) {
	r := Failed
	if ok {
		r = Succeeded
	}
	e.End(now, act, r, detail)
}

// End ends an action with a result. Facts that the action caused carry its ID, both
// before and after End.
func (e *Engine) End(now Boot, act ActID, r Result, detail string) {
	now = e.advance(now)
	e.end(now, act, r, detail)
	e.evaluate(now)
}

func (e *Engine) end(now Boot, act ActID, r Result, detail string) {
	f := e.flights.remove(act)
	if f == nil {
		return // already ended, or from another run
	}
	if r == Lost {
		detail = agentEnded
	}
	ok := r == Succeeded
	e.journal.add(Record{Kind: RecordResult, Act: act, At: now, Boot: e.config.Boot, OK: ok, NotDone: r >= NotDone, Detail: truncate(detail)})
	if f.ts != nil && f.ts.acting == act {
		f.ts.acting, f.ts.by, f.ts.acted = 0, nil, now
	}
	if r >= NotDone {
		e.heldBack(now, f, r, detail)
		return
	}
	e.outbox.emitResult(f, Outcome{Kind: Finished, At: now, OK: ok, Lost: r == Lost, Detail: detail})
	in := f.in
	if in == nil {
		return
	}
	in.acted, in.lastFailed = now, r == Failed
	in.enter(now, StateCooling)
	if in.lasts = ok && (in.rung().op.leased || in.alerts()); in.lasts { // no improvement is expected of it
		in.tries = 0
	}
	if r == Failed && len(in.rule.edges) > 0 && in.edges == 0 {
		in.edges = 1 // the edge still needs its action
	}
	if in.edges > 0 {
		e.machine.countNoEffect(now, in)
	}
	e.agenda.mark(in)
}

// heldBack refunds an action that was not performed. Its rule retries at the pace of the
// target's back-off.
func (e *Engine) heldBack(now Boot, f *flight, r Result, detail string) {
	rec := &f.intent
	if rec.Class != ClassTell && !rec.Leased && !rec.Revives {
		e.safeguards.host.giveBack(rec.At)
	}
	o := Outcome{Kind: Suppressed, Reason: ReasonNotDone, At: now, Detail: detail}
	if in := f.in; in != nil {
		in.shared.spent.giveBack(rec.At)
		in.enter(now, StateFiring)
		in.checked, in.onTrial = true, f.before.onTrial
		if r == Denied { // the rule fires again at once, and Permit emits the reason
			b := f.before
			in.edges, in.times, in.refused = max(in.edges, b.edges), b.times, cmp.Or(b.refused, ReasonAsking)
			f.ts.streak, f.ts.ready, f.ts.acted = b.streak, b.ready, b.acted
			if f.ts.healthy == rec.At {
				f.ts.healthy = b.healthy
			}
			e.journal.drop(rec.Act)
			e.agenda.mark(in)
			return
		}
		in.refused, in.reportedAt = ReasonNotDone, now
		in.noteBlocked(now, ReasonNotDone)
		in.retry = max(now+settle, now+min(in.rule.cooldown, maxBackoff), f.ts.ready)
		o.Retry = in.retry
		e.agenda.mark(in)
	}
	e.outbox.emitResult(f, o)
}

// endLost ends the actions that an earlier run of the agent left open. It runs after the
// rules are set, because the outcomes need their stages.
func (e *Engine) endLost(now Boot) {
	if e.carried == nil {
		return
	}
	for _, act := range e.carried.lost {
		e.end(now, act, Lost, "")
	}
	e.carried.lost = nil
}

// truncate shortens a detail for a record. The event carries the full text.
func truncate(detail string) string {
	const most = 512
	if len(detail) <= most {
		return detail
	}
	return strings.ToValidUTF8(detail[:most], "") + "…"
}
