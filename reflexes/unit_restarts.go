package reflexes

// The variable unit.restarts_10m has no sense: the engine counts its own actions. The count exists only for the units of which
// a rule reads it.

// syncRestartCount keeps the count of a unit's restarts known for as long as the unit's state is known.
func (e *Engine) syncRestartCount(now Uptime, unit Target) {
	count, state := e.variables[variableKey{UnitRestarts10m, unit}], e.variables[variableKey{UnitState, unit}]
	if count == nil || state == nil || count.value.Known() == state.value.Known() {
		return
	}
	count.value, count.knownSince, count.observedAt = Value{}, now, now
	if state.value.Known() {
		count.value = Int(0) // only marks the variable as known; the count itself is in count.window
	}
	e.agenda.queueReadersOf(count)
}

// concernsUnits reports whether the instance is about a unit, or acts on one.
func (inst *ruleInstance) concernsUnits() bool {
	return inst.target.Scope == ScopeUnit || len(inst.rule.units) > 0
}

// countUnitRestarts counts the restarts of units in the step that an instance has just taken. A restart that failed counts too.
func (e *Engine) countUnitRestarts(now Uptime, inst *ruleInstance) {
	if !inst.concernsUnits() || inst.targetAbsent {
		return
	}
	for _, action := range inst.currentStep().Actions(inst.target) {
		if count := e.variables[variableKey{UnitRestarts10m, action.On}]; count != nil && action.Do.Op == "restart" {
			count.window.add(now, 1)
			count.observedAt = now
			e.agenda.queueReadersOf(count)
		}
	}
}

// forgetUnitRestarts sets the count that an instance reads to 0. Otherwise the rule would fire again right after its reset.
func (e *Engine) forgetUnitRestarts(inst *ruleInstance) {
	for _, variable := range inst.input.variables {
		if variable.id == UnitRestarts10m {
			*variable.window = slidingEventCounter{length: variable.window.length}
			e.agenda.queueReadersOf(variable)
		}
	}
}
