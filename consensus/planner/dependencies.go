package planner

import (
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// findAwaitedJob works out what blocks an app's new version from starting, and stores it in awaitedJob. The blocker is a
// one-shot job that has not succeeded yet, or an app whose certificate or package is not ready, possibly this one. Dependencies in
// Spec.After are followed recursively, so that apps deployed together start in order.
func (v *meshView) findAwaitedJob(a *appPlan) {
	if a.afterListChecked || a.Version == a.Stable || a.Version == a.Job.Unblocked || a.Rollout.Back {
		return
	}
	a.afterListChecked = true

	if name := state.FirstMissingCertificate(v.state, a.Spec); name != "" {
		a.awaitedJob, a.awaitedFromLeader = a, "the certificate of "+name
	} else if a.programOf(a.Spec.Run).Unread {
		a.awaitedJob, a.awaitedFromLeader = a, "the leader to read the package of "+a.Spec.Name
	}

	for _, name := range a.Spec.After {
		i, ok := slices.BinarySearchFunc(v.apps, name, func(o *appPlan, name string) int { return strings.Compare(o.Spec.Name, name) })
		if !ok {
			continue
		}
		other := v.apps[i]
		v.findAwaitedJob(other)
		job := other.awaitedJob
		if job == nil && other.Spec.Once && (other.hasPendingRun() || other.Job.Run.Outcome != topology.RunDone) {
			job = other
		}
		if job != nil && (a.awaitedJob == nil || job.jobNeedsUserAction()) {
			a.awaitedJob = job
		}
	}
}

// jobNeedsUserAction reports whether an awaited one-shot job cannot succeed until a user acts, because it is stopped or has failed.
func (a *appPlan) jobNeedsUserAction() bool {
	return a.awaitedFromLeader == "" && (a.Stopped || !a.hasPendingRun() && !a.Job.Active())
}

// awaitedJobReason returns the reason shown for a version that waits for a job or the leader.
func (a *appPlan) awaitedJobReason() string {
	job := a.awaitedJob
	why := "version " + a.Version + " waits for job " + job.Spec.Name
	switch {
	case job.awaitedFromLeader != "":
		return "version " + a.Version + " waits for " + job.awaitedFromLeader
	case job.Stopped:
		return why + ", which is stopped (ganglion start " + job.Spec.Name + ")"
	case job.jobNeedsUserAction():
		return why + ", which has failed (ganglion logs " + job.Spec.Name + ")"
	}
	return why + " to succeed"
}

// addAwaitedJobToStatus explains in an app's status that its rollout is waiting for a job or the leader, if it is.
func (a *appPlan) addAwaitedJobToStatus(st *topology.AppStatus) {
	switch {
	case a.awaitedJob == nil || st.State == topology.AppStopped:
		return
	case a.Spec.Schedule != "":
		a.explainHeldSchedule(st)
	case st.State == topology.AppPending || st.State == topology.AppRolling:
		st.Why = a.awaitedJobReason()
	default:
		return
	}
	if a.awaitedJob.awaitedFromLeader == "" {
		st.AwaitedJob = a.awaitedJob.Spec.Name
	}
	if a.awaitedJob.jobNeedsUserAction() {
		st.State = topology.AppHeld
	}
}

// decideAssumingJobsSucceed is the variant of Decide for previews. It assumes that pending and running jobs succeed, so that no app
// waits for them.
func decideAssumingJobsSucceed(s *state.State, obs state.Observations) Decision {
	p := newPlanner(s, obs)
	for _, a := range p.view.apps {
		if a.awaitedJob != nil && !a.awaitedJob.jobNeedsUserAction() {
			a.awaitedJob = nil
		}
	}
	return p.decide()
}
