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

// Target is the desired state of one copy.
type Target struct {
	Version    string
	Generation uint64
	Policy     Policy
	Stopped    string // why it should not run although it is placed; empty: it should run
	Continues  Continues
}

// Input is an event that Supervisor.Step handles. It is one of Want, Adopted, Recalled, Started, StartFailed, Exited,
// StopEnded, Reloaded, Probed, RestartAsked and Tick.
type Input interface{ input() }

type (
	// Want sets the desired state of the copy. A nil Target means that this host should not have the copy.
	Want struct{ Target *Target }
	// Adopted is a copy that an earlier agent left running. Only Recalled may come before
	// it.
	Adopted struct{ Instance Instance }
	// Recalled is the state that an earlier agent saved. No other input may come before it.
	Recalled struct{ Memory Memory }
	// Started reports that a Start action has succeeded.
	Started struct{ Instance Instance }
	// StartFailed reports that a Start action has failed.
	StartFailed struct {
		Kind     Failure
		Why      string
		Patience time.Duration // for FailedTaken: how long the port may stay in use before the copy has failed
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
	// Probed is the result of probing check number Check.
	Probed struct {
		Check   int
		Outcome Outcome
		Why     string
		Timeout bool // it failed because no answer came in time
	}
	// RestartAsked asks for a restart now, regardless of back-off. Why becomes the reason
	// of the stop; the default is "asked to restart".
	RestartAsked struct{ Why string }
	// Tick signals that time has passed.
	Tick struct{}
)

func (Want) input()         {}
func (Adopted) input()      {}
func (Recalled) input()     {}
func (Started) input()      {}
func (StartFailed) input()  {}
func (Exited) input()       {}
func (StopEnded) input()    {}
func (Reloaded) input()     {}
func (Probed) input()       {}
func (RestartAsked) input() {}
func (Tick) input()         {}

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

// Output is the result of a Step: the actions in order, and the latest time for the next
// Step (zero: none is needed).
type Output struct {
	Actions []Action
	Wake    time.Time
}

// Action is one thing to do for a copy. It is one of Emit, Start, Stop, Reload and Probe.
type Action interface{ action() }

type (
	// Emit asks to record an event. It comes before the Start that it leads to, and must
	// not delay it.
	Emit struct{ Note Note }
	// Start asks the caller to perform start number N, and to answer with Started or StartFailed. Fast marks an
	// immediate restart, whose exec no check may delay. Clean asks to delete the scratch files of a copy that keeps
	// failing.
	Start struct {
		N     int
		Fast  bool
		Clean bool
	}
	// Stop asks the caller to stop the running copy by Rule, and to answer with StopEnded.
	Stop struct{ Rule StopRule }
	// Reload asks the caller to replace the secrets of the running copy, to send it SIGHUP if Signal is set, and to
	// answer with Reloaded.
	Reload struct{ Signal bool }
	// Probe asks the caller to run check number Check once, and to answer with Probed.
	Probe struct{ Check int }
)

func (Emit) action()   {}
func (Start) action()  {}
func (Stop) action()   {}
func (Reload) action() {}
func (Probe) action()  {}

// NoteKind names an event in the life of a copy.
type NoteKind string

// The events of a copy, named as on the wire.
const (
	NoteStarted    NoteKind = "started"
	NoteReady      NoteKind = "ready"
	NoteUnhealthy  NoteKind = "unhealthy"
	NoteExited     NoteKind = "exited"
	NoteFenced     NoteKind = "fenced"
	NoteRestarted  NoteKind = "restarted"
	NoteStopped    NoteKind = "stopped"
	NoteNeedsHuman NoteKind = "needs_human"
	NoteReloaded   NoteKind = "reloaded"
	NoteSelected   NoteKind = "selected"
	NoteDeselected NoteKind = "deselected"

	NoteAfterTimeout NoteKind = "after_timeout" // recorded by the caller, which does the waiting
	NoteFilesKept    NoteKind = "files_kept"    // also recorded by the caller
)

// Note is an event in the life of a copy. Its Kind decides which fields are set.
type Note struct {
	Kind     NoteKind
	Cause    NoteKind      // the last event of that kind led to this one; empty: none did
	Instance Instance      // started, ready, restarted: the new instance; else the last one
	Exit     Exit          // exited, fenced, stopped
	After    time.Duration // ready: since the start; restarted: since the end before it
	By       string        // restarted: "agent", "pid1" or "keeper"
	Why      string        // unhealthy, stopped, needs_human, deselected
	Check    string        // unhealthy: which check
	Count    int           // unhealthy: failures in a row; needs_human: restarts within the window

	Signalled bool   // reloaded
	Port      string // selected, deselected
}

func (o *Output) emit(n Note) { o.Actions = append(o.Actions, Emit{Note: n}) }
