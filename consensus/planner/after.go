package planner

import (
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// findAwaitedJob sets a.awaitedJob if the app's version is new and must wait: for a one-shot job in its after list to
// succeed, or for its certificate. The wait passes along chains of after, so that the apps of a release start in
// order.
func (v *meshView) findAwaitedJob(a *appPlan) {
	if a.afterListChecked || a.Version == a.Stable || a.Rollout.Back {
		return
	}
	a.afterListChecked = true

	if a.missingCertificate = topology.LackedCertificate(v.state, a.Spec); a.missingCertificate != "" {
		a.awaitedJob = a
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
		if job != nil && (a.awaitedJob == nil || job.needsUser()) {
			a.awaitedJob = job
		}
	}
}

// needsUser reports whether a one-shot job that has not succeeded is stopped or has failed, so that only a user can
// help.
func (a *appPlan) needsUser() bool {
	return a.missingCertificate == "" && (a.Stopped || !a.hasPendingRun() && !a.Job.Active())
}

// awaitedJobReason returns the reason shown for a version that waits for a job or a certificate.
func (a *appPlan) awaitedJobReason() string {
	job := a.awaitedJob
	why := "version " + a.Version + " waits for job " + job.Spec.Name
	switch {
	case job.missingCertificate != "":
		return "version " + a.Version + " waits for the certificate of " + job.missingCertificate
	case job.Stopped:
		return why + ", which is stopped (ganglion start " + job.Spec.Name + ")"
	case job.needsUser():
		return why + ", which has failed (ganglion logs " + job.Spec.Name + ")"
	}
	return why + " to succeed"
}

// addAwaitedJobToStatus adds the reason to the status of an app whose version waits for a job or a certificate.
func (a *appPlan) addAwaitedJobToStatus(st *topology.AppStatus) {
	if a.awaitedJob == nil || st.State != topology.AppPending && st.State != topology.AppRolling {
		return
	}
	if st.Why = a.awaitedJobReason(); a.awaitedJob.missingCertificate == "" {
		st.AwaitedJob = a.awaitedJob.Spec.Name
	}
	if a.awaitedJob.needsUser() {
		st.State = topology.AppHeld
	}
}

// decideAfterJobs is Decide for previews, which assume that the jobs under way succeed.
func decideAfterJobs(s *topology.State, obs topology.Observations) Decision {
	p := newPlanner(s, obs)
	for _, a := range p.view.apps {
		if a.awaitedJob != nil && !a.awaitedJob.needsUser() {
			a.awaitedJob = nil
		}
	}
	return p.decide()
}
