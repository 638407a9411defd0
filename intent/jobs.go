package intent

const minMaxDelay = 30 * Second

// checkJob validates the fields that only jobs have.
func checkJob(f field, a App) {
	timeout := f.at("run.timeout")
	timeout.checkDuration(a.Run.Timeout)
	if a.Run.Timeout != 0 && !a.Once && a.Schedule == "" {
		timeout.fail("only a job has a longest time; add once = true or a schedule, or bound the start with update.deadline")
	}

	delay := f.at("max_delay")
	delay.checkDuration(a.MaxDelay)
	switch {
	case a.MaxDelay <= 0:
	case a.Schedule == "":
		delay.fail("only a job with a schedule has due times; remove max_delay")
	case a.MaxDelay < minMaxDelay:
		delay.fail("%v would lose a run to the election of a leader; write at least %v", a.MaxDelay, minMaxDelay)
	}

	ttl := f.at("ttl_after_finished")
	ttl.checkDuration(a.TTLAfterFinished)
	switch {
	case a.TTLAfterFinished <= 0:
	case !a.Once:
		ttl.fail("only an app with once = true is ever finished; remove ttl_after_finished")
	case a.TTLAfterFinished < Minute:
		ttl.fail("%v leaves no time to read the outcome; write at least 1m", a.TTLAfterFinished)
	case a.KeepsData():
		ttl.fail("the data of the volumes would be deleted with the app; remove ttl_after_finished, and use ganglion delete")
	}
}
