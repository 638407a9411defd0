package reflexes

// windowVarsByCounter lists, for each counter, the variables that count its increments within a time window.
var windowVarsByCounter = func() (out [len(varTable)][]VarID) {
	for i := range varTable {
		for _, of := range []VarID{varTable[i].Of, varTable[i].AlsoOf} {
			if of != 0 {
				out[of] = append(out[of], VarID(i))
			}
		}
	}
	return out
}()

// applyReading stores one reading, and queues the rules that depend on it for evaluation.
func (e *Engine) applyReading(now Uptime, reading *Reading) {
	v := reading.Var.Info()
	value, fits := reading.Value.Convert(v.Type)
	if reading.Var == 0 || int(reading.Var) >= len(varTable) || v.Window > 0 || !fits ||
		reading.Target.Name == "" && v.Scope != ScopeHost || reading.Target.Scope != v.Scope {
		e.stats.Refused++
		return
	}

	subject := stripLogPattern(reading.Var, reading.Target)
	if !value.Known() && !e.targets.known[subject] {
		return // the target is already forgotten
	}
	observedAt := min(reading.At, now)
	e.addTarget(now, subject)

	variable := e.variables[variableKey{reading.Var, reading.Target}]
	if variable == nil {
		if reading.Var == OutputMatches {
			return // no rule watches the copy's output for this pattern
		}
		if len(e.variables) >= maxVariables {
			e.stats.Refused++
			return
		}
		variable = e.variables.getOrCreate(reading.Var, reading.Target)
	}
	if observedAt < variable.observedAt {
		return // a newer value is already known
	}

	if v.Edge {
		e.applyCounterTotal(now, variable, observedAt, value, reading.Cause)
		return
	}

	wasExpired := variable.minMaxAge > 0 && now-variable.observedAt > variable.minMaxAge
	changed := value != variable.value || reading.Cause != variable.cause
	variable.observedAt = observedAt
	if !variable.value.Known() {
		variable.knownSince = observedAt
	}
	if changed {
		e.targets.recordExternalRestart(now, variable, reading, value)
		e.lastChangeSeq++
		variable.value, variable.cause, variable.changeSeq = value, reading.Cause, e.lastChangeSeq
	}
	if !changed && !wasExpired {
		e.agenda.queueCheckingReadersOf(variable)
		return
	}
	if v.With == 0 {
		e.agenda.queueReadersOf(variable)
	}
	if reading.Var == UnitState {
		e.syncRestartCount(now, reading.Target)
	}
	e.targets.recordHealthChange(now, variable)
}

// applyCounterTotal stores the new total of an event counter, and passes its increments on to the windowed counts and the
// rules that read it.
func (e *Engine) applyCounterTotal(now Uptime, counter *variableState, observedAt Uptime, total Value, cause Cause) {
	previous := counter.value.AsInt()
	if total.AsInt() < previous {
		previous = 0 // the counter was reset
	}
	n := total.AsInt() - previous
	e.lastChangeSeq++
	counter.value, counter.observedAt, counter.cause, counter.changeSeq = total, observedAt, cause, e.lastChangeSeq

	for _, id := range windowVarsByCounter[counter.id] {
		w := e.variables.getOrCreate(id, counter.target)
		if !w.value.Known() {
			w.knownSince = observedAt
		}
		w.observedAt, w.value, w.changeSeq = observedAt, Value{}, e.lastChangeSeq
		if total.Known() {
			w.value = Int(0) // only marks the variable as known; the count itself is in w.window
		}
		// Count only events that rules may react to. In particular, skip an event that results from too many rules
		// triggering one another. Counting it could trigger yet another rule, in an endless loop.
		if n > 0 && (cause.Kind == CauseNone || cause.Kind == CauseChain && causeChainDepth(cause.Chain) < maxChainDepth) {
			w.window.add(observedAt, n)
			w.cause = cause // pass on the event's cause, so that feedback loops are still detected
		}
		e.agenda.queueReadersOf(w)
	}

	if n <= 0 {
		return
	}
	if counter.id == ClockGaps {
		e.guard.startIgnoringPeerReadings(now)
	}
	for _, inst := range counter.edgeReaders {
		e.machine.onCounterIncrements(now, inst, n)
		e.agenda.queueEvaluation(inst)
	}
}
