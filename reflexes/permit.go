package reflexes

import (
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Authority is the owner's view of the mesh's safeguards, taken just before an action.
// The zero value allows local actions (class A).
type Authority struct {
	Frozen     bool     // the whole mesh is frozen
	FrozenApps []string // apps that are frozen
	Hard       bool     // the freeze also blocks restarts in place
	SameRule   int      // hosts, this one among them, on which the rule fired or wanted to in the last minute; see Engine.Wants
	GateShut   bool     // the failure gate is closed on this host
	Needless   bool     // the action's goal is already met, or under way
	Permitted  bool     // for class B: the action may start, and then asks the leader for its permit
	NoToken    bool     // if not Permitted: a leader has denied the last permit; false: none can be asked
	AskAt      Boot     // if not Permitted: when a leader is asked again
	Lacks      string   // why there is no permit, or no lease
	Asking     bool     // of claim: the lease is being requested; no refusal is emitted yet
	Leased     bool     // of claim: this host holds the lease
	Staged     string   // for class B: why the rule is not in force on this host now; empty if it is
	Scarce     bool     // acting would leave too few ready copies
	Listening  bool     // for an action that takes a ready copy: other hosts may be about to announce that they take one too
	Absent     bool     // the action is on an app or a copy that this host does not have
	Repair     bool     // for class B: the host has consented to the action as a local repair, which needs no leader

	Others      []HostPhase // of the rule, on the other hosts that have announced one
	JustStarted bool        // this agent may not have heard all phases yet
	CutOff      bool        // this host reaches no other, so their silence says nothing about them
}

// Act is a permitted action. It is already recorded and charged to the limits, whether
// or not it completes.
type Act struct {
	ID      ActID
	Rule    string
	Target  Target // the rule's target
	On      Target // the action's target
	Tell    []intent.Action
	Do      intent.Action // Op is "" if the step only notifies
	Class   Class
	Durable bool   // its record has to be on disk before it begins
	Stage   uint64 // Staging.ID of the rule
	Chain   string // chain for the action's effects: the rules that led to it, then its own
	Sensed  Boot   // when the triggering fact was seen
	Facts   []Fact
	Absent  bool // see Authority.Absent; only Tell is to be done
}

// proposed is a placeholder for the ID of an action that is not permitted yet.
const proposed ActID = 1<<64 - 1

// propose lets an instance fire, if the limits of this host allow.
func (e *Engine) propose(now Boot, in *instance) {
	if !in.wantsToAct() || in.id != 0 || in.dead {
		return
	}
	rung := in.rung()
	ts := e.targets.state(rung.targetFor(in.target))
	in.on = ts
	if len(in.rule.edges) == 0 || in.refused == ReasonNone {
		in.view.remember(now)
	}
	r, retry := e.safeguards.checkLocal(now, in, ts)
	if r == ReasonBusy && ts.by != nil && ts.by.state != StateActing {
		r = ReasonPriority
	}
	if r != ReasonNone {
		e.machine.refuse(now, in, r, retry)
		return
	}
	e.proposals++
	in.id, in.asked = e.proposals, now
	if rung.occupies() {
		ts.acting, ts.by = proposed, in
	}
	e.firings = append(e.firings, Firing{
		Rule: in.rule.Name, Target: in.target, On: ts.target, Rung: rung, Class: rung.op.class,
		Facts: in.view.seen, Sensed: in.view.sensed, Stage: in.shared.stage.ID, Dry: in.dry(), id: in.id, in: in,
		Held: in.shared.turn.held && !in.shared.turn.granted, Awaited: in.shared.turn.awaited,
	})
}

// Permit decides whether a firing may act. Call it just before the action, on the
// goroutine that performs or orders it. If the action is permitted, Permit makes its
// record and charges the limits; the caller writes the record, acts, and calls Done.
// Otherwise the rule retries by itself.
func (e *Engine) Permit(now Boot, f Firing, a Authority) (Act, bool) {
	now = e.advance(now)
	in := f.in
	if in == nil || in.dead || in.id != f.id || !in.wantsToAct() {
		e.outbox.emit(Outcome{Kind: Suppressed, Reason: ReasonGone, Rule: f.Rule, Target: f.Target, At: now, Action: f.Rung.String()})
		return Act{}, false
	}
	rung, ts := in.rung(), in.on
	r, retry := in.recheck(now)
	if r == ReasonNone {
		r, retry = e.safeguards.checkLocal(now, in, ts)
	}

	staged := in.staged()
	if staged == "" && rung.op.class == ClassB {
		staged = a.Staged
	}
	in.absent = a.Absent
	switch {
	case r == ReasonNone && staged != "":
		r, in.lacks = ReasonStaged, staged
		if rung.takesTurns() && !a.Absent {
			e.safeguards.notePending(now, in.shared) // so that the hosts of the first stages take turns
		}
	case r == ReasonNone && a.Absent && len(rung.Tell) == 0 && !in.rule.Observe:
		e.machine.skip(now, in)
		e.evaluate(now)
		return Act{}, false
	case r == ReasonNone && !a.Absent:
		e.machine.endTrialIfHelped(now, in)
		r = e.safeguards.checkMesh(now, in, a)
		retry = now + time.Second
		switch r {
		case ReasonTokens, ReasonDeadMan:
			in.lacks, retry = a.Lacks, max(retry, a.AskAt)
		case ReasonLease:
			in.lacks = a.Lacks
		}
	}

	switch {
	case in.rule.Observe, staged != "":
		e.machine.observe(now, in, r)
		e.evaluate(now)
		return Act{}, false
	case r != ReasonNone:
		e.machine.refuse(now, in, r, retry)
		e.agenda.mark(in)
		e.evaluate(now)
		return Act{}, false
	}
	act := e.start(now, in, ts, rung)
	e.agenda.schedule(now, in)
	e.agenda.promise(now)
	return act, true
}

// Unleased reports whether, since its last call, an action lacked only its lease. The
// owner should then request the lease.
func (e *Engine) Unleased() bool {
	unleased := e.safeguards.needs.lease
	e.safeguards.needs.lease = false
	return unleased
}

// Leased notifies the engine that the lease for a rule's action has arrived.
func (e *Engine) Leased(now Boot, rule string, t Target) {
	now = e.advance(now)
	if in := e.rules.instances[instanceKey{rule, t}]; in != nil && in.wantsToAct() && in.id == 0 && in.rung().op.leased {
		in.retry = min(in.retry, now)
		e.agenda.mark(in)
	}
	e.evaluate(now)
}

// Lapsed notifies the engine that a leased action ended before its incident did. The
// rule then fires again.
func (e *Engine) Lapsed(now Boot, rule string, t Target) {
	now = e.advance(now)
	if in := e.rules.instances[instanceKey{rule, t}]; in != nil && in.lasting() && in.rung().op.leased {
		in.lasts, in.checked = false, true // it had helped
		e.machine.fireAgain(now, in)
	}
	e.evaluate(now)
}

// start charges and records an action.
func (e *Engine) start(now Boot, in *instance, ts *targetState, rung *Rung) Act {
	e.lastAction++
	rec := Record{
		Kind: RecordIntent, Act: e.lastAction, At: now, Boot: e.config.Boot, Class: rung.op.class, Rule: in.rule.Name, Hash: in.rule.Hash, Target: in.target, On: ts.target,
		Action: rung.text, Rung: in.step, Durable: rung.op.durable, Revives: rung.revives, Leased: rung.op.leased, Facts: in.view.seen,
	}
	rec.Chain = e.journal.chain(in.cause(now))
	before := undo{onTrial: in.onTrial, edges: in.edges, refused: in.refused, times: in.times, streak: ts.streak, ready: ts.ready, acted: ts.acted, healthy: ts.healthy}
	e.safeguards.charge(now, in.shared, ts, rung)
	if rung.occupies() {
		ts.acting, ts.by = e.lastAction, in
	}
	e.journal.add(e.flights.add(flight{intent: rec, sensed: in.view.sensed, in: in, ts: ts, before: before}))
	in.id, in.edges, in.checked = 0, 0, false
	in.lasts = false
	if rung.takesTurns() && !in.absent {
		in.onTrial, in.shared.turn.granted = true, in.shared.turn.joined && now >= in.shared.turn.provenUntil
	}
	in.refused, in.times, in.retry = ReasonNone, 0, 0
	in.enter(now, StateActing)
	e.outbox.emit(Outcome{Kind: Fired, Rule: in.rule.Name, Target: in.target, Action: rung.text, Act: e.lastAction, At: now, Sensed: in.view.sensed, Facts: in.view.seen})
	return Act{
		ID: e.lastAction, Rule: in.rule.Name, Target: in.target, On: ts.target, Tell: rung.Tell, Do: rung.Do,
		Class: rung.op.class, Durable: rung.op.durable, Stage: in.shared.stage.ID, Sensed: in.view.sensed, Facts: in.view.seen,
		Chain: rec.Through(), Absent: in.absent,
	}
}

// Wants returns the rules that took or wanted a disruptive action on this host within
// the last minute. Hosts exchange these lists to learn that a rule holds on many of them.
func (e *Engine) Wants(now Boot) []string {
	var out []string
	for _, s := range e.rules.list {
		if s.wanted != unset && now-s.wanted < time.Minute {
			out = append(out, s.rule.Name)
		}
	}
	return out
}

// AnnounceDue reports whether, since its last call, Wants has become due to be sent to other hosts.
func (e *Engine) AnnounceDue() bool {
	wished := e.safeguards.needs.announce
	e.safeguards.needs.announce = false
	return wished
}

// Reset resets a rule's state for a target, and the back-off, at an operator's request.
func (e *Engine) Reset(now Boot, rule string, t Target) bool {
	now = e.advance(now)
	in := e.rules.instances[instanceKey{rule, t}]
	if in == nil || in.state == StateActing {
		return false
	}
	if in.on != nil {
		in.on.streak, in.on.ready = 0, 0
	}
	e.machine.reset(now, in)
	e.evaluate(now)
	return true
}
