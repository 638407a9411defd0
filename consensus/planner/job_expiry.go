package planner

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// maxExpired bounds the finished jobs that one decision deletes. Each takes a command.
const maxExpired = 20

// expire deletes a one-shot whose ttl_after_finished has passed.
func (p *jobPlanner) expire(a *appPlan) {
	at, now := a.expiresAt(), p.view.obs.Now
	switch {
	case at.IsZero() || now.IsZero() || a.frozen || len(p.draft.expired) == maxExpired:
	case now.Before(at):
		p.draft.wake(at.Sub(now))
	case p.view.dependent(a) == "":
		p.draft.expired = append(p.draft.expired, a.Spec.Name)
	}
}

// expiresAt returns when a one-shot that has succeeded is due for deletion. It is zero for any
// other app. A failed or stopped job waits for a user.
func (a *appPlan) expiresAt() time.Time {
	run := a.Job.Run
	if a.Spec.TTLAfterFinished == 0 || !a.Spec.Once || a.Stopped || a.toBegin() || run.Outcome != topology.RunDone || run.Ended == 0 {
		return time.Time{}
	}
	return unix(run.Ended).Add(a.Spec.TTLAfterFinished.Std())
}

// dependent returns the name of the first app that starts after a, or "".
func (v *meshView) dependent(a *appPlan) string {
	for _, other := range v.apps {
		if slices.Contains(other.Spec.After, a.Spec.Name) {
			return other.Spec.Name
		}
	}
	return ""
}

// expiryNote returns a suffix that says when a finished job is deleted, or "".
func (v *meshView) expiryNote(a *appPlan) string {
	at := a.expiresAt()
	if at.IsZero() {
		return ""
	}
	if other := v.dependent(a); other != "" {
		return "; kept while " + other + " names it in after"
	}
	return "; to be deleted at " + stamp(at)
}
