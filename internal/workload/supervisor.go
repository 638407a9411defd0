package workload

import (
	"syscall"
	"time"
)

// Timing of retries and restarts. A failed stop is retried after stopRetryDelay. A start that waits for a port or a lease is
// retried after startRetryDelay. If a static port stays in use, that delay grows up to maxPortRetryDelay. A restart
// requested within fastRestartWindow of an exit skips the slow pre-start checks.
const (
	stopRetryDelay    = time.Second
	startRetryDelay   = 250 * time.Millisecond
	maxPortRetryDelay = 5 * time.Second
	fastRestartWindow = time.Second
)

// Supervisor decides when one copy starts, restarts and stops. It is a state machine
// without a clock, a goroutine or side effects: Step takes an input and returns actions.
// The caller (internal/copies) executes them and answers each Start and Stop with an input.
// It is not safe for concurrent use.
//
// It is level-triggered: after each input it compares the target with the running instance
// and takes one step towards the target. It always waits for an action in flight, so at
// most one instance of a copy exists.
type Supervisor struct {
	jitter func() float64

	desired         *DesiredState
	hasDesiredState bool     // the desired state (a DesiredStateChanged input) has arrived; until then a running copy is left alone
	stopRule        StopRule // how to stop the copy, from the last non-nil DesiredState

	inst     *Instance
	inFlight State // action in flight: StateStarting, StateStopping, or StateRunning for a reload; or ""
	health   healthTracker
	startup  startup
	ports    portWait
	reload   reloadState

	// These fields belong to the current generation.
	generation      uint64
	generationBegan time.Time // when work on this generation began, after the previous one had stopped
	starts          int       // start number of the last instance
	run             jobTimeoutTimer
	backoff         backoff
	retryAt         time.Time     // earliest time to start the copy again, or to retry a failed stop
	fastRestart     bool          // the next start follows an exit immediately
	wasStable       bool          // this generation has stayed ready for Policy.Stable at least once
	wasReady        bool          // the generation has been ready at least once
	exitAt          time.Time     // the time of the last exit, to measure how long the restart takes
	restartCause    CopyEventKind // the event that causes the next start; empty: it is a first start
	failure         failureState
	tries           int  // failed runs of a job
	gaveUp          bool // the job, or the copy with Policy.Never, is not tried again
	readinessLoss   ReadinessLoss
	faults          int // how often a run has ended by itself, failed its checks or timed out
	why             reason
	oom             OOM // the OOM kill, if any, of the last run that ended

	completed     uint64     // the last generation that ran to completion
	savedState    SavedState // state from before the agent's restart; ignored if the copy was updated meanwhile
	deferredExits []deferredExit

	freeze            Freeze
	minRestartDelay   time.Duration
	heldByFreeze      bool // a hard freeze blocks the restart
	restartAsked      bool // a restart was requested, and has not begun yet
	restartAskedWhy   string
	stopWhy           string
	stopCause         CopyEventKind
	readySince        time.Time // since when the copy has been ready; zero if it is not
	emittedUnhealthy  bool
	emittedNeedsHuman time.Time
}

// deferredExit is an exit that happened before the supervisor got the copy's desired state. It is handled once that
// state is known.
type deferredExit struct {
	instance *Instance
	exit     Exit
}

type failureState struct {
	state                State // the value of Status.State while the copy does not run: backoff, failed or pending
	generationFailed     bool  // this generation of the copy has failed, and cannot work without a change
	portTaken            bool
	needsCleanStart      bool      // the copy keeps crashing beyond its limit, so the next start drops its scratch files
	staticPortTakenSince time.Time // since when every start has failed because a static port was in use; otherwise zero
}

// NewSupervisor returns a supervisor for a copy that has no process yet. jitter returns a random number in [0,1), by
// which each back-off is spread.
func NewSupervisor(jitter func() float64) *Supervisor {
	return &Supervisor{jitter: jitter}
}

// Step handles one input at the time now, which must never go backwards, and returns the resulting actions.
func (s *Supervisor) Step(now time.Time, in Input) Output {
	var out Output
	switch in := in.(type) {
	case DesiredStateChanged:
		s.onDesiredState(now, in.Target, &out)
	case Adopted:
		s.onAdopted(now, in.Instance)
	case Started:
		s.onStarted(now, in.Instance, &out)
	case StartFailed:
		s.onStartFailed(now, in, &out)
	case Exited:
		if s.hasDesiredState || s.inst == nil {
			s.onExited(now, in.Exit, &out)
			break
		}
		s.deferredExits = append(s.deferredExits, deferredExit{s.inst, in.Exit})
		s.inst = replacementInstance(s.inst, in.Exit)
	case StopEnded:
		s.onStopEnded(now, in, &out)
	case Reloaded:
		onReloaded(s, now, in, &out)
	case Probed:
		s.onProbed(now, in, &out)
	case PortsProbed:
		s.onPortsProbed(now, in)
	case ActivityRead:
		s.onActivityRead(now, in)
	case RestartAsked:
		s.restartAsked = s.desired != nil && s.desired.Stopped == "" && !s.hasCompleted()
		s.restartAskedWhy = in.Why
		s.fastRestart = s.fastRestart || s.restartAsked && s.inst == nil && s.failure.state == StateBackoff && now.Sub(s.exitAt) < fastRestartWindow
	case SavedStateLoaded:
		s.savedState, s.completed = in.Memory, in.Memory.Completed
	}

	s.stepTowardsDesiredState(now, &out)
	out.Wake = s.nextWake(now)
	return out
}

func (s *Supervisor) onDesiredState(now time.Time, desired *DesiredState, out *Output) {
	if desired != nil && desired.Resumed && s.desired != nil && !s.desired.Resumed && s.inst == nil && s.generation == desired.Generation {
		s.resetForGeneration(now, s.generation)
	}
	s.hasDesiredState, s.desired = true, desired

	// Replay, in order, the exits that arrived before the desired state was known. The copy may have been restarted since,
	// so first rewind s.inst to the process that exited first.
	missed := s.deferredExits
	if s.deferredExits = nil; len(missed) > 0 {
		s.inst = missed[0].instance
	}
	if desired != nil {
		s.stopRule = desired.Policy.Stop
		s.switchGeneration(now, desired, out)
		s.gaveUp = s.gaveUp && (desired.Policy.Once || desired.Policy.Never) // the policy can change within a generation
	}
	for _, e := range missed {
		s.onExited(now, e.exit, out)
	}
}

// switchGeneration begins t's generation, unless it is the current one.
func (s *Supervisor) switchGeneration(now time.Time, t *DesiredState, out *Output) {
	if s.generation == t.Generation && !s.generationBegan.IsZero() {
		return
	}
	s.resetForGeneration(now, t.Generation)
	runs := s.inst != nil && s.inst.Spec.Generation == t.Generation
	if runs {
		s.starts = s.inst.Start
		s.beginWatching(now, t.Policy, true)
	}
	if s.restoreSavedState(now, out); t.Ended != nil && !runs {
		s.takeOverEndedRun(*t.Ended)
	}
}

// frozenReason is the status text of a copy that has exited and is not restarted because of a hard freeze.
const frozenReason = "it has ended, and restarts are frozen too: ganglion thaw"

// Freeze says which automatic restarts of a copy the command "ganglion freeze" blocks. Requested restarts are never blocked.
type Freeze struct {
	Frozen bool // an unhealthy copy is not restarted
	Hard   bool // even a copy that has exited is not restarted
}

// SetFreeze sets which automatic restarts an operator has suspended. It takes effect from the next call of Step.
func (s *Supervisor) SetFreeze(freeze Freeze) { s.freeze = freeze }

// SetMinRestartDelay sets the least time between a failure and the automatic restart.
func (s *Supervisor) SetMinRestartDelay(delay time.Duration) { s.minRestartDelay = delay }

// resetForGeneration clears the state of the previous generation, and begins the given one.
func (s *Supervisor) resetForGeneration(now time.Time, generation uint64) {
	s.generation, s.generationBegan = generation, now
	s.starts, s.backoff, s.retryAt = 0, backoff{}, time.Time{}
	s.restartCause, s.failure, s.why, s.oom = "", failureState{}, reason{}, OOM{}
	s.heldByFreeze, s.restartAsked, s.fastRestart, s.wasStable, s.emittedNeedsHuman = false, false, false, false, time.Time{}
	s.tries, s.gaveUp, s.readinessLoss, s.run, s.reload.failed = 0, false, ReadinessLoss{}, jobTimeoutTimer{}, ""
	s.wasReady, s.faults = false, 0
}

// onAdopted records an adopted instance. Its health checks start once its policy is known.
func (s *Supervisor) onAdopted(now time.Time, inst Instance) {
	s.inst = &inst
	if m := s.savedState; m.ReloadedFrom != 0 && m.ReloadedFrom == inst.Spec.Generation {
		s.inst, s.reload.from = withVersion(inst, m.Version, m.Generation), m.ReloadedFrom
	}
	// The copy may be serving, so it waits for its ports only if the last agent was waiting, or did not know this instance.
	known := s.savedState.Up && s.savedState.Generation == s.inst.Spec.Generation && s.savedState.Starts == inst.Start
	s.ports = portWait{active: s.savedState.AwaitsPorts || !known}
	if s.desired != nil && s.desired.Generation == s.inst.Spec.Generation {
		s.starts = inst.Start
		s.beginWatching(now, s.desired.Policy, true)
	}
}

func (s *Supervisor) onStarted(now time.Time, inst Instance, out *Output) {
	s.inFlight, s.inst, s.run, s.reload = "", &inst, jobTimeoutTimer{}, reloadState{}
	if inst.Spec.Generation == s.generation {
		s.starts = inst.Start
	}
	if s.restartAsked {
		s.tries, s.gaveUp = 0, false
	}
	s.retryAt, s.restartAsked, s.fastRestart = time.Time{}, false, false

	if s.failure.state != StateBackoff {
		s.why = reason{} // clear a start error; the reason of an exit stays until the copy is ready
	}
	if s.failure.state == StateFailed {
		s.failure.generationFailed = false // the failure was that it could not start, and now it has started
	}
	s.failure = failureState{generationFailed: s.failure.generationFailed}

	if s.desired != nil {
		s.beginWatching(now, s.desired.Policy, false)
	}
	s.emittedUnhealthy, s.readySince = false, time.Time{}

	note := CopyEvent{Kind: NoteStarted, Instance: inst}
	if s.restartCause != "" {
		note = CopyEvent{Kind: NoteRestarted, Cause: s.restartCause, Instance: inst, After: now.Sub(s.exitAt), By: "agent"}
		if ran := inst.Since.Sub(s.exitAt); ran > 0 { // measure up to the exec, because the driver returns some time after it
			note.After = min(note.After, ran)
		}
	}
	s.restartCause = note.Kind
	out.emitEvent(note)
}

func (s *Supervisor) onStartFailed(now time.Time, result StartFailed, out *Output) {
	s.inFlight, s.restartAsked, s.fastRestart = "", false, false
	s.why, s.oom = reason{text: result.Why, start: true}, OOM{}
	s.failure.portTaken = result.Kind == FailedPort
	if result.Kind != FailedTaken {
		s.failure.staticPortTakenSince = time.Time{}
	} else if s.failure.staticPortTakenSince.IsZero() {
		s.failure.staticPortTakenSince = now
	}

	if s.desired == nil {
		return
	}
	p := s.desired.Policy
	switch result.Kind {
	case FailedForGood, FailedTaken:
		s.retryAt = now.Add(maxBackoff(p, s.jitter()))
		if result.Kind == FailedTaken {
			waited := now.Sub(s.failure.staticPortTakenSince)
			s.retryAt = now.Add(min(max(waited/20, startRetryDelay), maxPortRetryDelay))
			if waited < result.Patience && s.failure.state != StateFailed {
				s.failure.state = StatePending
				return
			}
		}
		s.gaveUp = p.Once
		s.failure.state, s.failure.generationFailed = StateFailed, true
		s.emitNeedsHuman(now, out)
	case FailedPort:
		s.failure.state = StatePending
		s.retryAt = now.Add(exponentialBackoff(3, p, s.jitter()))
	case FailedWaiting:
		s.failure.state = StatePending
		s.retryAt = now.Add(startRetryDelay)
	default:
		crashLoop := s.failure.needsCleanStart
		s.countFailure(now, out)
		s.failure.needsCleanStart = crashLoop // the program has not run, so its scratch files are not the cause
	}
}

// onExited handles an exit that the supervisor did not request. If systemd or a keeper process has already restarted the
// copy, it counts that restart and supervises the new instance.
func (s *Supervisor) onExited(now time.Time, exit Exit, out *Output) {
	if s.inst == nil {
		return
	}

	exited := *s.inst
	s.exitAt, exit.Successor = now, replacementInstance(&exited, exit)
	if !exit.At.IsZero() && exit.At.Before(now) {
		s.exitAt = exit.At // use the earlier time at which the driver saw the exit
	}

	kind := NoteExited
	if exit.Fenced {
		kind = NoteFenced
	}
	out.emitEvent(CopyEvent{Kind: kind, Cause: s.restartCause, Instance: exited, Exit: exit})

	wasReady, slow := s.readySince, s.isSlowStart()
	s.inst, s.readySince, s.restartCause = nil, time.Time{}, kind

	// The exit of an instance that is no longer wanted is no failure.
	if s.desired == nil || exited.Spec.Generation != s.desired.Generation {
		s.restartCause = ""
		s.inst = exit.Successor
		return
	}

	s.why, s.oom, s.backoff.lastExitClean = describeExit(exit), exit.OOM, exit.Succeeded()
	s.faults++
	if s.desired.Policy.Once && exit.Succeeded() || s.desired.Policy.MayEnd && exit.Succeeded() && exit.Successor == nil {
		s.completed, s.failure, s.restartCause = s.generation, failureState{}, ""
		return
	}

	if exit.Fenced && exit.Successor == nil { // an expired lease is not the copy's failure
		s.why, s.failure.state, s.fastRestart = reason{text: fencedReason}, StatePending, false
		s.retryAt = now.Add(startRetryDelay)
		return
	}

	if !exit.Fenced {
		s.readinessLoss.record(s.exitAt, wasReady, s.why)
		// The checks have spared the copy in vain, so it fails as if they had not.
		s.failure.generationFailed = s.failure.generationFailed || slow && !s.wasStable
		s.countFailedRun(now, out)
	}

	if exit.Successor == nil {
		return
	}
	s.inst, s.starts = exit.Successor, exit.Successor.Start
	s.beginWatching(now, s.desired.Policy, false)
	s.retryAt, s.failure.state, s.emittedUnhealthy = time.Time{}, "", false
	s.restartCause = NoteRestarted
	by := "pid1"
	if s.inst.Spec.Lease != nil {
		by = "keeper"
	}
	out.emitEvent(CopyEvent{Kind: NoteRestarted, Cause: kind, Instance: *s.inst, After: now.Sub(exit.At), By: by})
}

// countFailedRun is countFailure for a copy whose program has run. A copy with Policy.Never is given up.
func (s *Supervisor) countFailedRun(now time.Time, out *Output) {
	if !s.desired.Policy.Never {
		s.countFailure(now, out)
		return
	}
	s.gaveUp, s.failure = true, failureState{state: StateFailed, generationFailed: true}
	s.emitNeedsHuman(now, out)
}

// countFailure counts a failure, and schedules the restart after its back-off, or gives up a job that is over its limit.
func (s *Supervisor) countFailure(now time.Time, out *Output) {
	p := s.desired.Policy
	wait, limitReached := s.backoff.recordRestart(now, p, s.jitter())
	wait = max(wait, s.minRestartDelay)
	s.retryAt = now.Add(wait)
	s.failure.state = StateBackoff
	s.tries++

	switch {
	case p.Once && s.tries > p.Limit:
		s.gaveUp, s.failure = true, failureState{state: StateFailed, generationFailed: true}
		s.why = s.why.withTryCount(countWithNoun(s.tries, "start"))
		s.emitNeedsHuman(now, out)
	case p.Once:
	case limitReached:
		s.failure.generationFailed, s.failure.needsCleanStart = true, s.backoff.streak > p.Limit
		s.why = s.why.withTryCount(countWithNoun(max(s.starts-1, p.Limit), "restart"))
		s.emitNeedsHuman(now, out)
	}
	s.fastRestart = wait == 0
}

func (s *Supervisor) onStopEnded(now time.Time, result StopEnded, out *Output) {
	s.inFlight = ""
	if s.inst == nil {
		return
	}

	if result.Err != nil {
		s.why = reason{text: "stop: " + result.Err.Error()}
		s.retryAt = now.Add(stopRetryDelay)
		return
	}

	out.emitEvent(CopyEvent{Kind: NoteStopped, Cause: s.stopCause, Instance: *s.inst, Exit: result.Exit, Why: s.stopWhy})
	current := s.desired != nil && s.inst.Spec.Generation == s.desired.Generation
	if !current {
		// Start the rollout's deadline (update.deadline) only now, so that a slow shutdown of the old process does not count
		// against the new one.
		s.generationBegan = now
	}

	unhealthy, overdue := current && s.stopCause == NoteUnhealthy, current && s.stopCause == NoteNeedsHuman
	s.inst, s.readySince, s.retryAt, s.exitAt = nil, time.Time{}, time.Time{}, now
	s.stopCause, s.oom = "", OOM{}
	switch {
	case overdue:
		s.restartCause, s.why = "", exitReason(s.stopWhy)
		s.gaveUp, s.failure = true, failureState{state: StateFailed, generationFailed: true}
	case unhealthy:
		s.restartCause, s.backoff.lastExitClean = NoteStopped, false
		s.countFailure(now, out)
	case s.restartAsked:
		s.restartCause = NoteStopped
	default:
		s.restartCause = ""
	}
}

// hasCompleted reports whether the current generation has exited with success and must not be restarted.
func (s *Supervisor) hasCompleted() bool {
	return s.desired != nil && (s.desired.Policy.Once || s.desired.Policy.MayEnd) && s.completed == s.generation && s.generation != 0
}

// hasCompletedOrGivenUp reports whether the copy gets no more automatic starts: it has completed, or the job has given up.
func (s *Supervisor) hasCompletedOrGivenUp() bool { return s.hasCompleted() || s.gaveUp }

// stepTowardsDesiredState issues the next action, if any, that brings the copy closer to its desired state.
func (s *Supervisor) stepTowardsDesiredState(now time.Time, out *Output) {
	switch {
	case s.inFlight != "" || !s.hasDesiredState:
	case s.inst != nil:
		s.superviseRunning(now, out)
	case s.desired != nil && s.desired.Stopped == "" && (s.restartAsked || !s.hasCompletedOrGivenUp() && !now.Before(s.retryAt)):
		if s.heldByFreeze = s.freeze.Hard && s.restartCause != "" && !s.restartAsked; s.heldByFreeze {
			s.why = reason{text: frozenReason}
			return
		}
		s.inFlight = StateStarting
		out.Actions = append(out.Actions, Start{N: s.starts + 1, Fast: s.fastRestart && s.starts > 0, Clean: s.failure.needsCleanStart})
	}
}

// superviseRunning stops the running copy if it is not wanted, and otherwise watches its
// health.
func (s *Supervisor) superviseRunning(now time.Time, out *Output) {
	if s.reload.mayReload(s.inst, s.desired) && !s.restartAsked {
		s.inFlight = StateRunning
		out.Actions = append(out.Actions, Reload{Signal: s.inst.Spec.Generation < s.desired.Continues.Signal})
		return
	}

	if why := s.stopReason(); why != "" {
		s.stop(now, why, "", out)
		return
	}
	if why := s.run.overdueReason(now, s.desired.Policy, s.freeze); why != "" {
		s.why = exitReason(why)
		s.faults++
		s.emitNeedsHuman(now, out)
		s.stop(now, why, NoteNeedsHuman, out)
		return
	}

	if s.readySince.IsZero() && s.startup.phase != phaseBefore && !s.awaitsPorts() && s.health.isReady(now) {
		s.readySince, s.emittedUnhealthy, s.wasReady = now, false, true
		s.why, s.startup, s.ports = reason{}, startup{}, portWait{}
		out.emitEvent(CopyEvent{Kind: NoteReady, Cause: s.restartCause, Instance: *s.inst, After: now.Sub(s.health.began)})
	}

	if failing, bad := s.health.failingCheck(); bad {
		s.onUnhealthy(now, failing, out)
		if failing.live && !s.freeze.Frozen {
			s.stop(now, "unhealthy: "+failing.why, NoteUnhealthy, out)
			return
		}
	}

	if !s.readySince.IsZero() && now.Sub(s.readySince) >= s.desired.Policy.Stable {
		s.backoff.resetStreak()
		s.failure.generationFailed, s.failure.needsCleanStart, s.wasStable = false, false, true
	}

	if s.startup.takeDueReading(now) {
		out.Actions = append(out.Actions, ReadActivity{})
	}
	if s.probesPorts() && !now.Before(s.ports.due) {
		s.ports.due = now.Add(portProbeLostAfter)
		out.Actions = append(out.Actions, ProbePorts{})
	}
	if s.startup.suspendsProbes() {
		return
	}
	for _, i := range s.health.takeDueChecks(now) {
		out.Actions = append(out.Actions, Probe{Check: i})
	}
}

// onUnhealthy handles a failing health check. If this generation of the copy has never run stably, it is marked as failed.
func (s *Supervisor) onUnhealthy(now time.Time, failing checkFailure, out *Output) {
	s.readinessLoss.record(now, s.readySince, reason{text: failing.why})
	s.readySince, s.why = time.Time{}, reason{text: failing.why}
	if s.emittedUnhealthy {
		return
	}
	s.emittedUnhealthy = true
	s.faults++
	s.failure.generationFailed = s.failure.generationFailed || !s.wasStable
	out.emitEvent(CopyEvent{
		Kind: NoteUnhealthy, Cause: s.restartCause, Instance: *s.inst, Why: failing.why, Check: failing.check, Count: failing.failures,
	})
}

// stopReason returns why the running copy should be stopped, or "" if it should keep running.
func (s *Supervisor) stopReason() string {
	switch spec := s.inst.Spec; {
	case s.desired == nil:
		return "the leader has moved or removed it"
	case s.desired.Stopped != "":
		return s.desired.Stopped
	case s.reload.failed != "":
		return "replaced by version " + s.desired.Version + ", because its reload failed: " + s.reload.failed
	case spec.Version != s.desired.Version:
		return "replaced by version " + s.desired.Version
	case s.restartAsked && s.restartAskedWhy != "":
		return s.restartAskedWhy
	case spec.Generation != s.desired.Generation, s.restartAsked:
		return "asked to restart"
	}
	return ""
}

func (s *Supervisor) stop(now time.Time, why string, cause CopyEventKind, out *Output) {
	if now.Before(s.retryAt) {
		return // a stop has just failed, and its retry is not due yet
	}
	rule := s.stopRule
	// The copy was found running after an agent restart, and its stop signal and grace period are unknown. Use the defaults.
	if rule == (StopRule{}) {
		rule = StopRule{Signal: syscall.SIGTERM, Grace: 10 * time.Second}
	}
	s.inFlight, s.stopWhy, s.stopCause = StateStopping, why, cause
	out.Actions = append(out.Actions, Stop{Rule: rule})
}

// emitNeedsHuman emits the event needs_human, at most once in each restart window.
func (s *Supervisor) emitNeedsHuman(now time.Time, out *Output) {
	if !s.emittedNeedsHuman.IsZero() && now.Sub(s.emittedNeedsHuman) < s.desired.Policy.Window {
		return
	}
	s.emittedNeedsHuman = now
	out.emitEvent(CopyEvent{
		Kind: NoteNeedsHuman, Cause: s.restartCause, Why: s.why.text, WhyIsExit: s.why.isExit(),
		Count: min(len(s.backoff.history), s.desired.Policy.Limit),
	})
}
