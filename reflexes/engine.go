package reflexes

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// never is a sentinel time that is later than any real time.
const never Uptime = math.MaxInt64

// unset is the value of a time that is not set.
const unset Uptime = -1

// Bounds on the engine's memory.
const (
	maxVariables = 65536
	maxTargets   = 8192
	maxHistory   = 256
)

// State is the state of a rule for one target.
type State uint8

// The states of a rule, in the order in which it goes through them. A rule that has acted too often enters StateExhausted,
// where it slows down and alerts an operator. A rule whose actions do not help gives up and enters StateOff. It stays there
// until its condition clears or an operator resets it.
const (
	StateInactive  State = iota
	StatePending         // the condition holds, not yet for long enough
	StateFiring          // the rule wants to act
	StateActing          // an action is under way
	StateCooling         // an action has ended, and its effect is not known yet
	StateExhausted       // the rule wants to act, but has acted too often
	StateOff             // the rule has stopped acting
)

var stateNames = [...]string{"inactive", "pending", "firing", "acting", "cooling", "exhausted", "off"}

// String returns the name of the state.
func (s State) String() string { return stateNames[min(int(s), len(stateNames)-1)] }

// Config configures an Engine.
type Config struct {
	// Boot is the ID of the host's current boot. Without it, state that is valid only within one boot cannot be
	// restored.
	Boot string
	// Seed seeds the jitter of back-offs. It should differ between hosts.
	Seed uint64
	// Disabled maps each action that this host cannot or may not take to the reason, such as "run" to "allow_run is off".
	Disabled map[string]string
}

// Engine evaluates rules against readings. It is a state machine that reads no clock, never blocks and performs no
// action. It is not safe for concurrent use.
//
// The caller drives the engine in a loop. It calls Step when new readings arrive or the wake time is reached. For each
// proposed action, it asks Permit just before acting. If permitted, it records the action, performs it and calls Done. Any
// of these calls can change the wake time and produce output. TakeOutcomes returns the events to publish, and TakeRecords
// returns the records to write to the journal. A returned slice is valid until the same method is called again.
type Engine struct {
	config Config

	variables  variableStore
	rules      *ruleSet
	targets    *actionTargetTable
	agenda     *evaluationQueue
	guard      *falseAlarmGuard
	machine    *stateMachine
	safeguards *safeguards
	running    runningActions
	journal    *journal
	outbox     *outbox
	restored   *restoredState // saved state of the agent's previous run; nil unless Restore was called

	now               Uptime
	started           bool   // Engine.Step has been called at least once
	snapshotLost      bool   // the saved state was unreadable, so all rate limits start exhausted
	hasUnknownTargets bool   // at least one target is still tracked although none of its variables has a value
	fullReportedAt    Uptime // when the engine last warned that it cannot track any more targets
	firings           []Firing
	lastChangeSeq     uint64   // sequence number of the latest change to any variable
	lastProposalID    uint64   // ID of the most recently proposed action
	lastActionID      ActionID // the most recently assigned action ID
	stats             Stats
}

// Stats holds the counters of an engine.
type Stats struct {
	Judged  uint64 // evaluations of rules
	Refused uint64 // readings dropped because they were invalid or a memory limit was reached
}

// NewEngine returns an engine without rules.
func NewEngine(c Config) *Engine {
	e := &Engine{
		config: c, fullReportedAt: unset, variables: variableStore{}, journal: &journal{},
		rules:  &ruleSet{instances: map[instanceKey]*ruleInstance{}},
		agenda: &evaluationQueue{wakeAt: never},
	}

	e.targets = &actionTargetTable{variables: e.variables, seed: c.Seed, known: map[Target]bool{Host(): true}, states: map[Target]*targetState{}}
	e.guard = &falseAlarmGuard{variables: e.variables, queue: e.agenda, distrustPeersUntil: unset}
	for i, id := range pressureVars {
		e.guard.pressure[i] = e.variables.getOrCreate(id, Host())
	}

	e.outbox = &outbox{rules: e.rules, journal: e.journal}
	e.machine = &stateMachine{variables: e.variables, targets: e.targets, journal: e.journal, queue: e.agenda, outbox: e.outbox}
	e.safeguards = &safeguards{journal: e.journal, targets: e.targets, guard: e.guard, rules: e.rules, mutes: muteTable{}}
	return e
}

// Stats returns the engine's counters.
func (e *Engine) Stats() Stats { return e.stats }

// Firing is a rule's proposal to act now. The caller must pass it to Permit before it performs the action.
type Firing struct {
	Rule   string
	Target Target // the rule's target
	On     Target // the action's target
	Rung   *Rung
	Class  ActionClass
	Facts  []Reading // the readings that the rule's condition used
	Sensed Uptime    // when the newest of the rule's readings was taken
	Stage  uint64    // identifies the staged rollout of the rule's version (Staging.ID)
	Dry    bool      // the action is only reported, not performed
	// LocalRepair is set if the rule has an administrator's consent to its commands and units.
	LocalRepair bool
	Once        bool // the rule has once = true
	// Held is set while this host waits for other hosts to try the rule's action first. Meanwhile the caller should not use
	// up any of the app's disruption budget, because those hosts may need it.
	Held bool
	// Awaited lists the hosts that try this action before this host may. If one of them becomes unreachable, the caller must
	// report that to the engine, by listing the host in SafeguardInputs.Others with PhaseLost.
	Awaited []string

	id   uint64
	inst *ruleInstance
}

// Step feeds new readings to the rules, and returns the actions that they propose. It also returns when Step must be
// called again if no readings arrive before then.
func (e *Engine) Step(now Uptime, readings []Reading) ([]Firing, Uptime) {
	now = e.advanceClock(now)
	e.firings = e.firings[:0]
	e.detectAgentStall(now)

	for len(e.agenda.heap) > 0 && e.agenda.heap[0].wakeAt <= now {
		e.agenda.queueEvaluation(e.agenda.heap[0])
		e.agenda.heap.set(e.agenda.heap[0], never)
	}

	for i := range readings {
		e.applyReading(now, &readings[i])
		if !readings[i].Value.Known() {
			e.forgetTargetIfNoValues(stripLogPattern(readings[i].Var, readings[i].Target))
		}
	}

	e.evaluate(now)
	e.proposeQueuedActions(now)
	return e.firings, e.NextWakeTime()
}

// NextWakeTime returns when Step must next be called if no readings arrive earlier. If that time has been reached, Step is due at
// once. Any other method of the engine may make the time earlier.
func (e *Engine) NextWakeTime() Uptime { return e.agenda.wakeAt }

// advanceClock moves the engine's time to now, but never backwards, and returns it.
func (e *Engine) advanceClock(now Uptime) Uptime {
	e.now = max(e.now, now)
	return e.now
}

// detectAgentStall makes the host distrust its own view (see falseAlarmGuard) if Step is called much later than requested, which
// means that the host or the agent was paused.
func (e *Engine) detectAgentStall(now Uptime) {
	if e.started && e.agenda.wakeAt != never && now-e.agenda.wakeAt > pauseThreshold {
		e.guard.startIgnoringPeerReadings(now)
	}
	e.started = true
}

// DistrustsPeersUntil returns until when this host ignores its readings about other hosts. It does so for a while after it has stalled,
// because the others then wrongly appear to have been silent. A time in the past means that the readings are trusted.
func (e *Engine) DistrustsPeersUntil() Uptime { return e.guard.distrustPeersUntil }

// evaluate evaluates all queued rule instances, and updates the time of the next Step.
func (e *Engine) evaluate(now Uptime) {
	for len(e.agenda.toEvaluate) > 0 {
		inst := e.agenda.toEvaluate[len(e.agenda.toEvaluate)-1]
		e.agenda.toEvaluate = e.agenda.toEvaluate[:len(e.agenda.toEvaluate)-1]
		inst.dirty = false
		if inst.dropped {
			continue
		}
		e.stats.Judged++
		e.machine.evaluate(now, inst)
		e.agenda.schedule(now, inst)
	}
	e.agenda.updateWakeTime(now)
}

// proposeQueuedActions proposes the actions of the queued rule instances. Rules that belong to an app go before mesh-wide
// rules, and within each group the least disruptive action goes first.
func (e *Engine) proposeQueuedActions(now Uptime) {
	if len(e.agenda.toPropose) > 1 {
		slices.SortFunc(e.agenda.toPropose, compareByActionPriority)
	}
	for _, inst := range e.agenda.toPropose {
		inst.proposalQueued = false
		e.proposeAction(now, inst)
		e.agenda.schedule(now, inst)
	}
	e.agenda.toPropose = e.agenda.toPropose[:0]
	e.agenda.updateWakeTime(now)
}

func compareByActionPriority(a, b *ruleInstance) int {
	return cmp.Or(
		cmp.Compare(boolToInt(a.rule.App == ""), boolToInt(b.rule.App == "")),
		cmp.Compare(a.currentStep().op.rank, b.currentStep().op.rank),
		cmp.Compare(a.rule.Name, b.rule.Name),
		cmp.Compare(a.reaction.lastRunAt, b.reaction.lastRunAt), // else a busy target would starve the rule's other targets
		cmp.Compare(a.target.Scope, b.target.Scope),
		cmp.Compare(a.target.Name, b.target.Name),
	)
}

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}

// TakeOutcomes returns the outcomes since its last call.
func (e *Engine) TakeOutcomes() []Outcome { return e.outbox.take() }

// TakeRecords returns the journal records made since its last call, in order. A record of a permitted action shares its
// slice of readings with the engine, so use it before calling the engine again.
func (e *Engine) TakeRecords() []JournalRecord { return e.journal.take() }

// SetRules replaces the rules. A rule with the same name and hash keeps its state, and a changed rule keeps its waiting events.
// The caller must still call Done for the actions that are under way.
func (e *Engine) SetRules(now Uptime, rules []*Rule) {
	now = e.advanceClock(now)
	old := e.rules.list
	e.rules.list = make([]*ruleState, 0, len(rules))
	for _, r := range rules {
		i := slices.IndexFunc(old, func(s *ruleState) bool { return s.rule.Name == r.Name && s.rule.Hash == r.Hash })
		if i >= 0 {
			e.updateStage(now, old[i], r.rollout)
			e.rules.list = append(e.rules.list, old[i])
			old = slices.Delete(slices.Clone(old), i, i+1)
			continue
		}
		s := &ruleState{
			rule: r, wantedAt: unset, announcedAt: unset, loadedAt: now, disabledReason: e.config.disabledReason(r),
			rollout: r.rollout, turn: crossHostActionQueue{queuedAt: unset}, pace: &reactionPace{},
		}
		if i := slices.IndexFunc(old, func(s *ruleState) bool { return s.rule.Name == r.Name }); i >= 0 {
			s.pace = old[i].pace
		}
		e.restoreRule(s, now)
		e.rules.list = append(e.rules.list, s)
	}

	// Rules loaded from now on are new, so the loss of the saved rate limits does not affect them.
	e.snapshotLost = false
	replaced := map[instanceKey]*ruleInstance{}
	for _, s := range old {
		s.gone = true
		for k, inst := range e.rules.instances {
			if inst.shared == s {
				replaced[k] = inst
				e.dropInstance(k, inst)
			}
		}
	}

	for _, s := range e.rules.list {
		for t := range e.targets.known {
			e.addInstance(now, s, t)
		}
	}

	for k, earlier := range replaced {
		if inst := e.rules.instances[k]; inst != nil {
			inst.inheritEvents(earlier)
		}
	}

	e.endInterruptedActions(now)
	e.evaluate(now)
}

// disabledReason returns why this host cannot run a rule, or "" if it can.
func (c *Config) disabledReason(r *Rule) string {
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
func (e *Engine) addInstance(now Uptime, s *ruleState, t Target) {
	k := instanceKey{s.rule.Name, t}
	if s.disabledReason != "" || !s.rule.selects(t) || e.rules.instances[k] != nil {
		return
	}
	inst := &ruleInstance{
		shared: s, rule: s.rule, target: t, input: conditionInput{rule: s.rule, target: t, guard: e.guard},
		heapIndex: -1, wakeAt: never, evaluatedAt: now, stateSince: now,
		falseSince: unset, stableAt: unset, lastEdgeAt: unset, effectChecked: true, unknownSince: unset,
		lastAction: unset, reportedAt: unset, alertedAt: unset, skipReportedAt: unset,
		blockedSince: unset,
	}
	e.rules.instances[k] = inst

	e.subscribe(inst)
	e.syncRestartCount(now, t)
	inst.input.readings = make([]Reading, 0, len(inst.input.variables))
	e.restoreInstance(inst, now)
	e.agenda.queueEvaluation(inst)
}

// subscribe connects a new instance to the variables that it depends on.
func (e *Engine) subscribe(inst *ruleInstance) {
	t := inst.target
	for _, ref := range inst.rule.refs {
		if ref.id == OutputMatches {
			inst.addInput(e.variables.getOrCreate(ref.id, inst.rule.LogMatchKey(t)))
			continue
		}
		inst.addInput(e.variables.variableForRule(ref.id, ref.targetFor(t)))
		if isUnreliableUnderHostLoad(ref.id) {
			inst.addInput(e.variables.getOrCreate(CheckTimeouts, t))
			inst.addInput(e.variables.getOrCreate(AppRunning, t))
			for _, c := range e.guard.pressure {
				inst.addInput(c)
			}
		}
		if isAboutOtherHosts(ref.id) && !slices.Contains(e.guard.peerReaders, inst) {
			e.guard.peerReaders = append(e.guard.peerReaders, inst)
		}
	}

	for _, id := range inst.rule.edgeCounters {
		c := e.variables.variableForRule(id, variableRef{id, inst.rule.edgeSense}.targetFor(t))
		inst.addInput(c)
		c.edgeReaders = append(c.edgeReaders, inst)
	}

	for _, sense := range inst.input.senses() {
		for _, id := range senseStateVars {
			inst.addInput(e.variables.getOrCreate(id, sense))
		}
	}

	units := inst.rule.units
	if t.Scope == ScopeUnit {
		units = append(slices.Clone(units), t.Name)
	}
	for _, unit := range units {
		for _, id := range []VarID{UnitState, UnitSub, UnitInUse} {
			inst.addInput(e.variables.getOrCreate(id, Target{ScopeUnit, unit}))
		}
	}
}

// dropInstance removes an instance.
func (e *Engine) dropInstance(k instanceKey, inst *ruleInstance) {
	inst.dropped = true
	if inst.onTrial && inst.currentStep().Do.Op == "evict" {
		// The copy is gone, so the eviction worked. For a while, this host may repeat it without waiting for other hosts.
		inst.shared.turn.exemptUntil = e.now + turnExemption
	}

	e.agenda.heap.set(inst, never)
	delete(e.rules.instances, k)
	for _, c := range inst.input.variables {
		c.readers = slices.DeleteFunc(c.readers, func(o *ruleInstance) bool { return o == inst })
		c.edgeReaders = slices.DeleteFunc(c.edgeReaders, func(o *ruleInstance) bool { return o == inst })
		if c.id == OutputMatches && len(c.readers) == 0 {
			delete(e.variables, variableKey{c.id, c.target})
		}
	}
	e.guard.peerReaders = slices.DeleteFunc(e.guard.peerReaders, func(o *ruleInstance) bool { return o == inst })
	e.agenda.toPropose = slices.DeleteFunc(e.agenda.toPropose, func(o *ruleInstance) bool { return o == inst })

	for i := range e.running {
		if e.running[i].inst == inst {
			e.running[i].inst = nil
		}
	}
	if ts := inst.actionTarget; ts != nil && ts.actor == inst {
		ts.actor = nil
		if inst.state != StateActing {
			ts.activeAction = 0 // this action will never start, so let other rules act on the target
		}
	}
}

// timeSince returns the time that has passed since start. If start is unset, it returns the largest possible duration.
func timeSince(now, start Uptime) time.Duration {
	if start == unset {
		return never
	}
	return now - start
}
