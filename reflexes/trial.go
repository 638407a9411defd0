package reflexes

// Try returns the state that a rule would have right after it was applied, for each of its targets. It changes nothing.
// senseReadings replace the values of all senses that users declare, because the rule may come with senses of its own.
func (e *Engine) Try(now Uptime, rule *Rule, senseReadings []Reading) []Explanation {
	now = max(now, e.now)
	scratch := NewEngine(Config{})
	for key, variable := range e.variables {
		if key.target.Scope == ScopeSense {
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
	return scratch.Explain(now, "")
}
