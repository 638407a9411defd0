package workload

import (
	"syscall"
	"time"
)

// retryStop is the wait after a failed stop, and retryWaiting the wait after FailedWaiting
// or a lost lease. The wait after FailedTaken grows from retryWaiting to retryTaken. A restart
// that is requested within fastWindow of an exit takes the fast path.
const (
	retryStop    = time.Second
	retryWaiting = 250 * time.Millisecond
	retryTaken   = 5 * time.Second
	fastWindow   = time.Second
)

// Supervisor decides when one copy starts, restarts and stops. It is a state machine
// without a clock, a goroutine or side effects: Step takes an input and returns actions.
// The caller (agent/copies) executes them and answers each Start and Stop with an input.
// It is not safe for concurrent use.
//
// It is level-triggered: after each input it compares the target with the running instance
// and takes one step towards the target. It always waits for an action in flight, so at
// most one instance of a copy exists.
type Supervisor struct {
	jitter func() float64

	want    *Target
	decided bool     // a Want has come: until then a running copy is left alone
	rule    StopRule // of the last target

	inst     *Instance
	inFlight State // StateStarting or StateStopping during that action, StateRunning during a Reload; else empty
	health   health
	reload   reload

	// These fields belong to the current generation.
	generation uint64
	born       time.Time // when work on it began, after the previous generation had stopped
	starts     int       // start number of the last instance
	run        runTimer
	backoff    backoff
	retryAt    time.Time // no start, or second try of a stop, before it
	fast       bool      // the next start follows an end at once
	proved     bool      // it has been stable once
	wasReady   bool      // it has been ready once
	exitAt     time.Time // of the last exit, to measure the restart
	restart    NoteKind  // the event that causes the next start; empty: it is a first start
	failure    failure
	tries      int  // failed runs of a job
	gaveUp     bool // the job is not tried again
	lapse      Lapse
	why        string
	oom        OOM // of the last run that ended

	completed uint64 // the last generation that ran to completion
	recalled  Memory // saved by an earlier agent, for the generation it names
	early     []early

	freeze            Freeze
	held              bool // a hard freeze blocks the restart
	asked             bool // a restart, not yet begun
	askedWhy          string
	stopWhy           string
	stopCause         NoteKind
	readySince        time.Time // zero: not ready
	emittedUnhealthy  bool
	emittedNeedsHuman time.Time
}

// early is an exit that came before the first Want. It can be judged only once the target
// is known.
type early struct {
	gone *Instance
	exit Exit
}

type failure struct {
	state State // shown while the copy does not run: backoff, failed or pending
	bad   bool  // the generation cannot work as it is
	port  bool
	clean bool      // it is over its restart limit, without a stable period in between
	taken time.Time // since when every start has ended in FailedTaken; zero: the last did not
}

// NewSupervisor returns a supervisor of a copy that does not run. Jitter returns
// a number in [0,1) for each wait that is spread.
func NewSupervisor(jitter func() float64) *Supervisor {
	return &Supervisor{jitter: jitter}
}

// Step takes in one input at the time now, which never goes back.
func (s *Supervisor) Step(now time.Time, in Input) Output {
	var out Output
	switch in := in.(type) {
	case Want:
		s.onWant(now, in.Target, &out)
	case Adopted:
		s.onAdopted(now, in.Instance)
	case Started:
		s.onStarted(now, in.Instance, &out)
	case StartFailed:
		s.onStartFailed(now, in, &out)
	case Exited:
		if s.decided || s.inst == nil {
			s.onExited(now, in.Exit, &out)
			break
		}
		s.early = append(s.early, early{s.inst, in.Exit})
		s.inst = successor(s.inst, in.Exit)
	case StopEnded:
		s.onStopEnded(now, in, &out)
	case Reloaded:
		onReloaded(s, now, in, &out)
	case Probed:
		s.onProbed(now, in, &out)
	case RestartAsked:
		s.asked = s.want != nil && s.want.Stopped == "" && !s.hasCompleted()
		s.askedWhy = in.Why
		s.fast = s.fast || s.asked && s.inst == nil && s.failure.state == StateBackoff && now.Sub(s.exitAt) < fastWindow
	case Recalled:
		s.recalled, s.completed = in.Memory, in.Memory.Completed
	}
	s.advance(now, &out)
	out.Wake = s.wake(now)
	return out
}

func (s *Supervisor) onWant(now time.Time, t *Target, out *Output) {
	s.decided, s.want = true, t
	missed := s.early
	if s.early = nil; len(missed) > 0 {
		s.inst = missed[0].gone
	}
	if t != nil {
		s.rule = t.Policy.Stop
		s.switchGeneration(now, t, out)
	}
	for _, e := range missed {
		s.onExited(now, e.exit, out)
	}
}

// switchGeneration begins t's generation, unless it is the current one.
func (s *Supervisor) switchGeneration(now time.Time, t *Target, out *Output) {
	if s.generation == t.Generation && !s.born.IsZero() {
		return
	}
	s.begin(now, t.Generation)
	s.recall(now, out)
	if s.inst != nil && s.inst.Spec.Generation == t.Generation {
		s.starts = s.inst.Start
		s.health = newHealth(now, t.Policy, true)
	}
}

// frozenWhy is why a copy that has ended is not restarted.
const frozenWhy = "it has ended, and restarts are frozen too: ganglion thaw"

// Freeze is the freeze that applies to a copy. It blocks only automatic restarts.
type Freeze struct {
	Frozen bool // an unhealthy copy is not restarted
	Hard   bool // an exited copy is not restarted either
}

// SetFreeze sets the freeze for all following Steps.
func (s *Supervisor) SetFreeze(b Freeze) { s.freeze = b }

// begin resets the state of the previous generation.
func (s *Supervisor) begin(now time.Time, generation uint64) {
	s.generation, s.born = generation, now
	s.starts, s.backoff, s.retryAt = 0, backoff{}, time.Time{}
	s.restart, s.failure, s.why, s.oom = "", failure{}, "", OOM{}
	s.held, s.asked, s.fast, s.proved, s.emittedNeedsHuman = false, false, false, false, time.Time{}
	s.tries, s.gaveUp, s.lapse, s.run, s.reload.failed = 0, false, Lapse{}, runTimer{}, ""
	s.wasReady = false
}

// onAdopted keeps the instance; its health is judged once its policy is known.
func (s *Supervisor) onAdopted(now time.Time, inst Instance) {
	s.inst = &inst
	if m := s.recalled; m.ReloadedFrom != 0 && m.ReloadedFrom == inst.Spec.Generation {
		s.inst, s.reload.from = relabelled(inst, m.Version, m.Generation), m.ReloadedFrom
	}
	if s.want != nil && s.want.Generation == s.inst.Spec.Generation {
		s.starts = inst.Start
		s.health = newHealth(now, s.want.Policy, true)
	}
}

func (s *Supervisor) onStarted(now time.Time, inst Instance, out *Output) {
	s.inFlight, s.inst, s.run, s.reload = "", &inst, runTimer{}, reload{}
	if inst.Spec.Generation == s.generation {
		s.starts = inst.Start
	}
	if s.asked {
		s.tries, s.gaveUp = 0, false
	}
	s.retryAt, s.asked, s.fast = time.Time{}, false, false
	if s.failure.state != StateBackoff {
		s.why = "" // clear a start error; the reason of an exit stays until the copy is ready
	}
	if s.failure.state == StateFailed {
		s.failure.bad = false // it could not start, and now it did
	}
	s.failure = failure{bad: s.failure.bad}
	if s.want != nil {
		s.health = newHealth(now, s.want.Policy, false)
	}
	s.emittedUnhealthy, s.readySince = false, time.Time{}
	note := Note{Kind: NoteStarted, Instance: inst}
	if s.restart != "" {
		note = Note{Kind: NoteRestarted, Cause: s.restart, Instance: inst, After: now.Sub(s.exitAt), By: "agent"}
		if ran := inst.Since.Sub(s.exitAt); ran > 0 { // a driver returns some time after the exec
			note.After = min(note.After, ran)
		}
	}
	s.restart = note.Kind
	out.emit(note)
}

func (s *Supervisor) onStartFailed(now time.Time, in StartFailed, out *Output) {
	s.inFlight, s.asked, s.fast = "", false, false
	s.why, s.oom = in.Why, OOM{}
	s.failure.port = in.Kind == FailedPort
	if in.Kind != FailedTaken {
		s.failure.taken = time.Time{}
	} else if s.failure.taken.IsZero() {
		s.failure.taken = now
	}
	if s.want == nil {
		return
	}
	p := s.want.Policy
	switch in.Kind {
	case FailedForGood, FailedTaken:
		s.retryAt = now.Add(slow(p, s.jitter()))
		if in.Kind == FailedTaken {
			waited := now.Sub(s.failure.taken)
			s.retryAt = now.Add(min(max(waited/20, retryWaiting), retryTaken))
			if waited < in.Patience && s.failure.state != StateFailed {
				s.failure.state = StatePending
				return
			}
		}
		s.gaveUp = p.Once
		s.failure.state, s.failure.bad = StateFailed, true
		s.needsHuman(now, out)
	case FailedPort:
		s.failure.state = StatePending
		s.retryAt = now.Add(grown(3, p, s.jitter()))
	case FailedWaiting:
		s.failure.state = StatePending
		s.retryAt = now.Add(retryWaiting)
	default:
		s.countFailure(now, out)
	}
}

// onExited handles an exit that no Stop requested. If PID 1 or a keeper has started a
// successor, it counts the restart and supervises the successor.
func (s *Supervisor) onExited(now time.Time, exit Exit, out *Output) {
	if s.inst == nil {
		return
	}
	gone := *s.inst
	s.exitAt, exit.Successor = now, successor(&gone, exit)
	if !exit.At.IsZero() && exit.At.Before(now) {
		s.exitAt = exit.At // when the driver saw it
	}
	kind := NoteExited
	if exit.Fenced {
		kind = NoteFenced
	}
	out.emit(Note{Kind: kind, Cause: s.restart, Instance: gone, Exit: exit})
	wasReady, slow := s.readySince, s.startsSlowly()
	s.inst, s.readySince, s.restart = nil, time.Time{}, kind
	if s.want == nil || gone.Spec.Generation != s.want.Generation {
		s.restart = ""
		s.inst = exit.Successor
		return
	}
	s.why, s.oom, s.backoff.clean = describe(exit), exit.OOM, exit.Succeeded()
	if s.want.Policy.Once && exit.Succeeded() || s.want.Policy.MayEnd && exit.Succeeded() && exit.Successor == nil {
		s.completed, s.failure, s.restart = s.generation, failure{}, ""
		return
	}
	if exit.Fenced && exit.Successor == nil { // the end of a lease is not the copy's failure
		s.why, s.failure.state, s.fast = fencedWhy, StatePending, false
		s.retryAt = now.Add(retryWaiting)
		return
	}
	if !exit.Fenced {
		s.lapse.record(s.exitAt, wasReady, s.why)
		s.failure.bad = s.failure.bad || slow // the failure of its checks counts now
		s.countFailure(now, out)
	}
	if exit.Successor == nil {
		return
	}
	s.inst, s.starts = exit.Successor, exit.Successor.Start
	s.health, s.emittedUnhealthy = newHealth(now, s.want.Policy, false), false
	s.retryAt, s.failure.state = time.Time{}, ""
	s.restart = NoteRestarted
	by := "pid1"
	if s.inst.Spec.Lease != nil {
		by = "keeper"
	}
	out.emit(Note{Kind: NoteRestarted, Cause: kind, Instance: *s.inst, After: now.Sub(exit.At), By: by})
}

// countFailure counts a restart and schedules it.
func (s *Supervisor) countFailure(now time.Time, out *Output) {
	p := s.want.Policy
	wait, over := s.backoff.next(now, p, s.jitter())
	s.retryAt = now.Add(wait)
	s.failure.state = StateBackoff
	s.tries++
	switch {
	case p.Once && s.tries > p.Limit:
		s.gaveUp, s.failure = true, failure{state: StateFailed, bad: true}
		s.why = counted(s.why, times(s.tries, "start"))
		s.needsHuman(now, out)
	case p.Once:
	case over:
		s.failure.bad, s.failure.clean = true, s.backoff.streak > p.Limit
		s.why = counted(s.why, times(max(s.starts-1, p.Limit), "restart"))
		s.needsHuman(now, out)
	}
	s.fast = wait == 0
}

func (s *Supervisor) onStopEnded(now time.Time, in StopEnded, out *Output) {
	s.inFlight = ""
	if s.inst == nil {
		return
	}
	if in.Err != nil {
		s.why = "stop: " + in.Err.Error()
		s.retryAt = now.Add(retryStop)
		return
	}
	out.emit(Note{Kind: NoteStopped, Cause: s.stopCause, Instance: *s.inst, Exit: in.Exit, Why: s.stopWhy})
	current := s.want != nil && s.inst.Spec.Generation == s.want.Generation
	if !current {
		s.born = now // a slow stop of the previous generation must not use up update.deadline
	}
	sick, overdue := current && s.stopCause == NoteUnhealthy, current && s.stopCause == NoteNeedsHuman
	s.inst, s.readySince, s.retryAt, s.exitAt = nil, time.Time{}, time.Time{}, now
	s.stopCause, s.oom = "", OOM{}
	switch {
	case overdue:
		s.restart, s.why = "", s.stopWhy
		s.gaveUp, s.failure = true, failure{state: StateFailed, bad: true}
	case sick:
		s.restart, s.backoff.clean = NoteStopped, false
		s.countFailure(now, out)
	case s.asked:
		s.restart = NoteStopped
	default:
		s.restart = ""
	}
}

// hasCompleted reports whether the current generation has ended with success, and for good.
func (s *Supervisor) hasCompleted() bool {
	return s.want != nil && (s.want.Policy.Once || s.want.Policy.MayEnd) && s.completed == s.generation && s.generation != 0
}

// final reports whether automatic starts are over.
func (s *Supervisor) final() bool { return s.hasCompleted() || s.gaveUp }

// advance takes one step towards the target.
func (s *Supervisor) advance(now time.Time, out *Output) {
	switch {
	case s.inFlight != "" || !s.decided:
	case s.inst != nil:
		s.superviseRunning(now, out)
	case s.want != nil && s.want.Stopped == "" && (s.asked || !s.final() && !now.Before(s.retryAt)):
		if s.held = s.freeze.Hard && s.restart != "" && !s.asked; s.held {
			s.why = frozenWhy
			return
		}
		s.inFlight = StateStarting
		out.Actions = append(out.Actions, Start{N: s.starts + 1, Fast: s.fast && s.starts > 0, Clean: s.failure.clean})
	}
}

// superviseRunning stops the running copy if it is not wanted, and otherwise watches its
// health.
func (s *Supervisor) superviseRunning(now time.Time, out *Output) {
	if s.reload.mayReload(s.inst, s.want) && !s.asked {
		s.inFlight = StateRunning
		out.Actions = append(out.Actions, Reload{Signal: s.inst.Spec.Generation < s.want.Continues.Signal})
		return
	}
	if why := s.stopReason(); why != "" {
		s.stop(now, why, "", out)
		return
	}
	if why := s.run.overdue(now, s.want.Policy, s.freeze); why != "" {
		s.why = why
		s.needsHuman(now, out)
		s.stop(now, why, NoteNeedsHuman, out)
		return
	}
	if s.readySince.IsZero() && s.health.ready(now) {
		s.readySince, s.emittedUnhealthy, s.wasReady = now, false, true
		s.why = ""
		out.emit(Note{Kind: NoteReady, Cause: s.restart, Instance: *s.inst, After: now.Sub(s.health.began)})
	}
	if failing, bad := s.health.unhealthy(); bad {
		s.onUnhealthy(now, failing, out)
		if failing.live && !s.freeze.Frozen && !s.patient() {
			s.stop(now, "unhealthy: "+failing.why, NoteUnhealthy, out)
			return
		}
	}
	if !s.readySince.IsZero() && now.Sub(s.readySince) >= s.want.Policy.Stable {
		s.backoff.stable()
		s.failure.bad, s.failure.clean, s.proved = false, false, true
	}
	for _, i := range s.health.due(now) {
		out.Actions = append(out.Actions, Probe{Check: i})
	}
}

// patient reports whether the generation may take any time to pass its checks.
func (s *Supervisor) patient() bool { return s.want != nil && s.want.Policy.Patient && !s.wasReady }

// startsSlowly reports whether only patience keeps the running instance from having failed.
func (s *Supervisor) startsSlowly() bool {
	if s.inst == nil || s.inst.Spec.Generation != s.generation || !s.patient() {
		return false
	}
	_, bad := s.health.unhealthy()
	return bad
}

// onUnhealthy handles a failing check. A generation that was never stable counts as
// failed, unless it is patient.
func (s *Supervisor) onUnhealthy(now time.Time, a checkFailure, out *Output) {
	s.lapse.record(now, s.readySince, a.why)
	s.readySince, s.why = time.Time{}, a.why
	if s.emittedUnhealthy {
		return
	}
	s.emittedUnhealthy = true
	s.failure.bad = s.failure.bad || !s.proved && !s.patient()
	out.emit(Note{
		Kind: NoteUnhealthy, Cause: s.restart, Instance: *s.inst, Why: a.why, Check: a.check, Count: a.failures,
	})
}

// stopReason says why the running copy should end; empty if it should not.
func (s *Supervisor) stopReason() string {
	switch spec := s.inst.Spec; {
	case s.want == nil:
		return "the leader has moved or removed it"
	case s.want.Stopped != "":
		return s.want.Stopped
	case s.reload.failed != "":
		return "replaced by version " + s.want.Version + ", because its reload failed: " + s.reload.failed
	case spec.Version != s.want.Version:
		return "replaced by version " + s.want.Version
	case s.asked && s.askedWhy != "":
		return s.askedWhy
	case spec.Generation != s.want.Generation, s.asked:
		return "asked to restart"
	}
	return ""
}

func (s *Supervisor) stop(now time.Time, why string, cause NoteKind, out *Output) {
	if now.Before(s.retryAt) {
		return // a stop has just failed
	}
	rule := s.rule
	if rule == (StopRule{}) { // adopted, and never placed here since
		rule = StopRule{Signal: syscall.SIGTERM, Grace: 10 * time.Second}
	}
	s.inFlight, s.stopWhy, s.stopCause = StateStopping, why, cause
	out.Actions = append(out.Actions, Stop{Rule: rule})
}

// needsHuman emits needs_human, at most once a window.
func (s *Supervisor) needsHuman(now time.Time, out *Output) {
	if !s.emittedNeedsHuman.IsZero() && now.Sub(s.emittedNeedsHuman) < s.want.Policy.Window {
		return
	}
	s.emittedNeedsHuman = now
	out.emit(Note{Kind: NoteNeedsHuman, Cause: s.restart, Why: s.why, Count: min(len(s.backoff.history), s.want.Policy.Limit)})
}
