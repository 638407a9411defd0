package planner

import (
	"cmp"
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

func runStatus(r state.Run) *topology.RunStatus {
	if r.Outcome == "" {
		return nil
	}
	return &topology.RunStatus{
		Outcome: r.Outcome, Version: r.Version, Host: r.Host,
		Due: timeFromUnix(r.Due), Began: timeFromUnix(r.Began), Ended: timeFromUnix(r.Ended), Why: r.Why, Index: r.Index,
	}
}

// jobStatus returns the status of a job. The desired count is one during a run, and zero otherwise. Between runs, the status
// still lists the last run's copy, so that users can find its logs.
func (sb *statusBuilder) jobStatus(a *appPlan, reasons []topology.Unplaced, failoverBlockedReason string) topology.AppStatus {
	st := topology.AppStatus{App: a.Spec.Name, Kind: a.Spec.Kind(), Version: a.Version, Copies: []topology.CopyStatus{}, Last: runStatus(a.Job.Last)}
	why := ""
	for _, u := range reasons {
		why = u.Reason
	}

	current := a.currentRunCopy()
	switch {
	case a.Stopped || !a.Job.Active():
	case current == nil:
		st.Want = 1
		st.Copies = append(st.Copies, topology.CopyStatus{
			ID: topology.CopyKey{App: a.Spec.Name}.String(), Version: a.Job.Run.Version, State: topology.CopyPending,
			Ports: map[string]int{}, Why: cmp.Or(why, cmp.Or(failoverBlockedReason, "waiting to be placed")),
		})
		n := a.placementRequestFor(topology.CopyKey{App: a.Spec.Name}, a.Job.Run.Version, nil)
		if cs := &st.Copies[0]; len(sb.view.orphans[n.key]) == 0 {
			if cs.NoPlace = sb.scheduler.noHostReason(n, nil); cs.NoPlace != "" {
				cs.WaitsFor = sb.scheduler.suitableUnavailableHost(n)
			}
		}
	default:
		st.Want = 1
		cs := sb.view.copyStatus(current, why)
		if cs.Why == "" && failoverBlockedReason != "" && !current.host.obs.Alive {
			cs.Why = failoverBlockedReason
		}
		st.Copies = append(st.Copies, cs)
	}

	// Without a current run, the copy of the last run is listed.
	for _, c := range a.copies {
		if c.N == 0 && len(st.Copies) == 0 {
			st.Copies = append(st.Copies, sb.view.finishedRunStatus(c))
		}
	}

	for _, cs := range st.Copies {
		if cs.Ready {
			st.Ready++
		}
	}

	if sched := a.Schedule(); a.Job.Schedule == a.Spec.Schedule && !a.Stopped {
		from := timeFromUnix(a.Job.From)
		if !sb.view.obs.Now.IsZero() {
			from, _ = a.cronCheckedUntil(sched, sb.view.obs.Now)
		}
		st.Next = sched.Next(latest(from, sb.view.obs.Now))
	}

	if a.Job.Active() && !a.Stopped {
		st.Began, st.Skipped = timeFromUnix(a.Job.Run.Began), a.skippedRuns()
	}
	if a.Job.Last.Version == a.runVersion() && !a.Stopped {
		st.FailedRuns = a.Job.Failures
	}

	st.State, st.Why = a.jobState(st, why, sb.view.obs.Now)
	st.Why += sb.view.expiryNote(a)
	return st
}

// maxSkipped bounds the count of skipped runs, which is computed for every status.
const maxSkipped = 1000

// skippedRuns counts the due times that were skipped because the current run was still active.
func (a *appPlan) skippedRuns() (n int) {
	jobState := a.Job
	if jobState.Schedule == "" || jobState.Schedule != a.Spec.Schedule || jobState.Run.Began == 0 {
		return 0
	}
	sched, settled := a.Schedule(), timeFromUnix(jobState.From)
	if !sched.Next(settled.Add(-time.Second)).Equal(settled) {
		// Skipping a run sets Job.From to that run's scheduled time. This value is not on the schedule, so it comes from a
		// schedule change instead.
		return 0
	}
	for due := sched.Next(timeFromUnix(jobState.Run.Began)); !due.IsZero() && !due.After(settled) && n < maxSkipped; due = sched.Next(due) {
		n++
	}
	return n
}

// runDurationText returns how long the current run has lasted, as " for 3h20m". It is rounded, so that a
// status changes at most once a minute, and empty in the first minute.
func runDurationText(st topology.AppStatus, now time.Time) string {
	const day = 24 * time.Hour
	switch d := now.Sub(st.Began); {
	case st.Began.IsZero() || d < time.Minute:
		return ""
	case d >= 2*day:
		return fmt.Sprintf(" for %d days", d/day)
	default:
		return " for " + intent.Duration(d.Truncate(time.Minute)).String()
	}
}

// skippedRunsText describes a run that lasts so long that scheduled runs were skipped.
func skippedRunsText(st topology.AppStatus, now time.Time) string {
	skipped := countText(st.Skipped, "due run", "due runs")
	if st.Skipped == maxSkipped {
		skipped = "at least " + skipped
	}
	return fmt.Sprintf("it runs%s; %s skipped; if it hangs, run ganglion restart %s, and set run.timeout", runDurationText(st, now), skipped, st.App)
}

// finishedRunStatus returns the status of a job's copy whose run has ended or was stopped by a user.
func (v *meshView) finishedRunStatus(c *copyPlan) topology.CopyStatus {
	a, cs := c.app, v.copyStatus(c, "")
	if !a.Job.LatestRunIncludes(c.Placement) || a.Job.Run.Outcome == "" || c.reported && !c.isConfirmedStopped() && c.host.reporting {
		return cs
	}
	cs.State, cs.Ready, cs.Why = topology.CopyStopped, false, runSummary(a.Job.Run)
	if a.Job.Run.Outcome == topology.RunFailed && !a.hasPendingRun() {
		cs.State = topology.CopyFailed
	}
	return cs
}

// runSummary describes how a run ended, for the status.
func runSummary(r state.Run) string {
	text := string(r.Outcome)
	if r.Ended != 0 {
		text += " at " + formatTime(timeFromUnix(r.Ended))
	}
	if r.Why != "" {
		text += ": " + r.Why
	}
	return text
}

// hasPendingRun reports whether a requested run has yet to begin. It ignores scheduled runs.
func (a *appPlan) hasPendingRun() bool {
	return a.RestartAt > a.Job.Run.Index || a.Spec.Once && a.Job.Run.Version != a.Version
}

// jobState returns a job's state and the reason for it. A one-shot job is steady once it has succeeded. A cron job is
// normally steady. It is degraded if its last run failed, if no host can run it, or if a run lasts so long that later ones
// are skipped.
func (a *appPlan) jobState(st topology.AppStatus, noHostReason string, now time.Time) (topology.AppState, string) {
	run, active := a.Job.Run, a.Job.Active()
	failed := !active && run.Outcome == topology.RunFailed && run.Version == a.runVersion() ||
		active && a.Job.Last.Outcome == topology.RunFailed && a.Job.Last.Version == a.runVersion()
	switch {
	case a.Stopped:
		return topology.AppStopped, ""
	case a.Spec.Once && a.hasPendingRun():
		return topology.AppPending, "its run has yet to begin"
	case a.Spec.Once && active && a.currentRunCopy() == nil:
		return topology.AppPending, st.Copies[0].Why
	case a.Spec.Once && active:
		return topology.AppRolling, "it runs" + runDurationText(st, now)
	case a.Spec.Once && run.Outcome == topology.RunDone:
		return topology.AppSteady, runSummary(run)
	case a.Spec.Once:
		return topology.AppDegraded, runSummary(run)
	case a.Job.Schedule != a.Spec.Schedule:
		return topology.AppPending, "the schedule has yet to be taken up"
	}

	next := "never due"
	if !st.Next.IsZero() {
		next = "next due at " + formatTime(st.Next)
	}
	switch {
	case active && a.currentRunCopy() == nil && noHostReason != "":
		return topology.AppDegraded, fmt.Sprintf("its run has no place: %s; %s", noHostReason, next)
	case st.Skipped > 0:
		return topology.AppDegraded, skippedRunsText(st, now) + "; " + next
	case failed:
		return topology.AppDegraded, fmt.Sprintf("the last run: %s; %s", runSummary(a.Job.Last), next)
	case a.Job.Last.Outcome != "":
		return topology.AppSteady, next + "; the last run: " + runSummary(a.Job.Last)
	}
	return topology.AppSteady, next
}
