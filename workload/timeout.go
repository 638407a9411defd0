package workload

import (
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// runTimer times one instance of a job. An adopted instance counts from the start that Memory
// holds, or else from its adoption.
type runTimer struct {
	began time.Time // zero: not started, or not a job
}

// overdue returns why the running instance must be stopped, or "". The first call starts the
// timer, also without a timeout, because a user may add one later.
func (t *runTimer) overdue(now time.Time, p Policy, f Freeze) string {
	if p.Once && t.began.IsZero() {
		t.began = now
	}
	if at := t.deadline(p, f); at.IsZero() || now.Before(at) {
		return ""
	}
	return fmt.Sprintf("ended by run.timeout of %v; raise it if a run needs longer", intent.Duration(p.Timeout))
}

// deadline returns when the instance reaches its timeout. It is zero without a timeout, and
// during a freeze.
func (t *runTimer) deadline(p Policy, f Freeze) time.Time {
	if p.Timeout == 0 || t.began.IsZero() || f.Frozen {
		return time.Time{}
	}
	return t.began.Add(p.Timeout)
}
