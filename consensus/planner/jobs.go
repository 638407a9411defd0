package planner

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/cron"
)

// maxRunLateness is how late a scheduled run may still begin after a time without a leader, unless the job has a
// max_delay. Several missed due times result in one run.
const maxRunLateness = 24 * time.Hour

// jobPlanner begins, places and concludes the runs of jobs.
type jobPlanner struct {
	view       *meshView
	gate       *massFailureGate
	scheduler  *scheduler
	draft      *decisionBuilder
	moves      *movePlanner
	placements *placementPlanner
	lostHosts  *lostHostPlanner
}

// watchRun supervises a job's current run. If the run has finished, it records the outcome. Otherwise it reschedules the run
// if its host is lost, or continues a move that is under way. It also removes the placements of earlier runs from draining
// hosts.
func (p *jobPlanner) watchRun(a *appPlan) {
	for _, c := range a.allCopies() {
		idleInDrain := c.Stopped && (a.Stopped || c.Leaving == "") && c.host.Drain != topology.DrainNone &&
			!c.host.drainsForReboot && (c.isConfirmedStopped() || !c.host.obs.Alive)
		if c.N != 0 || c.Surge || idleInDrain && !p.moveFilesOfIdleJob(a, c) {
			p.draft.removePlacement(a, c) // left over from before the app became a job, or no longer needed
		}
	}

	c := a.currentRunCopy()
	if c == nil || a.Stopped {
		return
	}
	if p.recordRunEnd(a, c) {
		return
	}
	p.lostHosts.replace(a)
	p.finishMovingJob(a, c)
}

// currentRunCopy returns the copy of the job's current run, or nil if no run is active and placed.
func (a *appPlan) currentRunCopy() *copyPlan {
	for _, c := range a.copies {
		if c.N == 0 && a.Job.Active() && a.Job.LatestRunIncludes(c.Placement) {
			return c
		}
	}
	return nil
}

// recordRunEnd records the end of a job's run, and reports whether it has ended. A run ends when its host reports so, or
// when the host is lost and no retry is allowed. A success counts even if it is reported for an earlier placement of the
// run, because the copy may have finished just as it was moved or stopped.
func (p *jobPlanner) recordRunEnd(a *appPlan, c *copyPlan) bool {
	r := state.RunRecord{App: a.Spec.Name, Of: a.Job.Run.Index, At: p.unixNow(), Host: c.Host, Why: state.Clip(c.obs.Why)}
	switch {
	case c.reported && c.obs.Done > a.Job.Run.Index:
		r.Outcome = topology.RunDone
	case c.reportCurrent && c.obs.Failed && c.obs.State == topology.CopyFailed:
		r.Outcome = topology.RunFailed
	case a.Spec.Restart.Never && a.replacesLost && a.isHostLost(c.host) && !a.frozen && !p.gate.blocksMoves():
		r.Outcome, r.Why = topology.RunFailed, noRetryReason(c)
	default:
		return false
	}
	p.draft.runs = append(p.draft.runs, r)
	return true
}

func noRetryReason(c *copyPlan) string {
	return "host " + c.Host + " is lost, and restart.limit = 0 allows no other try"
}

// unixNow returns the time to record, or 0 if it is unknown.
func (p *jobPlanner) unixNow() int64 {
	if p.view.obs.Now.IsZero() {
		return 0
	}
	return p.view.obs.Now.Unix()
}

// finishMovingJob continues the move of a job that was told to leave its host. Once the job has stopped there, it starts on a
// new host. If the move has become unnecessary or impossible, the job restarts where it was.
func (p *jobPlanner) finishMovingJob(a *appPlan, c *copyPlan) {
	switch {
	case c.Leaving == "" || c.changed || !c.host.reporting || p.draft.reachedChangeLimit():
	case c.carriesFiles() && p.view.isTransferring(c):
	case c.leaveReason() == "" && c.fitsInPlace(c.Version):
		p.draft.restartInPlace(a, c, c.Version)
	case c.isConfirmedStopped() && !p.moves.placeOnNewHost(a, c, c.Version):
		p.moves.restartOnOldHost(a, c, a.placementRequestFor(c.Key(), c.Version, c.Ports))
	}
}

// beginOrPlaceRun begins a run that is due or requested, and places or moves the current run.
func (p *jobPlanner) beginOrPlaceRun(a *appPlan) {
	if a.AwaitsData && !a.hasCopyNumber(0) && !p.draft.reachedChangeLimit() { // place a stopped copy, so that apply --copy-data can fill its volumes
		n := a.placementRequestFor(topology.CopyKey{App: a.Spec.Name}, a.Version, nil)
		if target, why := p.placements.chooseHost(n); target != nil {
			p.draft.addPlacement(a, n.buildPlacement(target, a.Version))
		} else {
			p.draft.recordUnplaced(n.key, why)
		}
	}
	if a.Stopped {
		return
	}

	if ended := slices.ContainsFunc(p.draft.runs, func(r state.RunRecord) bool { return r.App == a.Spec.Name }); ended || p.beginIfDue(a) {
		return // continue in the next planning pass, once the run's record is committed
	}
	if !a.Job.Active() {
		return
	}

	c := a.currentRunCopy()
	if c == nil {
		if !p.giveUpLateRun(a) {
			p.placeRun(a)
		}
		return
	}
	if a.frozen || a.isGroupMoving() {
		return
	}

	// The run is placed; it moves only if it cannot stay on its host.
	p.placements.repairPorts(a)
	reason := c.leaveReason()
	if c.changed || c.Leaving != "" || !c.host.reporting || !c.reportCurrent || reason == "" || p.draft.reachedChangeLimit() {
		return
	}
	if a.Spec.Restart.Never || c.host.Drain != topology.DrainNone && c.isJobExecuting() {
		p.draft.recordUnplaced(c.Key(), "finishes its run on "+c.Host+" although "+reason+"; ganglion restart "+a.Spec.Name+" begins it anew elsewhere")
		return
	}
	if !p.moves.stopForMove(a, c, reason, c.Version) {
		if c.host.Drain != topology.DrainNone {
			c.stayReason = p.scheduler.noOtherHostReason(a, c)
		}
		p.draft.recordUnplaced(c.Key(), "stays on "+c.Host+" although "+reason+"; "+p.scheduler.refusal(a.placementRequestFor(c.Key(), c.Version, c.Ports)))
	}
}

// giveUpLateRun ends a due run that has waited for a host for max_delay, and reports whether it did.
func (p *jobPlanner) giveUpLateRun(a *appPlan) bool {
	run, now := a.Job.Run, p.view.obs.Now
	if a.Spec.MaxDelay == 0 || run.Due == 0 || now.IsZero() {
		return false
	}
	if left := timeFromUnix(run.Began).Add(a.Spec.MaxDelay.Std()).Sub(now); left > 0 {
		p.draft.wakeAfter(left)
		return false
	}
	p.draft.runs = append(p.draft.runs, state.RunRecord{
		App: a.Spec.Name, Of: run.Index, At: now.Unix(), Outcome: topology.RunFailed,
		Why: "it was missed: no host took it within the max_delay of " + a.Spec.MaxDelay.String(),
	})
	return true
}

// beginIfDue records that a job's run begins, or why a due run does not. It reports whether there was anything to
// record.
func (p *jobPlanner) beginIfDue(a *appPlan) bool {
	r := state.RunRecord{App: a.Spec.Name, Of: a.Job.Run.Index, At: p.unixNow()}
	switch {
	case a.RestartAt > a.Job.Run.Index:
		p.beginRun(a, r, topology.RunReplaced, "a restart was asked for")
	case a.hasOutdatedWaitingRun():
		r.Due = a.Job.Run.Due
		p.beginRun(a, r, topology.RunReplaced, "version "+a.runVersion()+" takes its place")
	case a.Spec.Schedule != "":
		return p.beginScheduledRun(a, r)
	case a.Job.Run.Index == 0 || a.Job.Run.Version != a.Version:
		p.beginRun(a, r, topology.RunReplaced, "version "+a.Version+" takes its place")
	default:
		return false
	}
	return true
}

// beginRun records the start of a run, and ends the previous run if that is still active.
func (p *jobPlanner) beginRun(a *appPlan, r state.RunRecord, before topology.RunOutcome, why string) {
	if a.Job.Active() {
		r.Outcome, r.Why = before, state.Clip(why)
	}
	r.Begin, r.Ver = true, a.runVersion()
	p.draft.runs = append(p.draft.runs, r)
}

// clockSkew is the tolerated difference between the clocks of two successive leaders. A new leader whose clock is behind by
// at most this much does not repeat a scheduled run.
const clockSkew = 3 * time.Hour

// cronCheckedUntil returns the time up to which the schedule's due times have been handled. invalid is true if the
// recorded time lies too far in the future, because a clock was ahead or has been set back. Without that check the
// schedule would stall until the recorded time.
func (a *appPlan) cronCheckedUntil(sched cron.Schedule, now time.Time) (from time.Time, invalid bool) {
	from = timeFromUnix(a.Job.From)
	if ahead := from.Sub(now); ahead > clockSkew && (ahead > maxRunLateness || sched.Next(now).Before(from)) {
		return now, true
	}
	// Job.From may have been recorded while the clock was behind. Advance it to the due times of the recorded runs, so that
	// they are not repeated.
	for _, due := range []int64{a.Job.Run.Due, a.Job.Last.Due} {
		if d := timeFromUnix(due); !d.After(now) {
			from = latest(from, d)
		}
	}
	return from, false
}

// beginScheduledRun begins a scheduled run if one is due, and reports whether it recorded anything. Each due time is recorded
// before the run starts, and counts once. Setting the clock back by less than one interval repeats no run.
func (p *jobPlanner) beginScheduledRun(a *appPlan, r state.RunRecord) bool {
	if p.view.obs.Now.IsZero() {
		return false
	}

	sched, now := a.Schedule(), p.view.obs.Now
	r.Schedule = a.Spec.Schedule
	if a.Job.Schedule != a.Spec.Schedule {
		// The schedule is new, has changed, or resumes after a stop. Start it from now, and do not catch up on earlier runs.
		r.From = now.Unix()
		if a.Job.Schedule == "" {
			r.From = max(r.From, a.Job.From)
		}
		p.draft.runs = append(p.draft.runs, r)
		return true
	}

	from, invalid := a.cronCheckedUntil(sched, now)
	if invalid {
		r.From = now.Unix()
		p.draft.runs = append(p.draft.runs, r)
		return true
	}

	next := sched.Next(from)
	if next.IsZero() {
		return false
	}
	if next.After(now) {
		p.draft.wakeAfter(next.Sub(now))
		return false
	}
	if a.frozen {
		return false // automatic actions are frozen; the run stays due until they resume
	}

	// If several scheduled runs were missed, start only the most recent one.
	lateness := cmp.Or(a.Spec.MaxDelay.Std(), maxRunLateness)
	due := sched.Last(latest(from, now.Add(-lateness)), now)
	if due.IsZero() { // a run was due, but too long ago
		r.From, r.Passed = now.Add(-lateness).Unix(), fmt.Sprintf("the run due at %s was missed by more than %s: no leader was there",
			formatTime(next), intent.Duration(lateness))
		p.draft.runs = append(p.draft.runs, r)
		return true
	}

	r.From = due.Unix()
	if why := previousRunActiveReason(a); why != "" {
		r.Passed, r.Overlap = fmt.Sprintf("the run due at %s is skipped: %s", formatTime(due), why), true
		p.draft.runs = append(p.draft.runs, r)
		return true
	}
	r.Due = r.From
	p.beginRun(a, r, topology.RunFailed, "it had not succeeded when the next was due; "+unfinishedRunReason(a))
	return true
}

// previousRunActiveReason returns why the previous run may still be working, or "". A run that is between retries or is
// unplaced does not block the next run.
func previousRunActiveReason(a *appPlan) string {
	c := a.currentRunCopy()
	switch {
	case c == nil:
		return ""
	case !c.reportCurrent || !c.host.reporting:
		return "the one before it may still run on " + c.Host
	case !c.isJobExecuting():
		return ""
	}
	return "the one before it still runs on " + c.Host
}

// isJobExecuting reports whether a job's copy is at work: it is not pending, in back-off or failed.
func (c *copyPlan) isJobExecuting() bool {
	return c.obs.State != topology.CopyBackoff && c.obs.State != topology.CopyFailed && c.obs.State != topology.CopyPending
}

// unfinishedRunReason returns why a run has not succeeded yet.
func unfinishedRunReason(a *appPlan) string {
	if c := a.currentRunCopy(); c != nil {
		return cmp.Or(c.obs.Why, "its host does not say why")
	}
	return "no host took it"
}

// placeRun places the current run once the previous run has stopped.
func (p *jobPlanner) placeRun(a *appPlan) {
	key := topology.CopyKey{App: a.Spec.Name}
	if a.runMustWait() {
		p.draft.recordUnplaced(key, a.awaitedJobReason())
		return
	}
	if g := a.group; g != nil && g.aboutToStop {
		p.draft.recordUnplaced(key, "its "+g.String()+" moves to host "+g.targetHost.Name)
		return
	}

	var old *copyPlan
	keep := map[string]int(nil)
	for _, c := range a.copies {
		if c.N == 0 {
			old, keep = c, c.Ports
		}
	}
	if old != nil && !p.hasRunStopped(a, old) {
		p.draft.recordUnplaced(key, "waiting for "+old.Host+" to stop the run before it")
		return
	}
	if p.draft.reachedChangeLimit() {
		return
	}

	n := a.placementRequestFor(key, a.Job.Run.Version, keep)
	hasFiles := old != nil && old.carriesFiles()
	if hasFiles && (old.changed || p.view.isTransferring(old)) {
		p.draft.recordUnplaced(key, "waiting for its files to leave "+old.Host)
		return
	}
	if hasFiles && (old.host.accepts(n) || old.whyFilesCannotMove() != "") {
		n.home = homeOn(old.host, 0)
	}

	target, why := p.placements.chooseHost(n)
	switch {
	case target == nil:
		p.draft.recordUnplaced(key, why)
		return
	case hasFiles && target != old.host:
		if !p.draft.beginFileTransfer(old, target) {
			p.draft.recordUnplaced(key, "its files cannot leave "+old.Host+"; "+p.scheduler.refusal(a.placementRequestToFollowFiles(old, a.Job.Run.Version)))
		}
		return
	}
	a.copies = slices.DeleteFunc(a.copies, func(c *copyPlan) bool { return c == old })
	p.draft.addPlacement(a, n.buildPlacement(target, a.Job.Run.Version))
}

// hasRunStopped reports whether a job's previous run can be treated as stopped. If its host is reachable, the host must
// confirm the stop. Otherwise an earlier report or a recorded outcome is enough. A run on a lost host also counts as
// stopped, provided that failover is allowed.
func (p *jobPlanner) hasRunStopped(a *appPlan, c *copyPlan) bool {
	last := a.Job.Last
	switch {
	case c.host.reporting:
		return c.isConfirmedStopped()
	case c.reported && (c.obs.IsStopped() || c.obs.State == topology.CopyFailed):
		return true
	case last.Outcome == topology.RunDone || last.Outcome == topology.RunFailed:
		if c.Generation > last.Index {
			return true
		}
	}
	return a.replacesLost && a.isHostLost(c.host) && !p.gate.blocksMoves()
}

func latest(x, y time.Time) time.Time {
	if x.After(y) {
		return x
	}
	return y
}

func formatTime(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 MST") }

func timeFromUnix(sec int64) time.Time {
	if sec == 0 {
		return time.Time{}
	}
	return time.Unix(sec, 0).UTC()
}
