package reflexes

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// never is later than any time.
const never Boot = math.MaxInt64

// unset is the value of a time that is not set.
const unset Boot = -1

// Bounds on the engine's memory.
const (
	maxCells   = 65536
	maxTargets = 8192
	maxHistory = 256
)

// State is the state of a rule for one target.
type State uint8

// The states, in the order in which a rule goes through them. Exhausted is like Firing,
// but acts slowly and calls for a person. Off lasts until the condition is over or a
// person resets the rule.
const (
	StateInactive  State = iota
	StatePending         // the condition holds, not yet for long enough
	StateFiring          // it wants to act
	StateActing          // an action is under way
	StateCooling         // an action has ended, and its effect is not known yet
	StateExhausted       // it wants to act, and has done so too often
	StateOff             // it has stopped acting
)

var stateNames = [...]string{"inactive", "pending", "firing", "acting", "cooling", "exhausted", "off"}

// String returns the name of the state.
func (s State) String() string { return stateNames[min(int(s), len(stateNames)-1)] }

// Config configures an Engine.
type Config struct {
	// Boot names this boot of the host. Without it nothing can be restored.
	Boot string
	// Seed seeds the jitter of back-offs. It should differ between hosts.
	Seed uint64
	// Disabled are the actions that this host cannot or may not take, with the
	// reason: "run": "allow_run is off".
	Disabled map[string]string
}

// Engine evaluates rules over facts. It is a state machine that reads no clock, never
// blocks and performs no action. It is not safe for concurrent use.
//
// The owner calls Step with new facts, and without facts at the time that the last Step
// returned. It passes each Firing to Permit just before acting. It records and performs
// a permitted action, and then calls Done. After any of these calls, TakeOutcomes
// returns outcomes to publish, TakeRecords returns records to journal, and Wake may have
// changed. A returned slice is valid until the same method is called again.
type Engine struct {
	config Config

	cells      cellTable
	rules      *ruleSet
	targets    *targetTable
	agenda     *agenda
	guard      *guard
	machine    *machine
	safeguards *safeguards
	flights    flights
	journal    *journal
	outbox     *outbox
	carried    *carried // nil without Restore

	now        Boot
	started    bool // Step was called
	distrust   bool // the snapshot was unreadable, so limits start used up
	faded      bool // a target is kept although all its variables are unknown
	fullAt     Boot // when the lack of room for a target was last reported
	firings    []Firing
	changes    uint64 // last sequence number of a cell
	proposals  uint64 // last ID of a proposal
	lastAction ActID  // last ID of an action
	stats      Stats
}

// Stats holds the counters of an engine.
type Stats struct {
	Judged  uint64 // evaluations of rules
	Refused uint64 // facts that did not fit their variable, or were too many
}

// NewEngine returns an engine without rules.
func NewEngine(c Config) *Engine {
	e := &Engine{
		config: c, fullAt: unset, cells: cellTable{}, journal: &journal{},
		rules:  &ruleSet{instances: map[instanceKey]*instance{}},
		agenda: &agenda{promised: never},
	}
	e.targets = &targetTable{cells: e.cells, seed: c.Seed, known: map[Target]bool{Host(): true}, states: map[Target]*targetState{}}
	e.guard = &guard{cells: e.cells, agenda: e.agenda, doubtUntil: unset}
	for i, id := range pressureVars {
		e.guard.pressure[i] = e.cells.get(id, Host())
	}
	e.outbox = &outbox{rules: e.rules, journal: e.journal}
	e.machine = &machine{cells: e.cells, targets: e.targets, journal: e.journal, agenda: e.agenda, outbox: e.outbox}
	e.safeguards = &safeguards{journal: e.journal, targets: e.targets, guard: e.guard, mutes: muteTable{}}
	return e
}

// Stats returns the engine's counters.
func (e *Engine) Stats() Stats { return e.stats }

// Firing is a rule that wants to act now. It has to be taken to Permit before
// anything is done.
type Firing struct {
	Rule   string
	Target Target // the rule's target
	On     Target // the action's target
	Rung   *Rung
	Class  Class
	Facts  []Fact // the facts that the rule read
	Sensed Boot   // when the last of these was seen
	Stage  uint64 // Staging.ID of the rule
	Dry    bool   // the action is only reported, not performed
	// Held is set while the host waits for its turn. It then should not ask for a copy of the
	// disruption budget, which the host with the turn may need.
	Held bool
	// Awaited are the hosts that belong into Authority.Others as PhaseLost if they are unreachable.
	Awaited []string

	id uint64
	in *instance
}

// Step applies facts. It returns the rules that fire, and the time of the next Step if
// no facts arrive earlier.
func (e *Engine) Step(now Boot, facts []Fact) ([]Firing, Boot) {
	now = e.advance(now)
	e.firings = e.firings[:0]
	e.detectPause(now)
	for len(e.agenda.heap) > 0 && e.agenda.heap[0].wake <= now {
		e.agenda.mark(e.agenda.heap[0])
		e.agenda.heap.set(e.agenda.heap[0], never)
	}
	for i := range facts {
		e.applyFact(now, &facts[i])
		if !facts[i].Value.Known() {
			e.forgetIfUnknown(facts[i].Target)
		}
	}
	e.evaluate(now)
	e.proposeAll(now)
	return e.firings, e.Wake()
}

// Wake returns the time of the next Step if no facts arrive earlier. A time that is not
// after now means at once. Any other method may bring it forward.
func (e *Engine) Wake() Boot { return e.agenda.promised }

// advance moves the engine's time to now, but never backwards, and returns it.
func (e *Engine) advance(now Boot) Boot {
	e.now = max(e.now, now)
	return e.now
}

// detectPause begins self-doubt if Step is called much later than requested, which means that
// the host or the agent was paused.
func (e *Engine) detectPause(now Boot) {
	if e.started && e.agenda.promised != never && now-e.agenda.promised > gapDoubt {
		e.guard.doubt(now)
	}
	e.started = true
}

// Doubts returns when the host's self-doubt ends. A time that is not after now means
// that there is none.
func (e *Engine) Doubts() Boot { return e.guard.doubtUntil }

// evaluate evaluates the marked instances and updates the wake time.
func (e *Engine) evaluate(now Boot) {
	for len(e.agenda.marked) > 0 {
		in := e.agenda.marked[len(e.agenda.marked)-1]
		e.agenda.marked = e.agenda.marked[:len(e.agenda.marked)-1]
		in.dirty = false
		if in.dead {
			continue
		}
		e.stats.Judged++
		e.machine.judge(now, in)
		e.agenda.schedule(now, in)
	}
	e.agenda.promise(now)
}

// proposeAll proposes the instances that want to act: rules of an app before rules of the
// mesh, then the least disruptive action first.
func (e *Engine) proposeAll(now Boot) {
	if len(e.agenda.wanting) > 1 {
		slices.SortFunc(e.agenda.wanting, before)
	}
	for _, in := range e.agenda.wanting {
		in.wants = false
		e.propose(now, in)
		e.agenda.schedule(now, in)
	}
	e.agenda.wanting = e.agenda.wanting[:0]
	e.agenda.promise(now)
}

func before(a, b *instance) int {
	return cmp.Or(
		cmp.Compare(b2i(a.rule.App == ""), b2i(b.rule.App == "")),
		cmp.Compare(a.rung().op.rank, b.rung().op.rank),
		cmp.Compare(a.rule.Name, b.rule.Name),
		cmp.Compare(a.target.Scope, b.target.Scope),
		cmp.Compare(a.target.Name, b.target.Name),
	)
}

func b2i(b bool) int {
	if b {
		return 1
	}
	return 0
}

// TakeOutcomes returns the outcomes since its last call.
func (e *Engine) TakeOutcomes() []Outcome { return e.outbox.take() }

// TakeRecords returns the records made since its last call, in order. The facts in a
// record from Permit are valid until the next call of the engine.
func (e *Engine) TakeRecords() []Record { return e.journal.take() }

// SetRules replaces the rules. A rule with the same name and hash keeps its state.
// Actions that are under way still have to be ended by Done.
func (e *Engine) SetRules(now Boot, rules []*Rule) {
	now = e.advance(now)
	old := e.rules.list
	e.rules.list = make([]*ruleState, 0, len(rules))
	for _, r := range rules {
		i := slices.IndexFunc(old, func(s *ruleState) bool { return s.rule.Name == r.Name && s.rule.Hash == r.Hash })
		if i >= 0 {
			e.restage(now, old[i], r.stage)
			e.rules.list = append(e.rules.list, old[i])
			old = slices.Delete(slices.Clone(old), i, i+1)
			continue
		}
		s := &ruleState{rule: r, wanted: unset, shown: unset, loaded: now, why: e.config.unable(r), stage: r.stage, turn: turn{queuedAt: unset}}
		e.carryRule(s, now)
		e.rules.list = append(e.rules.list, s)
	}
	e.distrust = false // a rule that comes later has spent nothing
	for _, s := range old {
		s.gone = true
		for k, in := range e.rules.instances {
			if in.shared == s {
				e.dropInstance(k, in)
			}
		}
	}
	for _, s := range e.rules.list {
		for t := range e.targets.known {
			e.addInstance(now, s, t)
		}
	}
	e.endLost(now)
	e.evaluate(now)
}

// unable returns why this host cannot run a rule, or "" if it can.
func (c *Config) unable(r *Rule) string {
	for i := range r.Rungs {
		if why := c.Disabled[r.Rungs[i].Do.Op]; why != "" {
			return r.Rungs[i].Do.Op + ": " + why
		}
		for _, a := range r.Rungs[i].Tell {
			if why := c.Disabled[a.Op]; why != "" {
				return a.Op + ": " + why
			}
		}
	}
	return ""
}

// addInstance creates the instance of a rule for t, if the rule selects t.
func (e *Engine) addInstance(now Boot, s *ruleState, t Target) {
	k := instanceKey{s.rule.Name, t}
	if s.why != "" || !s.rule.selects(t) || e.rules.instances[k] != nil {
		return
	}
	in := &instance{
		shared: s, rule: s.rule, target: t, view: view{rule: s.rule, guard: e.guard}, slot: -1, wake: never, last: now, since: now,
		falseSince: unset, rested: unset, edged: unset, checked: true, unknown: unset, acted: unset, reportedAt: unset, calledAt: unset, passed: unset,
		blockedSince: unset,
	}
	e.rules.instances[k] = in
	for _, id := range in.rule.reads {
		if id == OutputMatches {
			in.read(e.cells.get(id, in.rule.OutputTarget(t)))
			continue
		}
		in.read(e.cells.readBy(id, t))
		if guarded(id) {
			in.read(e.cells.get(CheckTimeouts, t))
			in.read(e.cells.get(AppRunning, t))
			for _, c := range e.guard.pressure {
				in.read(c)
			}
		}
		if aboutPeers(id) && !slices.Contains(e.guard.peerReaders, in) {
			e.guard.peerReaders = append(e.guard.peerReaders, in)
		}
	}
	for _, id := range in.rule.edges {
		c := e.cells.readBy(id, t)
		in.read(c)
		c.edgeReaders = append(c.edgeReaders, in)
	}
	in.view.seen = make([]Fact, 0, len(in.view.cells))
	e.carryInstance(in, now)
	e.agenda.mark(in)
}

// dropInstance removes an instance.
func (e *Engine) dropInstance(k instanceKey, in *instance) {
	in.dead = true
	if in.onTrial && in.rung().Do.Op == "evict" {
		in.shared.turn.provenUntil = e.now + provenFor // the copy has left, as it should
	}
	e.agenda.heap.set(in, never)
	delete(e.rules.instances, k)
	for _, c := range in.view.cells {
		c.readers = slices.DeleteFunc(c.readers, func(o *instance) bool { return o == in })
		c.edgeReaders = slices.DeleteFunc(c.edgeReaders, func(o *instance) bool { return o == in })
		if c.id == OutputMatches && len(c.readers) == 0 {
			delete(e.cells, cellKey{c.id, c.target})
		}
	}
	e.guard.peerReaders = slices.DeleteFunc(e.guard.peerReaders, func(o *instance) bool { return o == in })
	e.agenda.wanting = slices.DeleteFunc(e.agenda.wanting, func(o *instance) bool { return o == in })
	for i := range e.flights {
		if e.flights[i].in == in {
			e.flights[i].in = nil
		}
	}
	if ts := in.on; ts != nil && ts.by == in {
		ts.by = nil
		if in.state != StateActing {
			ts.acting = 0 // only proposed
		}
	}
}

// sinceOf returns the time since at, or never if at is unset.
func sinceOf(now, at Boot) time.Duration {
	if at == unset {
		return never
	}
	return now - at
}
