package reflexes

import (
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
)

// Try returns the state that a rule would have right after it was applied, for each of its targets. It changes nothing.
// senseReadings replace the values of all senses that users declare, because the rule may come with senses of its own.
// copies are those of this host. For a rule that fires on events, Truth is "false" if the next event cannot fire it.
func (e *Engine) Try(now Uptime, rule *Rule, senseReadings []Reading, copies []Target) []Explanation {
	now = max(now, e.now)
	scratch := NewEngine(Config{})
	for key, variable := range e.variables {
		if key.target.Scope == ScopeSense && variable.window == nil { // one reading of a sense has no recent events
			continue
		}
		clone := scratch.variables.getOrCreate(key.id, key.target)
		clone.value, clone.observedAt, clone.knownSince = variable.value, variable.observedAt, variable.knownSince
		if variable.window != nil {
			*clone.window = *variable.window
		}
	}
	for t := range e.targets.known {
		if t.Scope != ScopeSense {
			scratch.targets.known[t] = true
		}
	}

	scratch.Step(now, senseReadings)
	scratch.SetRules(now, []*Rule{rule})
	states := scratch.Explain(now, "")
	for i := range states {
		if inst := scratch.rules.instances[instanceKey{rule.Name, states[i].Target}]; inst != nil && !states[i].NoTarget {
			inst.predict(now, &states[i], copies)
		}
	}
	return states
}

// predict adds to a state what the engine would learn only at the next event, or just before it acts.
func (inst *ruleInstance) predict(now Uptime, state *Explanation, copies []Target) {
	if inst.rule.FiresOnEvents() {
		inst.input.now, inst.input.condition = now, inst.rule.when
		state.Truth = inst.rule.when.Eval(valuesAtNextEvent{&inst.input}).Truth.String()
	}

	first := inst.currentStep()
	if state.Truth == expr.False.String() || len(first.Tell) > 0 {
		return
	}
	on := first.resolveActionTarget(inst.target)
	isCopyOf := func(c Target) bool { return c == on || on == Target{ScopeApp, c.app()} }
	switch {
	case first.unit != "" && inst.input.lacksUnit(first.unit) == expr.True:
		state.Why = "unit " + first.unit + " is not in use on this host"
	case first.app != "" && on != inst.target && !slices.ContainsFunc(copies, isCopyOf):
		state.Why = "nothing of " + first.app + " is on this host"
	default:
		return
	}
	if state.NoTarget = true; len(inst.rule.Rungs) > 1 {
		state.Why += "; the rule would go on to " + inst.rule.Rungs[1].text
	}
}

// valuesAtNextEvent supplies the present values of a condition, but none of those that the rule's event can change.
type valuesAtNextEvent struct{ input *conditionInput }

// Value implements expr.VariableValues.
func (v valuesAtNextEvent) Value(index int) Value {
	rule, target := v.input.rule, v.input.target
	ref, counter := variableAt(rule.when, index), variableRef{rule.edgeCounters[0], rule.edgeSense}
	if changesWith(ref.id, counter.id) && (ref.id.Info().Scope != ScopeSense || ref.targetFor(target) == counter.targetFor(target)) {
		return Value{}
	}
	return v.input.Value(index)
}

// changesWith reports whether an event of the counter can change a variable, as an exit changes app.running.
func changesWith(id, counter VarID) bool {
	switch scope, name := id.Info().Scope, id.Info().Name; counter.Info().Scope {
	case ScopeHost:
		group := counter.String()[:strings.LastIndex(counter.String(), ".")+1] // such as "leader." or "host.oom."
		return strings.HasPrefix(name, group)
	case ScopeCopy:
		return scope == ScopeCopy || scope == ScopeApp
	case ScopePeer:
		return scope == ScopePeer || strings.HasPrefix(name, "peers.") || strings.HasPrefix(name, "leader.")
	default:
		return scope == counter.Info().Scope
	}
}
