package reflexes

import (
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
)

// A rule is on every host, but its unit may be on only some of them. On the others the rule has nothing to act
// on: its condition counts as false.

// lacksTarget reports whether this host lacks the unit that the rule is about. A rule about a sense that
// acts on units is about those units too. The result is unknown while the rule must wait for the answer.
func (input *conditionInput) lacksTarget() expr.Truth {
	switch input.target.Scope {
	case ScopeUnit:
		return input.lacksUnit(input.target.Name)
	case ScopeSense:
		if len(input.rule.units) == 0 {
			return expr.False
		}
		lacks := expr.True
		for _, unit := range input.rule.units {
			switch input.lacksUnit(unit) {
			case expr.False:
				return expr.False
			case expr.Unknown:
				lacks = expr.Unknown
			}
		}
		return lacks
	}
	return expr.False
}

// lacksUnit reports whether a unit is not installed on this host. A unit that is not in use is missing too: for a local
// repair, for an action on the matches of a pattern, and for a rule that cannot act. Other rules name the unit, as their
// consent does, and may start it.
func (input *conditionInput) lacksUnit(name string) expr.Truth {
	unit, rule := Target{ScopeUnit, name}, input.rule
	inUse, state := input.storedValue(UnitInUse, unit), input.storedValue(UnitState, unit)
	needsUse := rule.LocalRepair || rule.onMatches
	switch {
	case inUse == Bool(false) && (!state.Known() || needsUse || rule.cannotAct != ""):
		return expr.True
	case !inUse.Known() && needsUse && (!state.Known() || state == Text("inactive")):
		return expr.Unknown
	}
	return expr.False
}

// describeLack says what lacksTarget has found missing.
func (input *conditionInput) describeLack() string {
	unit := input.target
	if unit.Scope != ScopeUnit {
		unit = Target{ScopeUnit, input.rule.units[0]}
	}
	switch {
	case input.storedValue(UnitState, unit).Known():
		return unit.Name + " is disabled and has not run"
	case input.storedValue(UnitSub, unit).Known():
		return "systemd reports a state of " + unit.Name + " that this release does not know"
	}
	return unit.Name + " is not installed"
}

// storedValue returns the value of one of the instance's variables.
func (input *conditionInput) storedValue(id VarID, t Target) Value {
	for _, variable := range input.variables {
		if variable.id == id && variable.target == t {
			return variable.value
		}
	}
	return Value{}
}

// Units returns the systemd units that the rule names, in its scope or in an action.
func (r *Rule) Units() []string { return r.units }

// PatternOfUnitsInUse returns the rule's pattern of systemd units if the rule must know which of them are in use, or "".
func (r *Rule) PatternOfUnitsInUse() string {
	if r.Scope == ScopeUnit && strings.Contains(r.pattern, "*") && (r.LocalRepair || r.onMatches || slices.Contains(r.refs, variableRef{id: UnitInUse})) {
		return r.pattern
	}
	return ""
}

// RepairsWithTargets returns the sorted names of the rules with local_repair that have something to act on here. Hosts
// exchange these lists, so that a host knows whether others may want the same repair.
func (e *Engine) RepairsWithTargets() (rules []string) {
	for _, inst := range e.rules.instances {
		if inst.rule.LocalRepair && inst.rule.class == ClassB && !inst.rule.Observe && inst.input.lacksTarget() != expr.True {
			rules = append(rules, inst.rule.Name)
		}
	}
	slices.Sort(rules)
	return slices.Compact(rules)
}
