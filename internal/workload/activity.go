package workload

import "time"

// BeforeName is the name ($0) of the shell that runs run.before and then becomes the copy's command.
const BeforeName = "run.before"

// Activity is what the processes of a running copy have done so far. The counters fall when a process ends that no other
// process of the copy has waited for.
type Activity struct {
	Before bool // run.before runs, so the copy's command has not begun
	CPU    time.Duration
	IO     int64 // bytes read and written
}

// ActivityReader is an optional interface of a Driver. Without it, no start counts as making progress.
type ActivityReader interface {
	// ReadActivity returns the activity of a running instance, without that of its checks. It may overlap with any other call.
	ReadActivity(Instance) (Activity, error)
}
