package topology

import (
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// RunStatus is how a run of a job ended. Its times are those of the leader's
// clock.
type RunStatus struct {
	Outcome RunOutcome `json:"outcome"`
	Version string     `json:"version"`
	Host    string     `json:"host,omitempty"` // where it ended
	Due     time.Time  `json:"due,omitzero"`   // zero: a user requested the run
	Began   time.Time  `json:"began,omitzero"`
	Ended   time.Time  `json:"ended,omitzero"`
	Why     string     `json:"why,omitempty"`
	Index   uint64     `json:"index,omitempty"` // of the command that began the run; higher than the index of the request
}

func (r Run) status() *RunStatus {
	if r.Outcome == "" {
		return nil
	}
	return &RunStatus{
		Outcome: r.Outcome, Version: r.Version, Host: r.Host,
		Due: unix(r.Due), Began: unix(r.Began), Ended: unix(r.Ended), Why: r.Why, Index: r.Index,
	}
}

// jobStatus returns the status of a job. One copy is wanted during a run, and none otherwise.
// The copy of the last run is listed while its host may have the output.
func (sb *statusBuilder) jobStatus(a *appPlan, reasons []Unplaced, held string) AppStatus {
	st := AppStatus{App: a.Spec.Name, Kind: a.Spec.Kind(), Version: a.Version, Copies: []CopyStatus{}, Last: a.Job.Last.status()}
	why := ""
	for _, u := range reasons {
		why = u.Reason
	}
	now := a.running()
	switch {
	case a.Stopped || !a.Job.active():
	case now == nil:
		st.Want = 1
		st.Copies = append(st.Copies, CopyStatus{
			ID: CopyKey{App: a.Spec.Name}.String(), Version: a.Job.Run.Version, State: CopyPending,
			Ports: map[string]int{}, Why: orText(why, orText(held, "waiting to be placed")),
		})
		n := a.need(CopyKey{App: a.Spec.Name}, a.Job.Run.Version, nil)
		if cs := &st.Copies[0]; len(sb.view.orphans[n.key]) == 0 {
			if cs.NoPlace = sb.scheduler.noHostReason(n, nil); cs.NoPlace != "" {
				cs.WaitsFor = sb.scheduler.awaitedHost(n)
			}
		}
	default:
		st.Want = 1
		cs := a.copyStatus(now, why)
		if cs.Why == "" && held != "" && !now.host.obs.Alive {
			cs.Why = held
		}
		st.Copies = append(st.Copies, cs)
	}
	for _, c := range a.copies {
		if c.N == 0 && len(st.Copies) == 0 {
			st.Copies = append(st.Copies, a.spentStatus(c))
		}
	}
	for _, cs := range st.Copies {
		if cs.Ready {
			st.Ready++
		}
	}
	if sched := a.compile().schedule; a.Job.Schedule == a.Spec.Schedule && !a.Stopped {
		from := unix(a.Job.From)
		if !sb.view.obs.Now.IsZero() {
			from, _ = a.Job.passed(sched, sb.view.obs.Now)
		}
		st.Next = sched.Next(latest(from, sb.view.obs.Now))
	}
	if a.Job.active() && !a.Stopped {
		st.Began, st.Skipped = unix(a.Job.Run.Began), a.skippedRuns()
	}
	st.State, st.Why = a.jobState(st, why, sb.view.obs.Now)
	st.Why += sb.view.expiryNote(a)
	return st
}

// maxSkipped bounds the count of skipped runs, which is computed for every status.
const maxSkipped = 1000

// skippedRuns counts the due times that were settled since the current run began. The run has
// kept each of them from beginning.
func (a *appPlan) skippedRuns() (n int) {
	job := a.Job
	if job.Schedule == "" || job.Schedule != a.Spec.Schedule || job.Run.Began == 0 {
		return 0
	}
	sched, settled := a.compile().schedule, unix(job.From)
	if !sched.Next(settled.Add(-time.Second)).Equal(settled) {
		return 0 // From is the time at which the schedule was changed
	}
	for due := sched.Next(unix(job.Run.Began)); !due.IsZero() && !due.After(settled) && n < maxSkipped; due = sched.Next(due) {
		n++
	}
	return n
}

// lasted returns how long the current run has lasted, as " for 3h20m". It is rounded, so that a
// status changes at most once a minute, and empty in the first minute.
func (st AppStatus) lasted(now time.Time) string {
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

// overlapWhy describes a run that has kept due runs from beginning.
func (st AppStatus) overlapWhy(now time.Time) string {
	skipped := copiesText(st.Skipped, "due run", "due runs")
	if st.Skipped == maxSkipped {
		skipped = "at least " + skipped
	}
	return fmt.Sprintf("it runs%s; %s skipped; if it hangs, run ganglion restart %s, and set run.timeout", st.lasted(now), skipped, st.App)
}

// spentStatus is the status of a copy of a run that is over, or that a user has
// stopped.
func (a *appPlan) spentStatus(c *copyPlan) CopyStatus {
	cs := a.copyStatus(c, "")
	if !a.Job.of(c.Placement) || a.Job.Run.Outcome == "" || c.known && !c.gone() && c.host.fresh {
		return cs
	}
	cs.State, cs.Ready, cs.Why = CopyStopped, false, a.Job.Run.summary()
	if a.Job.Run.Outcome == RunFailed && !a.toBegin() {
		cs.State = CopyFailed
	}
	return cs
}

// summary says in words how a run ended.
func (r Run) summary() string {
	text := string(r.Outcome)
	if r.Ended != 0 {
		text += " at " + stamp(unix(r.Ended))
	}
	if r.Why != "" {
		text += ": " + r.Why
	}
	return text
}

// toBegin reports whether a requested run has yet to begin. It ignores scheduled runs.
func (a *appPlan) toBegin() bool {
	return a.RestartAt > a.Job.Run.Index || a.Spec.Once && a.Job.Run.Version != a.Version
}

// jobState returns a job's state and reason. A one-shot is steady once it is done. A schedule
// is steady if its last run did not fail, and its current run has a place and blocks no due
// run. unplaced is the reason why the run has no place.
func (a *appPlan) jobState(st AppStatus, unplaced string, now time.Time) (AppState, string) {
	run, active := a.Job.Run, a.Job.active()
	failed := !active && run.Outcome == RunFailed && run.Version == a.Version || active && a.Job.Last.Outcome == RunFailed && a.Job.Last.Version == a.Version
	switch {
	case a.Stopped:
		return AppStopped, ""
	case a.Spec.Once && a.toBegin():
		return AppPending, "its run has yet to begin"
	case a.Spec.Once && active && a.running() == nil:
		return AppPending, st.Copies[0].Why
	case a.Spec.Once && active:
		return AppRolling, "it runs" + st.lasted(now)
	case a.Spec.Once && run.Outcome == RunDone:
		return AppSteady, run.summary()
	case a.Spec.Once:
		return AppDegraded, run.summary()
	case a.Job.Schedule != a.Spec.Schedule:
		return AppPending, "the schedule has yet to be taken up"
	}
	next := "never due"
	if !st.Next.IsZero() {
		next = "next due at " + stamp(st.Next)
	}
	switch {
	case active && a.running() == nil && unplaced != "":
		return AppDegraded, fmt.Sprintf("its run has no place: %s; %s", unplaced, next)
	case st.Skipped > 0:
		return AppDegraded, st.overlapWhy(now) + "; " + next
	case failed:
		return AppDegraded, fmt.Sprintf("the last run: %s; %s", a.Job.Last.summary(), next)
	case a.Job.Last.Outcome != "":
		return AppSteady, next + "; the last run: " + a.Job.Last.summary()
	}
	return AppSteady, next
}
