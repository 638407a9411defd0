package intent

// checkJob validates the fields that only jobs have.
func checkJob(f field, a App) {
	timeout := f.at("run.timeout")
	timeout.span(a.Run.Timeout)
	if a.Run.Timeout != 0 && !a.Once && a.Schedule == "" {
		timeout.fail("only a job has a longest time; add once = true or a schedule, or bound the start with update.deadline")
	}
}
