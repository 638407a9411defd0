package reflexes

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
)

// snapshot is the stored state of the engine. A restart of the agent needs only this and
// the later records of the journal. It holds no facts, because the senses read them
// again.
type snapshot struct {
	Format    int                `json:"format"`
	Boot      string             `json:"boot"`
	At        Boot               `json:"at"`
	Acts      ActID              `json:"acts"`
	Doubt     Boot               `json:"doubt,omitempty"`
	Host      []Boot             `json:"host,omitempty"`
	Rules     []ruleSnapshot     `json:"rules,omitempty"`
	Targets   []targetSnapshot   `json:"targets,omitempty"`
	Instances []instanceSnapshot `json:"instances,omitempty"`
	Loans     json.RawMessage    `json:"loans,omitempty"` // written by the first release; not used
	Mutes     []muteSnapshot     `json:"mutes,omitempty"`
	History   []Record           `json:"history,omitempty"`
	Flights   []Record           `json:"flights,omitempty"` // intents of the actions that are under way, with their evidence
}

type ruleSnapshot struct {
	Name  string `json:"name"`
	Hash  string `json:"hash"`
	Spent []Boot `json:"spent"`
}

type targetSnapshot struct {
	Target Target `json:"target"`
	Streak int    `json:"streak"`
	Acted  Boot   `json:"acted"`
	Ready  Boot   `json:"ready"`
}

type instanceSnapshot struct {
	Rule    string `json:"rule"`
	Hash    string `json:"hash"`
	Target  Target `json:"target"`
	State   State  `json:"state"`
	Held    Boot   `json:"held,omitempty"`
	Begun   Boot   `json:"begun,omitempty"`
	Level   int    `json:"level,omitempty"`
	Tries   int    `json:"tries,omitempty"`
	Checked bool   `json:"checked,omitempty"`
	Lasts   bool   `json:"lasts,omitempty"`
	Acted   Boot   `json:"acted,omitempty"`
	Edges   int64  `json:"edges,omitempty"`
	Edge    Cause  `json:"edge,omitzero"`
}

type muteSnapshot struct {
	Rule   string `json:"rule,omitempty"`
	Target Target `json:"target,omitzero"`
	Until  Boot   `json:"until"`
	Why    Reason `json:"why"`
}

const snapshotFormat = 1

// Snapshot encodes the state of the engine.
func (e *Engine) Snapshot() ([]byte, error) {
	s := snapshot{
		Format: snapshotFormat, Boot: e.config.Boot, At: e.now, Acts: e.lastAction, Doubt: e.guard.doubtUntil,
		Host: e.safeguards.host.at, History: e.journal.ordered(),
	}
	for _, r := range e.rules.list {
		if len(r.spent.at) > 0 {
			s.Rules = append(s.Rules, ruleSnapshot{r.rule.Name, r.rule.Hash, r.spent.at})
		}
	}
	for t, ts := range e.targets.states {
		if ts.streak > 0 || ts.acted != unset {
			s.Targets = append(s.Targets, targetSnapshot{t, ts.streak, ts.acted, ts.ready})
		}
	}
	for i := range e.flights {
		s.Flights = append(s.Flights, e.flights[i].intent)
	}
	for k, in := range e.rules.instances {
		climbs := in.tries > 0 || in.step > 0 || !in.checked // and goes on if it is back soon
		if in.state != StateInactive || climbs && !e.machine.stable(e.now, in) {
			s.Instances = append(s.Instances, instanceSnapshot{
				Rule: k.rule, Hash: in.rule.Hash, Target: k.target, State: in.state, Held: in.held, Begun: in.begun, Level: in.step,
				Tries: in.tries, Checked: in.checked, Lasts: in.lasts, Acted: in.acted, Edges: in.edges, Edge: in.edge,
			})
		}
	}
	for k, m := range e.safeguards.mutes {
		if m.until > e.now {
			s.Mutes = append(s.Mutes, muteSnapshot{k.rule, k.target, m.until, m.why})
		}
	}
	s.order()
	return json.Marshal(s)
}

// order makes equal states encode equally.
func (s *snapshot) order() {
	target := func(a, b Target) int { return cmp.Or(cmp.Compare(a.Scope, b.Scope), cmp.Compare(a.Name, b.Name)) }
	slices.SortFunc(s.Targets, func(a, b targetSnapshot) int { return target(a.Target, b.Target) })
	slices.SortFunc(s.Instances, func(a, b instanceSnapshot) int {
		return cmp.Or(cmp.Compare(a.Rule, b.Rule), target(a.Target, b.Target))
	})
	slices.SortFunc(s.Mutes, func(a, b muteSnapshot) int {
		return cmp.Or(cmp.Compare(a.Rule, b.Rule), target(a.Target, b.Target))
	})
}

// carried holds the state of an earlier run of the agent until its rules are set and its
// targets appear.
type carried struct {
	sameBoot  bool
	at        Boot
	rules     map[string]*ruleSnapshot // by name and hash
	instances map[instanceKey]instanceSnapshot
	lost      []ActID // actions without a result, until Finished is emitted
}

// Restore loads the state of an earlier run into a new engine, before SetRules. data is
// the last snapshot, or nil. The journal is oldest first, and may overlap the snapshot.
//
// In the same boot, limits, back-offs, pending conditions and incidents continue. An
// action without a result counts as Lost and is never repeated. After a reboot, earlier
// actions count against the limits as if taken now, loans are lost, mutes keep their
// remaining time, and nothing is pending.
//
// If the snapshot is unreadable, Restore returns an error. The engine still works, but
// the rules of the first SetRules start with their limits used up.
func (e *Engine) Restore(now Boot, data []byte, journal []Record) error {
	boot := e.config.Boot
	e.now = max(e.now, now)
	var s snapshot
	var failed error
	if data != nil {
		if failed = decodeSnapshot(data, &s); failed != nil {
			s = snapshot{}
			e.distrust = true
			e.safeguards.host.exhaust(hostLimit, now)
			e.guard.doubt(now)
		}
	}
	same := boot != "" && s.Boot == boot
	e.carried = &carried{sameBoot: same, at: s.At, rules: map[string]*ruleSnapshot{}, instances: map[instanceKey]instanceSnapshot{}}
	e.lastAction = s.Acts
	if len(s.Host) > 0 {
		e.safeguards.host.restored(s.Host, same, hostLimit, now)
	}
	for i := range s.Rules {
		e.carried.rules[s.Rules[i].Name+" "+s.Rules[i].Hash] = &s.Rules[i]
	}
	e.safeguards.mutes.restore(now, s, same)
	for _, r := range s.History {
		e.journal.keep(r)
	}
	if same {
		e.restoreBoot(now, s)
	} else if data != nil {
		e.guard.doubt(now)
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

// restoreBoot restores the state that is valid only within one boot.
func (e *Engine) restoreBoot(now Boot, s snapshot) {
	e.guard.doubtUntil = min(s.Doubt, now+doubtFor)
	for _, t := range s.Targets {
		if t.Streak < 0 || t.Streak > 1<<20 {
			continue
		}
		ts := e.targets.state(t.Target)
		ts.streak, ts.acted, ts.ready = t.Streak, min(t.Acted, now), min(t.Ready, now+maxBackoff)
		if ts.acted < 0 {
			ts.acted = unset
		}
	}
	for _, in := range s.Instances {
		e.carried.instances[instanceKey{in.Rule, in.Target}] = in
	}
}

// replayJournal charges the actions that are newer than the snapshot. It then finds the
// results of those, and of the actions that were under way in the snapshot.
func (e *Engine) replayJournal(now Boot, known ActID, journal, begun []Record) {
	results, notDone := map[ActID]Record{}, map[ActID]bool{}
	for _, r := range journal {
		notDone[r.Act] = notDone[r.Act] || r.NotDone
	}
	for _, r := range journal {
		open := slices.ContainsFunc(begun, func(b Record) bool { return b.Act == r.Act })
		switch {
		case r.Kind == RecordIntent && r.Act > known && r.Class == ClassB && notDone[r.Act]:
			e.lastAction = max(e.lastAction, r.Act)
			continue // it got no permit, and counts against no limit
		case r.Kind == RecordIntent && r.Act > known && !open:
			e.repay(now, e.config.Boot, r)
			begun = append(begun, r)
		case r.Kind == RecordResult && open:
			results[r.Act] = r
		default:
			continue // the snapshot has it
		}
		e.lastAction = max(e.lastAction, r.Act)
		e.journal.keep(r)
	}
	for _, r := range begun {
		result, ended := results[r.Act]
		if !ended {
			e.flights.add(flight{intent: r})
			e.carried.lost = append(e.carried.lost, r.Act)
			result = Record{At: now}
		}
		if r.Boot == e.config.Boot && r.Boot != "" {
			e.carryAction(r, result)
		}
	}
}

// repay charges an action from the journal.
func (e *Engine) repay(now Boot, boot string, r Record) {
	at := min(r.At, now)
	same := r.Boot == boot && boot != ""
	if !same {
		at = now
	}
	k := r.Rule + " " + r.Hash
	if e.carried.rules[k] == nil {
		e.carried.rules[k] = &ruleSnapshot{Name: r.Rule, Hash: r.Hash}
	}
	s := e.carried.rules[k]
	if !e.carried.sameBoot {
		at = now
	}
	s.Spent = append(s.Spent, at)
	if r.Class == ClassTell || r.Leased {
		return
	}
	if !r.Revives {
		e.safeguards.host.spend(hostLimit, at)
	}
	if same {
		e.targets.state(r.On).count(at, e.config.Seed)
	}
}

// carryAction stores an action and its result for the instance. An action with an unknown
// result is not repeated for the same trigger.
func (e *Engine) carryAction(r, result Record) {
	k := instanceKey{r.Rule, r.Target}
	in, known := e.carried.instances[k]
	if !known || in.Hash != r.Hash {
		in = instanceSnapshot{Rule: r.Rule, Hash: r.Hash, Target: r.Target, Begun: r.At}
	}
	in.State, in.Edges, in.Level, in.Acted = StateCooling, 0, r.Rung, result.At
	in.Checked, in.Lasts = result.NotDone, result.OK && r.Leased
	e.carried.instances[k] = in
}

// carryRule restores how much of its limit a rule has used.
func (e *Engine) carryRule(s *ruleState, now Boot) {
	l := s.rule.limit
	if l.N == 0 {
		return
	}
	if e.distrust {
		s.spent.exhaust(l, now)
		return
	}
	if e.carried == nil {
		return
	}
	k := s.rule.Name + " " + s.rule.Hash
	if old := e.carried.rules[k]; old != nil {
		s.spent.restored(old.Spent, e.carried.sameBoot, l, now)
		delete(e.carried.rules, k)
	}
}

// carryInstance restores the state of an instance from the earlier run.
func (e *Engine) carryInstance(in *instance, now Boot) {
	if e.carried == nil {
		return
	}
	k := instanceKey{in.rule.Name, in.target}
	old, ok := e.carried.instances[k]
	delete(e.carried.instances, k)
	if !ok || old.Hash != in.rule.Hash || old.State > StateOff || old.Level < 0 || old.Level >= len(in.rule.Rungs) {
		return
	}
	past := func(b Boot) Boot { return max(min(b, now), unset) }
	in.state, in.step, in.tries, in.checked = old.State, old.Level, min(max(old.Tries, 0), 1<<20), old.Checked
	in.lasts = old.Lasts
	in.held, in.begun, in.acted = max(old.Held, 0), max(past(old.Begun), 0), past(old.Acted)
	in.edges, in.edge = min(max(old.Edges, 0), 1<<40), old.Edge
	if in.active() || in.acted != unset {
		in.on = e.targets.state(in.rung().targetFor(in.target))
	}
	in.resumed = in.wantsToAct() && in.rung().takesTurns()
	in.onTrial = in.rule.Rungs[0].takesTurns() && !in.dry() && (!in.checked || in.tries > 0 || in.step > 0) && e.hasActed(in)
	switch in.state {
	case StatePending:
		in.held = min(in.held, in.rule.for_)
	case StateActing:
		in.state = StateCooling // the snapshot lacks the action, so it is damaged
	}
	if in.state == StateCooling && in.rung().occupies() {
		in.on.acted = max(in.on.acted, in.acted)
	}
}

// hasActed reports whether a restored instance has disturbed a target. It may have skipped its steps
// instead, for lack of one.
func (e *Engine) hasActed(in *instance) bool {
	return in.acted != unset && slices.ContainsFunc(in.rule.Rungs[:in.step+1], func(r Rung) bool {
		target, known := e.targets.states[r.targetFor(in.target)]
		return r.takesTurns() && known && target.acted != unset
	})
}
