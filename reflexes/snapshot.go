package reflexes

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
)

// snapshot is the stored state of the engine. After a restart, the agent needs only this and the later records of the
// journal. The current values of variables are not stored, because the senses measure them again.
type snapshot struct {
	Format    int                `json:"format"`
	Boot      string             `json:"boot"`
	At        Uptime             `json:"at"`
	Acts      ActionID           `json:"acts"`
	Doubt     Uptime             `json:"doubt,omitempty"`
	Host      []Uptime           `json:"host,omitempty"`
	Rules     []ruleSnapshot     `json:"rules,omitempty"`
	Targets   []targetSnapshot   `json:"targets,omitempty"`
	Instances []instanceSnapshot `json:"instances,omitempty"`
	Loans     json.RawMessage    `json:"loans,omitempty"` // unused; only snapshots written by the first release have it
	Mutes     []muteSnapshot     `json:"mutes,omitempty"`
	History   []JournalRecord    `json:"history,omitempty"`
	Flights   []JournalRecord    `json:"flights,omitempty"` // the actions in flight, with the readings that triggered them
}

type ruleSnapshot struct {
	Name  string   `json:"name"`
	Hash  string   `json:"hash"`
	Spent []Uptime `json:"spent"`
}

type targetSnapshot struct {
	Target Target `json:"target"`
	Streak int    `json:"streak"`
	Acted  Uptime `json:"acted"`
	Ready  Uptime `json:"ready"`
}

type instanceSnapshot struct {
	Rule    string `json:"rule"`
	Hash    string `json:"hash"`
	Target  Target `json:"target"`
	State   State  `json:"state"`
	Held    Uptime `json:"held,omitempty"`
	Begun   Uptime `json:"begun,omitempty"`
	Level   int    `json:"level,omitempty"`
	Tries   int    `json:"tries,omitempty"`
	Checked bool   `json:"checked,omitempty"`
	Lasts   bool   `json:"lasts,omitempty"`
	Acted   Uptime `json:"acted,omitempty"`
	Edges   int64  `json:"edges,omitempty"`
	Edge    Cause  `json:"edge,omitzero"`
}

type muteSnapshot struct {
	Rule   string `json:"rule,omitempty"`
	Target Target `json:"target,omitzero"`
	Until  Uptime `json:"until"`
	Why    Reason `json:"why"`
}

const snapshotFormat = 1

// Snapshot encodes the state of the engine, as of the last time that it was given.
func (e *Engine) Snapshot() ([]byte, error) { return e.SnapshotAt(e.now) }

// SnapshotAt encodes the state of the engine at now.
func (e *Engine) SnapshotAt(now Uptime) ([]byte, error) {
	e.advanceClock(now)
	s := snapshot{
		Format: snapshotFormat, Boot: e.config.Boot, At: e.now, Acts: e.lastActionID, Doubt: e.guard.distrustPeersUntil,
		Host: e.safeguards.hostActions.actionTimes, History: e.journal.historyOldestFirst(),
	}

	for _, r := range e.rules.list {
		if len(r.spent.actionTimes) > 0 {
			s.Rules = append(s.Rules, ruleSnapshot{r.rule.Name, r.rule.Hash, r.spent.actionTimes})
		}
	}
	for t, ts := range e.targets.states {
		if ts.streak > 0 || ts.lastAction != unset {
			s.Targets = append(s.Targets, targetSnapshot{t, ts.streak, ts.lastAction, ts.nextAllowed})
		}
	}
	for i := range e.running {
		s.Flights = append(s.Flights, e.running[i].startRecord)
	}

	for k, inst := range e.rules.instances {
		// Remember which of the rule's actions were already tried. If the fault returns soon, the rule continues from there.
		escalating := inst.tries > 0 || inst.step > 0 || !inst.effectChecked
		if inst.state != StateInactive || escalating && !e.machine.isStable(e.now, inst) {
			s.Instances = append(s.Instances, instanceSnapshot{
				Rule: k.rule, Hash: inst.rule.Hash, Target: k.target, State: inst.state, Held: inst.heldFor, Begun: inst.incidentStart, Level: inst.step,
				Tries: inst.tries, Checked: inst.effectChecked, Lasts: inst.actionPersists, Acted: inst.lastAction, Edges: inst.pendingEdges, Edge: inst.edgeCause,
			})
		}
	}
	for k, m := range e.safeguards.mutes {
		if m.until > e.now {
			s.Mutes = append(s.Mutes, muteSnapshot{k.rule, k.target, m.until, m.reason})
		}
	}

	s.sortLists()
	return json.Marshal(s)
}

// sortLists sorts the snapshot's lists, so that equal states encode equally.
func (s *snapshot) sortLists() {
	target := func(a, b Target) int { return cmp.Or(cmp.Compare(a.Scope, b.Scope), cmp.Compare(a.Name, b.Name)) }
	slices.SortFunc(s.Targets, func(a, b targetSnapshot) int { return target(a.Target, b.Target) })
	slices.SortFunc(s.Instances, func(a, b instanceSnapshot) int {
		return cmp.Or(cmp.Compare(a.Rule, b.Rule), target(a.Target, b.Target))
	})
	slices.SortFunc(s.Mutes, func(a, b muteSnapshot) int {
		return cmp.Or(cmp.Compare(a.Rule, b.Rule), target(a.Target, b.Target))
	})
}

// restoredState holds the state of an earlier run of the agent, until the rules are set and their targets appear again.
type restoredState struct {
	clocks    bootClocks
	rules     map[string]*ruleSnapshot // saved rate limit usage, keyed by the rule's name and hash
	instances map[instanceKey]instanceSnapshot
	lost      []ActionID // actions that the agent's restart interrupted, and that are not yet reported as lost
}

// Restore loads the state of an earlier run into a new engine, before SetRules. data is
// the last snapshot, or nil. The journal is oldest first, and may overlap the snapshot.
//
// If only the agent has restarted, rules continue where they left off, with their rate limits and back-offs. If the host has
// rebooted, all conditions are evaluated afresh, and earlier actions and mutes keep the age that they had at the last stored
// time (see bootClocks). In both cases, an interrupted action is reported as lost and is never repeated.
//
// If the snapshot is unreadable, Restore returns an error. The engine still works, but the rules passed to the first call of
// SetRules start with their rate limits exhausted.
func (e *Engine) Restore(now Uptime, data []byte, journal []JournalRecord) error {
	boot := e.config.Boot
	e.now = max(e.now, now)
	var s snapshot
	var failed error
	if data != nil {
		if failed = decodeSnapshot(data, &s); failed != nil {
			s = snapshot{}
			e.snapshotLost = true
			e.safeguards.hostActions.fillToLimit(hostLimit, now)
			e.guard.startIgnoringPeerReadings(now)
		}
	}

	sameBoot := boot != "" && s.Boot == boot
	clocks := newBootClocks(boot, now, &s, journal)
	e.restored = &restoredState{clocks: clocks, rules: map[string]*ruleSnapshot{}, instances: map[instanceKey]instanceSnapshot{}}
	e.lastActionID = s.Acts

	shift := clocks.shift(s.Boot, s.At)
	if len(s.Host) > 0 {
		e.safeguards.hostActions.restore(shiftTimes(s.Host, shift), hostLimit, now)
	}
	for _, r := range s.Rules {
		e.restored.rules[r.Name+" "+r.Hash] = &ruleSnapshot{r.Name, r.Hash, shiftTimes(r.Spent, shift)}
	}
	e.safeguards.mutes.restore(s.Mutes, shift)
	for _, r := range s.History {
		e.journal.addToHistory(r)
	}

	if sameBoot {
		e.restoreSameBootState(now, s)
	} else if data != nil {
		e.guard.startIgnoringPeerReadings(now)
	}
	e.replayJournal(now, s.Acts, journal, s.Flights)
	return failed
}

func decodeSnapshot(data []byte, s *snapshot) error {
	d := json.NewDecoder(bytes.NewReader(data))
	d.DisallowUnknownFields()
	if err := d.Decode(s); err != nil {
		return fmt.Errorf("read state of reflexes: %w; limits begin used up", err)
	}
	if s.Format != snapshotFormat {
		return fmt.Errorf("read state of reflexes: format %d is not known; limits begin used up", s.Format)
	}
	return nil
}

// restoreSameBootState restores the state that is valid only within one boot.
func (e *Engine) restoreSameBootState(now Uptime, s snapshot) {
	e.guard.distrustPeersUntil = min(s.Doubt, now+peerDistrustDuration)
	for _, t := range s.Targets {
		if t.Streak < 0 || t.Streak > 1<<20 {
			continue
		}
		ts := e.targets.state(t.Target)
		ts.streak, ts.lastAction, ts.nextAllowed = t.Streak, min(t.Acted, now), min(t.Ready, now+maxBackoff)
		if ts.lastAction < 0 {
			ts.lastAction = unset
		}
	}
	for _, inst := range s.Instances {
		e.restored.instances[instanceKey{inst.Rule, inst.Target}] = inst
	}
}

// replayJournal applies the journal records that are newer than the snapshot. Each new action is counted against the rate
// limits. An action that started but has no recorded result is marked as lost.
func (e *Engine) replayJournal(now Uptime, lastInSnapshot ActionID, journal, inFlight []JournalRecord) {
	results, notDone := map[ActionID]JournalRecord{}, map[ActionID]bool{}
	for _, r := range journal {
		notDone[r.Act] = notDone[r.Act] || r.NotDone
	}

	for _, r := range journal {
		open := slices.ContainsFunc(inFlight, func(b JournalRecord) bool { return b.Act == r.Act })
		switch {
		case r.Kind == RecordIntent && r.Act > lastInSnapshot && r.Class == ClassB && notDone[r.Act]:
			e.lastActionID = max(e.lastActionID, r.Act)
			continue // the action was refused before it ran, so it does not count against the rate limits
		case r.Kind == RecordIntent && r.Act > lastInSnapshot && !open:
			e.countRecordAgainstLimits(now, e.config.Boot, r)
			inFlight = append(inFlight, r)
		case r.Kind == RecordResult && open:
			results[r.Act] = r
		default:
			continue // the snapshot already includes this record
		}
		e.lastActionID = max(e.lastActionID, r.Act)
		e.journal.addToHistory(r)
	}

	for _, r := range inFlight {
		result, ended := results[r.Act]
		if !ended {
			e.running.add(runningAction{startRecord: r})
			e.restored.lost = append(e.restored.lost, r.Act)
			result = JournalRecord{At: now}
		}
		if r.Boot == e.config.Boot && r.Boot != "" {
			e.restoreAction(r, result)
		}
	}
}

// countRecordAgainstLimits counts an action from the journal against the limits and the target's back-off.
func (e *Engine) countRecordAgainstLimits(now Uptime, bootID string, r JournalRecord) {
	at := min(r.At+e.restored.clocks.shift(r.Boot, r.At), now)

	k := r.Rule + " " + r.Hash
	if e.restored.rules[k] == nil {
		e.restored.rules[k] = &ruleSnapshot{Name: r.Rule, Hash: r.Hash}
	}
	s := e.restored.rules[k]
	s.Spent = append(s.Spent, at)

	if r.Class == ClassTell || r.Leased || r.On == (Target{}) {
		return
	}
	if !r.Revives {
		e.safeguards.hostActions.spend(hostLimit, at)
	}
	if r.Boot == bootID && bootID != "" {
		e.targets.state(r.On).countAction(at, e.config.Seed)
	}
}

// restoreAction merges a journalled action and its result into the saved state of its rule instance. An action with an
// unknown result is not repeated for the same trigger.
func (e *Engine) restoreAction(r, result JournalRecord) {
	k := instanceKey{r.Rule, r.Target}
	inst, known := e.restored.instances[k]
	if !known || inst.Hash != r.Hash {
		inst = instanceSnapshot{Rule: r.Rule, Hash: r.Hash, Target: r.Target, Begun: r.At}
	}
	inst.State, inst.Edges, inst.Level, inst.Acted = StateCooling, 0, r.Rung, result.At
	inst.Checked, inst.Lasts = result.NotDone, result.OK && r.Leased
	e.restored.instances[k] = inst
}

// restoreRule restores how much of its limit a rule has used.
func (e *Engine) restoreRule(s *ruleState, now Uptime) {
	l := s.rule.limit
	if l.N == 0 {
		return
	}
	if e.snapshotLost {
		s.spent.fillToLimit(l, now)
		return
	}
	if e.restored == nil {
		return
	}
	k := s.rule.Name + " " + s.rule.Hash
	if old := e.restored.rules[k]; old != nil {
		s.spent.restore(old.Spent, l, now)
		delete(e.restored.rules, k)
	}
}

// restoreInstance restores the state of an instance from the earlier run.
func (e *Engine) restoreInstance(inst *ruleInstance, now Uptime) {
	if e.restored == nil {
		return
	}
	k := instanceKey{inst.rule.Name, inst.target}
	old, ok := e.restored.instances[k]
	delete(e.restored.instances, k)
	if !ok || old.Hash != inst.rule.Hash || old.State > StateOff || old.Level < 0 || old.Level >= len(inst.rule.Rungs) {
		return
	}

	past := func(b Uptime) Uptime { return max(min(b, now), unset) }
	inst.state, inst.step, inst.tries, inst.effectChecked = old.State, old.Level, min(max(old.Tries, 0), 1<<20), old.Checked
	inst.actionPersists = old.Lasts
	inst.heldFor, inst.incidentStart, inst.lastAction = max(old.Held, 0), max(past(old.Begun), 0), past(old.Acted)
	inst.pendingEdges, inst.edgeCause = min(max(old.Edges, 0), 1<<40), old.Edge
	if inst.isActive() || inst.lastAction != unset {
		inst.actionTarget = e.targets.state(inst.currentStep().resolveActionTarget(inst.target))
	}

	inst.resumed = inst.wantsToAct() && inst.currentStep().isStaggeredAcrossHosts()
	inst.onTrial = inst.rule.Rungs[0].isStaggeredAcrossHosts() && !inst.isDryRun() && (!inst.effectChecked || inst.tries > 0 || inst.step > 0) && e.hasActed(inst)
	switch inst.state {
	case StatePending:
		inst.heldFor = min(inst.heldFor, inst.rule.holdFor)
	case StateActing:
		// No action is running after a restart. A rule can still be marked as acting here only if the snapshot is damaged.
		inst.state = StateCooling
	}
	if inst.state == StateCooling && inst.currentStep().locksTarget() {
		inst.actionTarget.lastAction = max(inst.actionTarget.lastAction, inst.lastAction)
	}
}

// hasActed reports whether a rule really performed a disruptive action before the agent restarted. Its saved progress does
// not prove that, because a rule also advances when it skips an action whose target is absent.
func (e *Engine) hasActed(inst *ruleInstance) bool {
	return inst.lastAction != unset && slices.ContainsFunc(inst.rule.Rungs[:inst.step+1], func(r Rung) bool {
		target, known := e.targets.states[r.resolveActionTarget(inst.target)]
		return r.isStaggeredAcrossHosts() && known && target.lastAction != unset
	})
}
