package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// recordUnblockedVersion records that the version of a scheduled job waits for nothing. If a later version has to wait, for
// example for a migration, the job's runs keep this one.
func (p *jobPlanner) recordUnblockedVersion(a *appPlan) {
	if a.Spec.Schedule == "" || a.awaitedJob != nil || a.Job.Unblocked == a.Version || p.view.state.FeatureLevel() < state.WriterLevel {
		return
	}
	// A command has at most one record for each job.
	if i := slices.IndexFunc(p.draft.runs, func(r state.RunRecord) bool { return r.App == a.Spec.Name }); i >= 0 {
		p.draft.runs[i].Unblocked = a.Version
		return
	}
	p.draft.runs = append(p.draft.runs, state.RunRecord{App: a.Spec.Name, Of: a.Job.Run.Index, At: p.unixNow(), Unblocked: a.Version})
}

// runVersion returns the version with which a run of the job begins.
func (a *appPlan) runVersion() string {
	if a.awaitedJob != nil && a.Job.Unblocked != "" {
		return a.Job.Unblocked
	}
	return a.Version
}

// runMustWait reports whether the job's current run has the version that waits for another job, or for the leader.
func (a *appPlan) runMustWait() bool {
	return a.awaitedJob != nil && a.Job.Run.Version == a.Version
}

// hasOutdatedWaitingRun reports whether a scheduled job with an after list has an unplaced run of a version that it no
// longer uses. That version's migration may have failed, so the run must not start.
func (a *appPlan) hasOutdatedWaitingRun() bool {
	return a.Spec.Schedule != "" && len(a.Spec.After) > 0 && a.Job.Active() && a.currentRunCopy() == nil && a.Job.Run.Version != a.runVersion()
}

// explainHeldSchedule says in the status of a scheduled job that its new version waits, and which version runs meanwhile.
func (a *appPlan) explainHeldSchedule(st *topology.AppStatus) {
	if a.Job.Unblocked == "" {
		st.State, st.Why, st.FailedRuns = topology.AppPending, a.awaitedJobReason()+"; until then no run starts", 0
		return
	}
	st.Why = a.awaitedJobReason() + "; until then its runs use version " + a.Job.Unblocked + "; " + st.Why
	if st.State == topology.AppSteady {
		st.State = topology.AppRolling
	}
}
