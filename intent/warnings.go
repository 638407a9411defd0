package intent

// Warnings returns the settings of valid intents that cannot work as they were probably meant.
func (in Intents) Warnings() []Problem {
	var out []Problem
	for i, a := range in.Apps {
		var s scope
		warnOfGrace(s.root(), a.WithDefaults())
		out = append(out, prefixed(appPath(i, a), s.problems)...)
	}
	return out
}

// warnOfGrace reports a check whose grace outlasts the deadline. The default grace is no mistake.
func warnOfGrace(f field, a App) {
	if a.Once || a.Schedule != "" {
		return // no deadline fails a job
	}
	usual := Check{}.withDefaults("").Grace
	for i, c := range a.Checks {
		if c.Type != CheckProcess && c.Grace > max(usual, a.Update.Deadline) {
			f.at("checks").item(i).at("grace").fail("%v is longer than update.deadline (%v), at which a copy that is not ready has failed; raise update.deadline", c.Grace, a.Update.Deadline)
		}
	}
}
