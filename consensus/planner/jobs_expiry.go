package planner

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// maxExpiredPerDecision limits how many finished jobs one decision deletes, because each deletion takes a command.
const maxExpiredPerDecision = 20

// deleteIfExpired deletes a one-shot whose ttl_after_finished has passed.
func (p *jobPlanner) deleteIfExpired(a *appPlan) {
	at, now := a.expiresAt(), p.view.obs.Now
	switch {
	case at.IsZero() || now.IsZero() || a.frozen || len(p.draft.expiredJobs) == maxExpiredPerDecision:
	case now.Before(at):
		p.draft.wakeAfter(at.Sub(now))
	case p.view.firstDependent(a) == "":
		p.draft.expiredJobs = append(p.draft.expiredJobs, a.Spec.Name)
	}
}

// expiresAt returns when a one-shot that has succeeded is due for deletion. It is zero for any
// other app. A failed or stopped job waits for a user.
func (a *appPlan) expiresAt() time.Time {
	run := a.Job.Run
	if a.Spec.TTLAfterFinished == 0 || !a.Spec.Once || a.Stopped || a.hasPendingRun() || run.Outcome != topology.RunDone || run.Ended == 0 {
		return time.Time{}
	}
	return timeFromUnix(run.Ended).Add(a.Spec.TTLAfterFinished.Std())
}

// firstDependent returns the name of the first app that lists the given app in Spec.After, or "".
func (v *meshView) firstDependent(a *appPlan) string {
	for other := range v.state.AppEntries() {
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
	if other := v.firstDependent(a); other != "" {
		return "; kept while " + other + " names it in after"
	}
	return "; to be deleted at " + formatTime(at)
}
