package reflexes

import (
	"fmt"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
)

// Value is the value of a variable. It is flat, comparable and needs no allocation.
type Value = expr.Value

// Bool wraps b in a Value.
func Bool(b bool) Value { return expr.Bool(b) }

// Int wraps i in a Value.
func Int(i int64) Value { return expr.Int(i) }

// Float wraps f in a Value. NaN becomes the unknown value.
func Float(f float64) Value { return expr.Float(f) }

// Text wraps s in a Value. Senses should reuse a few existing strings, to avoid allocations.
func Text(s string) Value { return expr.String(s) }

// Uptime is an instant on the boot clock: the time since this host booted, including time spent in suspend. Reflexes
// never use the wall clock.
type Uptime = time.Duration

// Scope is the kind of object that a rule or variable is about, such as a host, a copy or a disk. A rule is evaluated
// separately for each object of that kind.
type Scope uint8

// The scopes. ScopeApp is all copies of an app on this host, ScopeCopy one of
// them.
const (
	ScopeHost Scope = iota + 1
	ScopeApp
	ScopeCopy
	ScopeLink
	ScopeDisk
	ScopeUnit
	ScopePeer
	ScopeSense
)

var scopeNames = [...]string{"", "host", "app", "copy", "link", "disk", "unit", "peer", "sense"}

// String returns the scope as it is written in a rule, such as "host" or "link".
func (s Scope) String() string {
	if int(s) < len(scopeNames) && s != 0 {
		return scopeNames[s]
	}
	return fmt.Sprintf("scope %d", uint8(s))
}

// Target is the object that a reading or an action is about, such as the host, a copy or a network link. It is comparable.
type Target struct {
	Scope Scope
	// Name is "" for the host, "web" for an app, "web/2" for a copy, "eth0" for a link, the
	// mount point of a disk, the name of a unit with its suffix, or the name of a peer or a
	// sense.
	Name string
}

// Host returns the target that stands for this host.
func Host() Target { return Target{Scope: ScopeHost} }

// CopyTarget returns the target for the copy with an id such as "web/2".
func CopyTarget(id string) Target { return Target{ScopeCopy, id} }

// String prints the target as "copy:web/2", or "host".
func (t Target) String() string {
	if t.Name == "" {
		return t.Scope.String()
	}
	return t.Scope.String() + ":" + t.Name
}

// ParseTarget parses the output of Target.String.
func ParseTarget(s string) (Target, error) {
	word, name, _ := strings.Cut(s, ":")
	for i, n := range scopeNames {
		if n == word && i != 0 && (name == "") == (Scope(i) == ScopeHost) {
			return Target{Scope(i), name}, nil
		}
	}
	return Target{}, fmt.Errorf("target %.60q: want host, or SCOPE:NAME as in copy:web/2 or link:eth0", s)
}

// MarshalText implements encoding.TextMarshaler.
func (t Target) MarshalText() ([]byte, error) { return []byte(t.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (t *Target) UnmarshalText(b []byte) (err error) {
	*t, err = ParseTarget(string(b))
	return err
}

// app returns the app of a copy or app target, and "" for other scopes.
func (t Target) app() string {
	switch t.Scope {
	case ScopeApp:
		return t.Name
	case ScopeCopy:
		app, _, _ := strings.Cut(t.Name, "/")
		return app
	}
	return ""
}

// CauseKind says who caused an observed change: a user, a rollout or a rule's action.
type CauseKind uint8

// The cause of a change decides which rules may react to it. Any rule may react if no cause is known. No rule reacts to a
// user's request or a rollout. A change caused by rules can trigger only other rules, and only up to maxChainDepth, which
// prevents feedback loops.
const (
	CauseNone      CauseKind = iota // no known cause
	CauseRequested                  // a user's stop, restart or drain
	CauseDeploy                     // a rollout, move or update by the mesh
	CauseAct                        // an action of a rule on this host; see Cause.Act
	CauseChain                      // a sequence of actions by rules on any host; see Cause.Chain
)

var causeNames = [...]string{"", "requested", "deploy", "act", "chain"}

// String returns the kind as it is written in a replay script (a story), and "" for CauseNone.
func (k CauseKind) String() string {
	if int(k) < len(causeNames) {
		return causeNames[k]
	}
	return fmt.Sprintf("cause %d", uint8(k))
}

// Cause says what brought about an observed change, such as the user's request that made a copy exit.
type Cause struct {
	Kind CauseKind
	Act  ActionID `json:",omitempty"` // the action that caused the change; set only if Kind is CauseAct
	// Chain lists the rules whose actions led to the change, in order and separated by commas. It is set only for
	// CauseChain.
	Chain string `json:",omitempty"`
}

// ActionID identifies an action of this host's engine. IDs keep rising across restarts of the agent and reboots, as long
// as the engine's state is kept.
type ActionID uint64

// Reading is one measured value of one variable of one target. It is idempotent: a sense may safely send the same reading
// again, even after a restart.
//
// Events, such as exits, are reported as a running total (see Var.Edge). So no event is lost if readings are dropped or
// merged: a rise by three means three events. A falling total means that the counter was reset. Details of the latest event,
// such as its exit code, are separate readings (see Var.With). They must come directly before the total, with the same
// timestamp.
type Reading struct {
	Var    VarID
	Target Target
	Value  Value  // the zero Value makes the variable unknown at once
	At     Uptime // when the value was observed, not when it was delivered
	Cause  Cause
}

// String formats the reading as it is written in a replay script: "copy:web/2 exit.count = 3".
func (r Reading) String() string {
	s := fmt.Sprintf("%s %s = %s", r.Target, r.Var, r.Value)
	switch r.Cause.Kind {
	case CauseNone:
		return s
	case CauseAct:
		return fmt.Sprintf("%s by act %d", s, r.Cause.Act)
	case CauseChain:
		return s + " by chain " + r.Cause.Chain
	}
	return s + " by " + r.Cause.Kind.String()
}

// Exit describes how a copy's process ended.
type Exit struct {
	Copy   string // id of the copy, such as "web/2"
	Count  int64  // exits of this copy so far, including this one
	Code   int64  // exit code; -1 if a signal ended the process
	Signal string // the signal that ended the process, such as "SIGKILL"; "" if none did
	Unseen bool   // the exit status is unknown, so Code and Signal are meaningless
	Ran    time.Duration
	OOM    bool // the OOM killer ended the process
	At     Uptime
	Cause  Cause
}

// AppendReadings converts the exit to readings and appends them to dst. The exit counter comes last, as the engine requires.
func (e Exit) AppendReadings(dst []Reading) []Reading {
	t := CopyTarget(e.Copy)
	code, signal := Int(e.Code), Text(e.Signal)
	if e.Unseen {
		code, signal = Value{}, Value{}
	}
	return append(dst,
		Reading{AppRunning, t, Bool(false), e.At, e.Cause},
		Reading{ExitCode, t, code, e.At, e.Cause},
		Reading{ExitSignal, t, signal, e.At, e.Cause},
		Reading{ExitRan, t, Float(e.Ran.Seconds()), e.At, e.Cause},
		Reading{ExitOOM, t, Bool(e.OOM), e.At, e.Cause},
		Reading{ExitCount, t, Int(e.Count), e.At, e.Cause},
	)
}

// Labels encodes a host's labels as a value for the variable HostLabels.
func Labels(labels map[string]string) Value { return Text(expr.JoinLabels(labels)) }
