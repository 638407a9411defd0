package workload

import (
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// jobTimeoutTimer enforces run.timeout for one instance of a job. For an adopted instance it counts from the start time that
// the earlier agent saved, or else from the adoption.
type jobTimeoutTimer struct {
	began time.Time // when the run began; zero if it has not, or the copy is not a job
}

// overdueReason returns why the running instance must be stopped, or "". The first call starts the timer, even without
// a timeout, because a user may add one later.
func (t *jobTimeoutTimer) overdueReason(now time.Time, p Policy, f Freeze) string {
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
func (t *jobTimeoutTimer) deadline(p Policy, f Freeze) time.Time {
	if p.Timeout == 0 || t.began.IsZero() || f.Frozen {
		return time.Time{}
	}
	return t.began.Add(p.Timeout)
}
