package state

import (
	"cmp"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// Job records the runs of an app of kind once or schedule. Times are Unix seconds by the clock
// of the leader that recorded them, the only clock available to a schedule.
type Job struct {
	// Schedule is the cron expression that the leader is currently tracking for this job. It is empty until tracking starts,
	// and is cleared when the app is stopped.
	Schedule string `json:"schedule,omitempty"`
	From     int64  `json:"from,omitempty"` // scheduled times up to this one have been run or skipped
	Run      Run    `json:"run,omitzero"`   // the last run that began
	Last     Run    `json:"last,omitzero"`  // the last run that ended; it may equal Run
	// Failures counts the consecutive failed runs of one version, ending with the last finished run.
	Failures int `json:"failures,omitempty"`
	// Unblocked is the latest version of a scheduled job that had nothing left to wait for, such as a migration. Runs use it
	// while a newer version waits. Unlike App.Stable, it need not have run.
	Unblocked string `json:"unblocked,omitempty"`
}

// Run is one run of a job: a copy that runs to completion, with retries.
type Run struct {
	Index   uint64              `json:"index,omitempty"` // log index at which the run began, before its copy was placed; 0 if none has
	Version string              `json:"version,omitempty"`
	Due     int64               `json:"due,omitempty"` // the due time; 0: a user requested the run
	Began   int64               `json:"began,omitempty"`
	Outcome topology.RunOutcome `json:"outcome,omitempty"` // how the run ended; empty while it is under way
	Why     string              `json:"why,omitempty"`     // reason for the outcome
	Host    string              `json:"host,omitempty"`    // the host on which the run ended
	Ended   int64               `json:"ended,omitempty"`
}

// RecordRuns records the progress of jobs. One stale record rejects the whole command.
type RecordRuns struct {
	Runs []RunRecord `json:"runs"`
}

// RunRecord is one update of a job's state. It can record how the current run ended, that scheduled times have passed,
// and that a new run begins.
type RunRecord struct {
	App string `json:"app"`
	Of  uint64 `json:"of,omitempty"` // guards against stale updates: must equal Run.Index of the job's latest run
	At  int64  `json:"at"`           // now, by the leader's clock

	Outcome topology.RunOutcome `json:"outcome,omitempty"` // if set, the active run ends with this outcome
	Why     string              `json:"why,omitempty"`
	Host    string              `json:"host,omitempty"`

	// Schedule and From advance the job's position in its cron schedule. The first must equal the app's cron expression, or
	// be empty for no change. The second is the time up to which all due runs have been started or skipped.
	Schedule string `json:"schedule,omitempty"`
	From     int64  `json:"from,omitempty"`
	Passed   string `json:"passed,omitempty"`  // why scheduled runs were skipped; like Overlap, it is used only in events
	Overlap  bool   `json:"overlap,omitempty"` // the runs were skipped because the previous run is still under way

	Begin bool   `json:"begin,omitempty"` // whether a new run begins, with the version in Ver
	Due   int64  `json:"due,omitempty"`
	Ver   string `json:"version,omitempty"`

	Unblocked string `json:"unblocked,omitempty"` // if set, the new value of Job.Unblocked; it must be the app's version
}

// maxRunReason bounds the reasons that are stored, in bytes.
const maxRunReason = 1024

// IsJob reports whether the app's copy runs to completion.
func (a App) IsJob() bool {
	kind := a.Spec.Kind()
	return kind == intent.KindOnce || kind == intent.KindSchedule
}

// Active reports whether a run is under way.
func (j Job) Active() bool { return j.Run.Index != 0 && j.Run.Outcome == "" }

// LatestRunIncludes reports whether a placement belongs to the latest run. Generation 0 marks a placement
// that is not stored yet.
func (j Job) LatestRunIncludes(p Placement) bool {
	return p.Generation == 0 || p.Generation > j.Run.Index
}

// IsFinishedJobRun reports whether a placement belongs to a job run that is over. Such a placement is kept only to locate the
// run's output. It reserves no resources and is never started again.
func (a App) IsFinishedJobRun(p Placement) bool {
	return a.IsJob() && a.Job.Run.Index != 0 && (!a.Job.Active() || !a.Job.LatestRunIncludes(p))
}

// IsFinishedJobRun reports whether a placement belongs to a run that is over.
func (s *State) IsFinishedJobRun(p Placement) bool {
	e, ok := s.apps.Get([]byte(p.App))
	return ok && e.IsFinishedJobRun(p)
}

// TriesAgain reports whether applying the unchanged app would retry a failed rollout or run.
func (a App) TriesAgain() bool {
	return a.Rollout.Outcome == topology.OutcomeHeld || a.Spec.Once && a.Job.Run.Outcome == topology.RunFailed
}

// maxCopiesWithoutSurge returns how many copies an app may have, not counting the temporary extra ones of a rollout or move. It
// does not apply to per-host apps.
func (a App) maxCopiesWithoutSurge() int {
	if a.IsJob() {
		return 1
	}
	return a.Spec.Copies()
}

// jobEditor records the runs of jobs.
type jobEditor struct {
	state *State
	tx    *txn
}

func (ed *jobEditor) recordRuns(c RecordRuns) *topology.Rejected {
	seen := map[string]bool{}
	for _, r := range c.Runs {
		e, ok := ed.state.apps.Get([]byte(r.App))
		switch {
		case !ok:
			return unknownApp("record runs of", r.App)
		case seen[r.App]:
			return reject(topology.RejectInvalid, "record runs: app %s is named twice", r.App)
		}
		seen[r.App] = true
		if why := r.check(e.App); why != nil {
			return why
		}
		ed.recordRun(e.App, r)
	}
	return nil
}

func (r RunRecord) check(a App) *topology.Rejected {
	switch job := a.Job; {
	case !a.IsJob():
		return reject(topology.RejectConflict, "record run of app %s: it is of kind %s", r.App, a.Spec.Kind())
	case r.Of != job.Run.Index:
		return reject(topology.RejectConflict, "record run of app %s: its last run began at index %d, not %d", r.App, job.Run.Index, r.Of)
	case r.Schedule != "" && r.Schedule != a.Spec.Schedule:
		return reject(topology.RejectConflict, "record run of app %s: its schedule is %q, not %q", r.App, a.Spec.Schedule, r.Schedule)
	case r.Unblocked != "" && r.Unblocked != a.Version:
		return reject(topology.RejectConflict, "record run of app %s: its version is %s, not %s", r.App, a.Version, r.Unblocked)
	case r.Begin && (r.Ver != a.Version && r.Ver != cmp.Or(job.Unblocked, a.Version) || a.Stopped):
		return reject(topology.RejectConflict, "record run of app %s: its version is %s, not %s, or it is stopped", r.App, a.Version, r.Ver)
	case r.Outcome != "" && !job.Active():
		return reject(topology.RejectConflict, "record run of app %s: no run is under way", r.App)
	case r.Begin && r.Outcome == "" && job.Active():
		return reject(topology.RejectConflict, "record run of app %s: a run is under way", r.App)
	case r.Outcome != "" && r.Outcome != topology.RunDone && r.Outcome != topology.RunFailed && r.Outcome != topology.RunReplaced:
		return reject(topology.RejectInvalid, "record run of app %s: %q is not a valid outcome", r.App, r.Outcome)
	case len(r.Why) > maxRunReason || len(r.Passed) > maxRunReason || len(r.Host) > MaxID:
		return reject(topology.RejectInvalid, "record run of app %s: a text has more than %d bytes", r.App, maxRunReason)
	}
	return nil
}

func (ed *jobEditor) recordRun(a App, r RunRecord) {
	if r.Schedule != "" {
		a.Job.Schedule, a.Job.From = r.Schedule, r.From
	}

	a.Job.Unblocked = cmp.Or(r.Unblocked, a.Job.Unblocked)

	if r.Outcome != "" {
		run := &a.Job.Run
		run.Outcome, run.Why, run.Host, run.Ended = r.Outcome, r.Why, r.Host, r.At
		if ed.state.level >= RepairLevel {
			a.Job.Failures = a.Job.failureCountAfter(*run)
		}
		a.Job.Last = *run
		if r.Outcome == topology.RunDone {
			a.Stable = run.Version
			a.History = withHistoryOutcome(a.History, run.Version, topology.OutcomeDone, "")
		}
		if r.Outcome == topology.RunDone && run.Version == a.Version {
			a.Rollout.Outcome = topology.OutcomeDone
		}
	}

	if r.Begin {
		a.Job.Run = Run{Index: ed.tx.index, Version: r.Ver, Due: r.Due, Began: r.At}
	}
	ed.tx.setApp(a)
	ed.tx.applyStoppedStateToCopies(a)
}

// failureCountAfter returns the new value of Job.Failures after run has ended.
func (j Job) failureCountAfter(run Run) int {
	switch {
	case run.Outcome != topology.RunFailed:
		return 0
	case run.Version != j.Last.Version:
		return 1
	}
	return j.Failures + 1
}

// resetJobAfterApply adjusts a job after its specification was applied again. A change of kind clears the recorded runs
// and any pending restart. For a failed one-shot job, it requests a new run.
func (a *App) resetJobAfterApply(before App) {
	switch {
	case a.Spec.Kind() == before.Spec.Kind():
		if before.TriesAgain() && a.Spec.Once {
			a.RestartAt = a.Modified
		}
	case a.IsJob() || before.IsJob():
		a.Job, a.RestartAt = Job{}, 0
	}
}

// recordJobStopped updates the state of a job that a user has stopped. Scheduled times are skipped while the job is
// stopped. An interrupted scheduled run is not resumed later, but a one-shot run is.
func (a *App) recordJobStopped() {
	if !a.Stopped || !a.IsJob() {
		return
	}
	a.Job.Schedule = ""
	if a.Spec.Kind() == intent.KindSchedule && a.Job.Active() {
		a.Job.Run.Outcome, a.Job.Run.Why = topology.RunStopped, "the app was stopped"
		a.Job.Last = a.Job.Run
	}
}
