package planner

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/cron"
)

// missedBound is how late a run may still begin after a time without a leader. Several missed
// due times give one run.
const missedBound = 24 * time.Hour

// jobPlanner begins, places and concludes the runs of jobs.
type jobPlanner struct {
	view       *meshView
	gate       *failureGate
	scheduler  *scheduler
	draft      *draft
	moves      *movePlanner
	placements *placementPlanner
	lostHosts  *lostHostPlanner
}

// watchRun records the end of the current run, moves it off a lost host, and finishes its
// move. It also removes the placements of earlier runs from draining hosts.
func (p *jobPlanner) watchRun(a *appPlan) {
	for _, c := range a.all() {
		if c.N != 0 || c.Surge || c.Stopped && (a.Stopped || c.Leaving == "") && c.host.Drain != topology.DrainNone && !c.host.reboots && (c.gone() || !c.host.obs.Alive) {
			p.draft.drop(a, c) // left from the app's previous kind, or unused
		}
	}
	c := a.running()
	if c == nil || a.Stopped {
		return
	}
	if p.conclude(a, c) {
		return
	}
	p.lostHosts.replace(a)
	p.finishRunMove(a, c)
}

// running returns the copy of the run that is under way, if it has a place.
func (a *appPlan) running() *copyPlan {
	for _, c := range a.copies {
		if c.N == 0 && a.Job.Active() && a.Job.InRun(c.Placement) {
			return c
		}
	}
	return nil
}

// conclude records the end of the run if its host reports it, or is lost and no other may try.
// Any generation of the run counts, because the copy may have ended just as it was moved or stopped.
func (p *jobPlanner) conclude(a *appPlan, c *copyPlan) bool {
	r := topology.RunRecord{App: a.Spec.Name, Of: a.Job.Run.Index, At: p.unixNow(), Host: c.Host, Why: topology.Clip(c.obs.Why)}
	switch {
	case c.known && c.obs.Done > a.Job.Run.Index:
		r.Outcome = topology.RunDone
	case c.seen && c.obs.Failed && c.obs.State == topology.CopyFailed:
		r.Outcome = topology.RunFailed
	case a.Spec.Restart.Never && a.replace && a.lost(c.host) && !a.frozen && !p.gate.blocks():
		r.Outcome, r.Why = topology.RunFailed, neverAgain(c)
	default:
		return false
	}
	p.draft.runs = append(p.draft.runs, r)
	return true
}

func neverAgain(c *copyPlan) string {
	return "host " + c.Host + " is lost, and restart.limit = 0 allows no other try"
}

// unixNow returns the time to record, or 0 if it is unknown.
func (p *jobPlanner) unixNow() int64 {
	if p.view.obs.Now.IsZero() {
		return 0
	}
	return p.view.obs.Now.Unix()
}

// finishRunMove places a run's copy that has stopped on the host it had to
// leave, or lets it begin again there if the reason has gone or no host takes
// it.
func (p *jobPlanner) finishRunMove(a *appPlan, c *copyPlan) {
	switch {
	case c.Leaving == "" || c.touched || !c.host.fresh || p.draft.full():
	case c.mustLeave() == "" && c.refits(c.Version):
		p.draft.inPlace(a, c, c.Version)
	case c.gone() && !p.moves.arrive(a, c, c.Version):
		p.moves.stay(a, c, a.need(c.Key(), c.Version, c.Ports))
	}
}

// nextRun begins a run that is due or requested, and places or moves the current run.
func (p *jobPlanner) nextRun(a *appPlan) {
	if a.AwaitsData && !a.has(0) && !p.draft.full() { // the stopped copy receives the files
		n := a.need(topology.CopyKey{App: a.Spec.Name}, a.Version, nil)
		if target, why := p.placements.target(n); target != nil {
			p.draft.add(a, n.placeOn(target, a.Version))
		} else {
			p.draft.unplaced(n.key, why)
		}
	}
	if a.Stopped {
		return
	}
	if ended := slices.ContainsFunc(p.draft.runs, func(r topology.RunRecord) bool { return r.App == a.Spec.Name }); ended || p.begin(a) {
		return // the next decision knows more
	}
	if !a.Job.Active() {
		return
	}
	c := a.running()
	if c == nil {
		p.placeRun(a)
		return
	}
	if a.frozen || a.groupMoves() {
		return
	}
	p.placements.repairPorts(a)
	reason := c.mustLeave()
	if c.touched || c.Leaving != "" || !c.host.fresh || !c.seen || reason == "" || p.draft.full() {
		return
	}
	if a.Spec.Restart.Never || c.host.Drain != topology.DrainNone && c.working() {
		p.draft.unplaced(c.Key(), "finishes its run on "+c.Host+" although "+reason+"; ganglion restart "+a.Spec.Name+" begins it anew elsewhere")
		return
	}
	if !p.moves.leave(a, c, reason, c.Version) {
		if c.host.Drain != topology.DrainNone {
			c.stays = p.scheduler.noOtherHostReason(a, c)
		}
		p.draft.unplaced(c.Key(), "stays on "+c.Host+" although "+reason+"; "+p.scheduler.refusal(a.need(c.Key(), c.Version, c.Ports)))
	}
}

// begin records that a run begins, or why one that is due does not. It reports
// whether there was anything to record.
func (p *jobPlanner) begin(a *appPlan) bool {
	r := topology.RunRecord{App: a.Spec.Name, Of: a.Job.Run.Index, At: p.unixNow()}
	switch {
	case a.RestartAt > a.Job.Run.Index:
		p.beginRun(a, r, topology.RunReplaced, "a restart was asked for")
	case a.Spec.Schedule != "":
		return p.schedule(a, r)
	case a.Job.Run.Index == 0 || a.Job.Run.Version != a.Version:
		p.beginRun(a, r, topology.RunReplaced, "version "+a.Version+" takes its place")
	default:
		return false
	}
	return true
}

// beginRun records the start of a run, and ends the previous run if that is still active.
func (p *jobPlanner) beginRun(a *appPlan, r topology.RunRecord, before topology.RunOutcome, why string) {
	if a.Job.Active() {
		r.Outcome, r.Why = before, topology.Clip(why)
	}
	r.Begin, r.Ver = true, a.Version
	p.draft.runs = append(p.draft.runs, r)
}

// clockSkew is the tolerated difference between the clocks of two leaders. Within it, a
// recorded due time stays settled.
const clockSkew = 3 * time.Hour

// passed returns the time up to which due times are settled. invalid is true if the recorded
// time lies too far ahead, because a clock was ahead or has been set back. Without that check
// the schedule would stall until the recorded time.
func (a *appPlan) passed(sched cron.Schedule, now time.Time) (from time.Time, invalid bool) {
	from = unix(a.Job.From)
	if ahead := from.Sub(now); ahead > clockSkew && (ahead > missedBound || sched.Next(now).Before(from)) {
		return now, true
	}
	// A time recorded while the clock was behind must not repeat a run of a later due time.
	for _, due := range []int64{a.Job.Run.Due, a.Job.Last.Due} {
		if d := unix(due); !d.After(now) {
			from = latest(from, d)
		}
	}
	return from, false
}

// schedule begins a run if one is due. Each due time is recorded before anything starts, and
// counts once. Setting the clock back by less than one interval repeats no run.
func (p *jobPlanner) schedule(a *appPlan, r topology.RunRecord) bool {
	if p.view.obs.Now.IsZero() {
		return false
	}
	sched, now := a.Schedule(), p.view.obs.Now
	r.Schedule = a.Spec.Schedule
	if a.Job.Schedule != a.Spec.Schedule {
		// A schedule counts from when it is first seen, or seen again after a stop.
		r.From = now.Unix()
		if a.Job.Schedule == "" {
			r.From = max(r.From, a.Job.From)
		}
		p.draft.runs = append(p.draft.runs, r)
		return true
	}
	from, invalid := a.passed(sched, now)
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
		p.draft.wake(next.Sub(now))
		return false
	}
	if a.frozen {
		return false // the run is still due after the thaw
	}
	due := sched.Last(latest(from, now.Add(-missedBound)), now)
	if due.IsZero() { // it was due once, but too long ago
		r.From, r.Passed = now.Add(-missedBound).Unix(), fmt.Sprintf("the run due at %s was missed by more than %s: no leader was there", stamp(next), intent.Duration(missedBound))
		p.draft.runs = append(p.draft.runs, r)
		return true
	}
	r.From = due.Unix()
	if why := overlapReason(a); why != "" {
		r.Passed, r.Overlap = fmt.Sprintf("the run due at %s is skipped: %s", stamp(due), why), true
		p.draft.runs = append(p.draft.runs, r)
		return true
	}
	r.Due = r.From
	p.beginRun(a, r, topology.RunFailed, "it had not succeeded when the next was due; "+runTrouble(a))
	return true
}

// overlapReason returns why the previous run may still be working, or "". A run that is
// between retries or has no place yields to the next.
func overlapReason(a *appPlan) string {
	c := a.running()
	switch {
	case c == nil:
		return ""
	case !c.seen || !c.host.fresh:
		return "the one before it may still run on " + c.Host
	case !c.working():
		return ""
	}
	return "the one before it still runs on " + c.Host
}

// working reports whether a job's copy is neither waiting for a try nor given up.
func (c *copyPlan) working() bool {
	return c.obs.State != topology.CopyBackoff && c.obs.State != topology.CopyFailed && c.obs.State != topology.CopyPending
}

// runTrouble returns why a run has not succeeded yet.
func runTrouble(a *appPlan) string {
	if c := a.running(); c != nil {
		return cmp.Or(c.obs.Why, "its host does not say why")
	}
	return "no host took it"
}

// placeRun places the current run once the previous run has stopped.
func (p *jobPlanner) placeRun(a *appPlan) {
	key := topology.CopyKey{App: a.Spec.Name}
	if a.awaited != nil && a.Job.Run.Version == a.Version {
		p.draft.unplaced(key, a.awaitedWhy())
		return
	}
	if g := a.group; g != nil && g.closing {
		p.draft.unplaced(key, "its "+g.String()+" moves to host "+g.to.Name)
		return
	}
	var old *copyPlan
	keep := map[string]int(nil)
	for _, c := range a.copies {
		if c.N == 0 {
			old, keep = c, c.Ports
		}
	}
	if old != nil && !p.vacated(a, old) {
		p.draft.unplaced(key, "waiting for "+old.Host+" to stop the run before it")
		return
	}
	if p.draft.full() {
		return
	}
	n := a.need(key, a.Job.Run.Version, keep)
	target, why := p.placements.target(n)
	if target == nil {
		p.draft.unplaced(key, why)
		return
	}
	a.copies = slices.DeleteFunc(a.copies, func(c *copyPlan) bool { return c == old })
	p.draft.add(a, n.placeOn(target, a.Job.Run.Version))
}

// vacated reports whether an earlier run counts as stopped: its host reported that, its end is
// recorded, or the host is lost and the app replaces lost copies.
func (p *jobPlanner) vacated(a *appPlan, c *copyPlan) bool {
	last := a.Job.Last
	switch {
	case c.host.fresh:
		return c.gone()
	case c.known && (c.obs.Over() || c.obs.State == topology.CopyFailed):
		return true
	case last.Outcome == topology.RunDone || last.Outcome == topology.RunFailed:
		if c.Generation > last.Index {
			return true
		}
	}
	return a.replace && a.lost(c.host) && !p.gate.blocks()
}

func latest(x, y time.Time) time.Time {
	if x.After(y) {
		return x
	}
	return y
}

func stamp(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 MST") }

func unix(sec int64) time.Time {
	if sec == 0 {
		return time.Time{}
	}
	return time.Unix(sec, 0).UTC()
}
