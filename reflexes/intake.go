package reflexes

// windowVarsByCounter lists, for each counter, the variables that count its increments within a time window.
var windowVarsByCounter = func() (out [len(varTable)][]VarID) {
	for i := range varTable {
		if of := varTable[i].Of; of != 0 {
			out[of] = append(out[of], VarID(i))
		}
	}
	return out
}()

// applyFact stores one sensor reading, and queues the rules that depend on it for evaluation.
func (e *Engine) applyFact(now Boot, f *Fact) {
	v := f.Var.Info()
	value, fits := f.Value.Convert(v.Type)
	if f.Var == 0 || int(f.Var) >= len(varTable) || v.Window > 0 || !fits || f.Target.Name == "" && v.Scope != ScopeHost || f.Target.Scope != v.Scope {
		e.stats.Refused++
		return
	}

	subject := targetWithoutOutputPattern(f.Var, f.Target)
	if !value.Known() && !e.targets.known[subject] {
		return // the target is already forgotten
	}
	at := min(f.At, now)
	e.addTarget(now, subject)

	c := e.cells[cellKey{f.Var, f.Target}]
	if c == nil {
		if f.Var == OutputMatches {
			return // no rule watches the copy's output for this pattern
		}
		if len(e.cells) >= maxCells {
			e.stats.Refused++
			return
		}
		c = e.cells.get(f.Var, f.Target)
	}
	if at < c.at {
		return // a newer value is already known
	}

	if v.Edge {
		e.applyCounterTotal(now, c, at, value, f.Cause)
		return
	}

	wasExpired := c.minMaxAge > 0 && now-c.at > c.minMaxAge
	changed := value != c.value || f.Cause != c.cause
	c.at = at
	if changed {
		e.targets.recordExternalRestart(now, c, f, value)
		e.changes++
		c.value, c.cause, c.change = value, f.Cause, e.changes
	}
	if !changed && !wasExpired {
		return
	}
	if v.With == 0 {
		e.agenda.queueReadersOf(c)
	}
	e.targets.recordHealthChange(now, c)
}

// applyCounterTotal stores the new total of an event counter, and passes its increments on to the windowed counts and the
// rules that read it.
func (e *Engine) applyCounterTotal(now Boot, c *varCell, at Boot, total Value, cause Cause) {
	previous := c.value.AsInt()
	if total.AsInt() < previous {
		previous = 0 // the counter was reset
	}
	n := total.AsInt() - previous
	e.changes++
	c.value, c.at, c.cause, c.change = total, at, cause, e.changes

	for _, id := range windowVarsByCounter[c.id] {
		w := e.cells.get(id, c.target)
		w.at, w.value, w.change = at, Value{}, e.changes
		if total.Known() {
			w.value = Int(0) // only marks the variable as known; the count itself is in w.window
		}
		// Count only events that rules may react to. In particular, skip an event that results from too many rules
		// triggering one another. Counting it could trigger yet another rule, in an endless loop.
		if n > 0 && (cause.Kind == CauseNone || cause.Kind == CauseChain && causeChainDepth(cause.Chain) < maxChainDepth) {
			w.window.add(at, n)
			w.cause = cause // pass on the event's cause, so that feedback loops are still detected
		}
		e.agenda.queueReadersOf(w)
	}

	if n <= 0 {
		return
	}
	if c.id == ClockGaps {
		e.guard.beginDistrustOfPeerFacts(now)
	}
	for _, inst := range c.edgeReaders {
		e.machine.onCounterIncrements(now, inst, n)
		e.agenda.queueEvaluation(inst)
	}
}
