package workload

import (
	"strconv"
	"strings"
	"time"
)

// BeforeName is the name ($0) of the shell that runs run.before and then becomes the copy's command.
const BeforeName = "run.before"

// ProgramsOf returns the program of a command. For the shell that is named BeforeName, it returns the two programs that the
// shell runs.
func ProgramsOf(argv []string) []string {
	const first = 4 // after /bin/sh -c SCRIPT NAME
	if len(argv) > first && argv[first-1] == BeforeName {
		_, rest, _ := strings.Cut(argv[2], "; shift ")
		count, _, _ := strings.Cut(rest, ";")
		if n, err := strconv.Atoi(count); err == nil && n > 0 && n < len(argv)-first {
			return []string{argv[first], argv[first+n]}
		}
	}
	return argv[:min(len(argv), 1)]
}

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
