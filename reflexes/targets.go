package reflexes

import (
	"fmt"
	"slices"
)

// addTarget starts tracking a newly seen object, such as a copy or a disk. Each rule that applies to the object gets its own
// state for it.
func (e *Engine) addTarget(now Uptime, t Target) {
	if e.targets.known[t] {
		return
	}
	if (len(e.targets.known) >= maxTargets || len(e.variables) >= maxVariables) && !e.forgetTargetsWithoutValues() {
		e.reportTooManyTargets(now, t)
		return
	}
	e.targets.known[t] = true
	for _, s := range e.rules.list {
		e.addInstance(now, s, t)
	}
}

// reportTooManyTargets emits an outcome saying that a rule ignores t because the engine tracks too many targets. It does so
// at most once per offRepeatInterval.
func (e *Engine) reportTooManyTargets(now Uptime, t Target) {
	if timeSince(now, e.fullReportedAt) < offRepeatInterval {
		return
	}
	for _, s := range e.rules.list {
		if s.rule.selects(t) {
			e.fullReportedAt = now
			e.outbox.emit(Outcome{
				Kind: Suppressed, Reason: ReasonIncapable, Rule: s.rule.Name, Target: t, At: now,
				Detail: fmt.Sprintf("this host tracks %d targets and has no room for more", len(e.targets.known)),
			})
			return
		}
	}
}

// Forget drops all state of a target that is gone, such as a copy that was moved away.
func (e *Engine) Forget(now Uptime, t Target) {
	now = e.advanceClock(now)
	if t == Host() {
		return
	}
	e.forgetTarget(t)
	e.evaluate(now)
}

func (e *Engine) forgetTarget(t Target) {
	delete(e.targets.known, t)
	for _, s := range e.rules.list {
		k := instanceKey{s.rule.Name, t}
		if inst := e.rules.instances[k]; inst != nil {
			e.dropInstance(k, inst)
		}
	}
	for id := range varTable {
		k := variableKey{VarID(id), t}
		// Delete only variables that no rule reads. An app's variables may still be read by the rules for its copies.
		if c := e.variables[k]; c != nil && len(c.readers) == 0 {
			delete(e.variables, k)
		} else if c != nil {
			c.value = Value{}
		}
	}
	if ts := e.targets.states[t]; ts != nil && ts.activeAction == 0 {
		delete(e.targets.states, t)
	}
}

// forgetTargetIfNoValues forgets a target whose variables are all unknown, such as a removed network link. There are two
// exceptions. A target that a rule names explicitly is kept, so that the rule can report it as missing. A target with an
// active rule or a back-off is kept too, because perhaps only its sense has failed.
func (e *Engine) forgetTargetIfNoValues(t Target) {
	if t == Host() || !e.targets.known[t] || e.hasKnownValue(t) {
		return
	}
	ts := e.targets.states[t]
	keep := ts != nil && ts.streak > 0
	for _, s := range e.rules.list {
		inst := e.rules.instances[instanceKey{s.rule.Name, t}]
		keep = keep || inst != nil && (inst.isActive() || s.rule.pattern == t.Name)
	}
	if keep {
		e.hasUnknownTargets = true
		return
	}
	e.forgetTarget(t)
}

// forgetTargetsWithoutValues frees memory by dropping the targets for which senses no longer report anything. It keeps those with
// a running action. It reports whether it dropped any.
func (e *Engine) forgetTargetsWithoutValues() bool {
	if !e.hasUnknownTargets {
		return false
	}
	e.hasUnknownTargets = false
	before := len(e.targets.known)
	for t := range e.targets.known {
		if t != Host() && !e.hasKnownValue(t) &&
			!slices.ContainsFunc(e.running, func(f runningAction) bool { return f.inst != nil && f.inst.target == t }) {
			e.forgetTarget(t)
		}
	}
	return len(e.targets.known) < before
}

// hasKnownValue reports whether any variable of a target is known. The counts of its output have keys of their own.
func (e *Engine) hasKnownValue(t Target) bool {
	return e.variables.hasKnownValue(t) || t.Scope == ScopeCopy && slices.ContainsFunc(e.rules.list, func(s *ruleState) bool {
		if s.rule.source.Output == "" {
			return false
		}
		count := e.variables[variableKey{OutputMatches, s.rule.LogMatchKey(t)}]
		return count != nil && count.value.Known()
	})
}
