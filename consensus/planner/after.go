package planner

import (
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// findAwaitedJob sets a.awaited if the app's version is new and a one-shot in its after list has
// not succeeded, or its certificate is not issued. The wait passes along chains of after,
// so that a release starts in order.
func (v *meshView) findAwaitedJob(a *appPlan) {
	if a.afterRead || a.Version == a.Stable || a.Rollout.Back {
		return
	}
	a.afterRead = true
	if a.uncertified = topology.LackedCertificate(v.state, a.Spec); a.uncertified != "" {
		a.awaited = a
	}
	for _, name := range a.Spec.After {
		i, ok := slices.BinarySearchFunc(v.apps, name, func(o *appPlan, name string) int { return strings.Compare(o.Spec.Name, name) })
		if !ok {
			continue
		}
		other := v.apps[i]
		v.findAwaitedJob(other)
		job := other.awaited
		if job == nil && other.Spec.Once && (other.toBegin() || other.Job.Run.Outcome != topology.RunDone) {
			job = other
		}
		if job != nil && (a.awaited == nil || job.needsUser()) {
			a.awaited = job
		}
	}
}

// needsUser reports whether a one-shot that has not succeeded will not do so by itself.
func (a *appPlan) needsUser() bool {
	return a.uncertified == "" && (a.Stopped || !a.toBegin() && !a.Job.Active())
}

// awaitedWhy returns the reason shown for a version that waits for a job or a certificate.
func (a *appPlan) awaitedWhy() string {
	job := a.awaited
	why := "version " + a.Version + " waits for job " + job.Spec.Name
	switch {
	case job.uncertified != "":
		return "version " + a.Version + " waits for the certificate of " + job.uncertified
	case job.Stopped:
		return why + ", which is stopped (ganglion start " + job.Spec.Name + ")"
	case job.needsUser():
		return why + ", which has failed (ganglion logs " + job.Spec.Name + ")"
	}
	return why + " to succeed"
}

// markAwaited marks the status of an app whose version waits for a job or a certificate.
func (a *appPlan) markAwaited(st *topology.AppStatus) {
	if a.awaited == nil || st.State != topology.AppPending && st.State != topology.AppRolling {
		return
	}
	if st.Why = a.awaitedWhy(); a.awaited.uncertified == "" {
		st.AwaitedJob = a.awaited.Spec.Name
	}
	if a.awaited.needsUser() {
		st.State = topology.AppHeld
	}
}

// decideAfterJobs is Decide for previews, which assume that the jobs under way succeed.
func decideAfterJobs(s *topology.State, obs topology.Observations) Decision {
	p := newPlanner(s, obs)
	for _, a := range p.view.apps {
		if a.awaited != nil && !a.awaited.needsUser() {
			a.awaited = nil
		}
	}
	return p.decide()
}
