package workload

import "time"

// State is the state of a copy, as users see it.
type State string

// The states of a copy under supervision.
const (
	StatePending  State = "pending"
	StateStarting State = "starting"
	StateRunning  State = "running"
	StateBackoff  State = "backoff"
	StateStopping State = "stopping"
	StateStopped  State = "stopped"
	StateFailed   State = "failed"
)

// DesiredState is the desired state of one copy.
type DesiredState struct {
	Version    string
	Generation uint64
	Policy     Policy
	Stopped    string // why the copy should not run although it is placed here; empty if it should run
	Resumed    bool   // a user has started the copy after a reflex had stopped it, so its earlier failures do not count
	Continues  ReloadPolicy
	Ended      *RunEnd // set if the copy must not start, because it has had its only run
}

// Input is an event that Supervisor.Step handles. It is one of DesiredStateChanged, Adopted, SavedStateLoaded, Started, StartFailed, Exited,
// StopEnded, Reloaded, Probed, PortsProbed, ActivityRead, RestartAsked and Tick.
type Input interface{ input() }

type (
	// DesiredStateChanged sets the desired state of the copy. A nil DesiredState means that this host should not have the copy.
	DesiredStateChanged struct{ Target *DesiredState }
	// Adopted reports a copy that an earlier agent left running. It must be the supervisor's first input, apart from the one
	// that restores the saved state.
	Adopted struct{ Instance Instance }
	// SavedStateLoaded is the input that restores a supervisor's saved state after an agent restart. It must come before any other
	// input.
	SavedStateLoaded struct{ Memory SavedState }
	// Started reports that a Start action has succeeded.
	Started struct{ Instance Instance }
	// StartFailed reports that a Start action has failed.
	StartFailed struct {
		Kind     Failure
		Why      string
		Patience time.Duration // if a static port is in use: how long to retry before marking the copy as failed
	}
	// Exited reports an exit of the copy that no Stop action asked for.
	Exited struct{ Exit Exit }
	// StopEnded reports the result of a Stop action. Err is set if it failed.
	StopEnded struct {
		Exit Exit
		Err  error
	}
	// Reloaded reports the result of a Reload action. Err is set if it failed.
	Reloaded struct {
		Signalled bool
		Err       error
	}
	// Probed reports the result of one probe. Its field Check is the index in Policy.Checks.
	Probed struct {
		Check   int
		Outcome Outcome
		Why     string
		Timeout bool // the probe failed because no answer came in time
		Late    bool // a probe that has timed out has passed after all; this is its second result
		// Took is how long an HTTP probe needed to pass. It is zero for other probes, whose time says nothing about the load.
		Took time.Duration
		// Slow marks an extra probe that got no answer within Took, a result of Supervisor.SlowAfter. It has no outcome.
		Slow bool
	}
	// PortsProbed reports the result of a ProbePorts action.
	PortsProbed struct {
		Outcome Outcome
		Why     string
	}
	// ActivityRead reports the result of a ReadActivity action. Err is set if it failed.
	ActivityRead struct {
		Activity
		Data bool // the copy has data: it is declared, or in STATE_DIR
		Err  error
	}
	// RestartAsked asks for a restart now, regardless of back-off. Why becomes the reason
	// of the stop; the default is "asked to restart".
	RestartAsked struct{ Why string }
	// Tick signals that time has passed.
	Tick struct{}
)

func (DesiredStateChanged) input() {}
func (Adopted) input()             {}
func (SavedStateLoaded) input()    {}
func (ActivityRead) input()        {}
func (Started) input()             {}
func (StartFailed) input()         {}
func (Exited) input()              {}
func (StopEnded) input()           {}
func (Reloaded) input()            {}
func (Probed) input()              {}
func (PortsProbed) input()         {}
func (RestartAsked) input()        {}
func (Tick) input()                {}

// Failure classifies why a copy did not start.
type Failure int

// The kinds of failure.
const (
	// FailedNow is a transient failure: the next start may succeed. It counts like an exit.
	FailedNow Failure = iota
	// FailedForGood is a failure that repeats until a person fixes the cause. It is reported at once and retried slowly.
	FailedForGood
	// FailedPort means that another process holds the copy's dynamic port. The leader picks another; nothing is wrong
	// with this version.
	FailedPort
	// FailedWaiting means that the start needs something that ganglion is about to provide, such as a port or a lease.
	FailedWaiting
	// FailedTaken means that a static port is in use. The start is retried often, and the copy has failed only if the
	// port stays in use for StartFailed.Patience.
	FailedTaken
)

// Output is the result of Supervisor.Step: the actions to perform, in order, and the time by which Step must be called again
// (zero if there is no deadline).
type Output struct {
	Actions []Action
	Wake    time.Time
}

// Action is one thing to do for a copy. It is one of Emit, Start, Stop, Reload, Probe, ProbePorts and ReadActivity.
type Action interface{ isSupervisorAction() }

type (
	// Emit asks the caller to record an event. If a Start action follows, the recording must not delay it.
	Emit struct{ Note CopyEvent }
	// Start asks the caller to start the copy for the Nth time, and to answer with Started or StartFailed. If Fast is set,
	// this is an immediate restart, and the caller must skip any slow pre-start checks. If Clean is set, the copy keeps
	// failing, and the caller must first delete the files that it wrote outside its volumes.
	Start struct {
		N     int
		Fast  bool
		Clean bool
	}
	// Stop asks the caller to stop the running copy with the signal and grace period in Rule, and to answer with StopEnded.
	Stop struct{ Rule StopRule }
	// Reload asks the caller to replace the secrets of the running copy, to send it SIGHUP if Signal is set, and to
	// answer with Reloaded.
	Reload struct{ Signal bool }
	// Probe asks the caller to run one health check once, and to answer with Probed. Its field Check is the index in
	// Policy.Checks.
	Probe struct{ Check int }
	// ProbePorts asks the caller to connect once to each of the RoutedPorts, and to answer with PortsProbed.
	ProbePorts struct{}
	// ReadActivity asks the caller to read the activity of the running copy, and to answer with ActivityRead.
	ReadActivity struct{}
)

func (Emit) isSupervisorAction()         {}
func (Start) isSupervisorAction()        {}
func (Stop) isSupervisorAction()         {}
func (Reload) isSupervisorAction()       {}
func (Probe) isSupervisorAction()        {}
func (ProbePorts) isSupervisorAction()   {}
func (ReadActivity) isSupervisorAction() {}

// CopyEventKind names an event in the life of a copy.
type CopyEventKind string

// The events of a copy, named as on the wire.
const (
	NoteStarted    CopyEventKind = "started"
	NoteReady      CopyEventKind = "ready"
	NoteUnhealthy  CopyEventKind = "unhealthy"
	NoteExited     CopyEventKind = "exited"
	NoteFenced     CopyEventKind = "fenced"
	NoteRestarted  CopyEventKind = "restarted"
	NoteStopped    CopyEventKind = "stopped"
	NoteNeedsHuman CopyEventKind = "needs_human"
	NoteReloaded   CopyEventKind = "reloaded"
	NoteSelected   CopyEventKind = "selected"
	NoteDeselected CopyEventKind = "deselected"
	NoteDiverted   CopyEventKind = "diverted"
	NoteUndiverted CopyEventKind = "undiverted"

	NoteAfterTimeout   CopyEventKind = "after_timeout"   // the wait for the copy's dependencies timed out; recorded by the Supervisor's caller
	NoteScratchDropped CopyEventKind = "scratch_dropped" // the copy's scratch files were deleted; recorded by the Supervisor's caller
	NoteFilesKept      CopyEventKind = "files_kept"      // a volume update left some files as they were; recorded by the Supervisor's caller
)

// CopyEvent is an event in the life of a copy. Its Kind decides which fields are set.
type CopyEvent struct {
	Kind CopyEventKind
	// Cause links this event to the most recent event of the given kind, as a restart is linked to the exit before it. It
	// may be empty.
	Cause    CopyEventKind
	Instance Instance      // the new instance for started, ready and restarted events; otherwise the last one
	Exit     Exit          // how the process ended; set for exited, fenced and stopped events
	After    time.Duration // time from the start to a ready event, or from the last exit to a restarted event
	By       string        // who restarted the copy: "agent", "pid1" (systemd) or "keeper" (a singleton's helper)
	Why      string        // why the copy is unhealthy, was stopped, needs an operator, or lost a port's traffic
	Check    string        // name of the failing check, for an unhealthy event
	Count    int           // consecutive check failures (unhealthy), or restarts in the window (needs_human)

	WhyIsExit bool   // for a needs_human event: Why describes how the program exited
	Signalled bool   // for a reloaded event: the copy was sent SIGHUP
	Port      string // the port whose traffic the copy now gets (NoteSelected) or has lost (NoteDeselected)
}

func (o *Output) emitEvent(event CopyEvent) { o.Actions = append(o.Actions, Emit{Note: event}) }
