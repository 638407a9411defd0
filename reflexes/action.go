package reflexes

import (
	"fmt"
	"time"
)

// ActionClass says how far an action's effects reach, and so which safeguards apply to it.
type ActionClass uint8

// The classes. ClassTell only notifies. ClassA is a local action and needs only this
// host's limits. ClassB is a mesh-wide action and needs all safeguards.
const (
	ClassTell ActionClass = iota + 1
	ClassA
	ClassB
)

var classNames = [...]string{"", "tell", "A", "B"}

// String returns "tell" for a notification, "A" for a local action, and "B" for a mesh-wide action.
func (c ActionClass) String() string { return classNames[min(int(c), len(classNames)-1)] }

// MarshalText implements encoding.TextMarshaler.
func (c ActionClass) MarshalText() ([]byte, error) { return []byte(c.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (c *ActionClass) UnmarshalText(b []byte) error {
	for i, n := range classNames {
		if n == string(b) {
			*c = ActionClass(i)
			return nil
		}
	}
	return fmt.Errorf("class %.20q: want tell, A or B", b)
}

// actionProperties holds the properties of one kind of action.
type actionProperties struct {
	class ActionClass
	rank  uint8 // how disruptive the action is; on one target the lower rank goes first
	// conflictsWith lists the operations that undo this one, or that this one undoes.
	conflictsWith []string
	onApp         bool // the action's target is an app, a copy or a systemd unit
	onHost        bool // the action affects the whole host
	durable       bool // the action's journal record must be on disk before the action starts
	// leased marks an action that holds a resource under a lease, such as claiming an IP address. It lasts until the rule's
	// condition clears. If several hosts want the lease, only one gets it. Taking an unused resource disrupts nothing, so it
	// does not count against the mesh's limit on actions.
	leased bool
}

var operations = map[string]actionProperties{
	"emit":       {class: ClassTell},
	"webhook":    {class: ClassTell, rank: 1},
	"cordon":     {class: ClassTell, rank: 1}, // disrupts nothing itself, since it only marks the host as unfit; see Engine.CordoningRules
	"mute":       {class: ClassTell, rank: 1}, // only holds other rules back; see mute_action.go
	"signal":     {class: ClassA, rank: 2, onApp: true},
	"throttle":   {class: ClassA, rank: 3, onApp: true},
	"run":        {class: ClassA, rank: 4, durable: true},
	"restart":    {class: ClassA, rank: 5, onApp: true, conflictsWith: []string{"stop", "evict"}},
	"stop":       {class: ClassA, rank: 6, onApp: true, conflictsWith: []string{"restart"}},
	"evict":      {class: ClassB, rank: 7, onApp: true, durable: true, conflictsWith: []string{"restart"}},
	"claim":      {class: ClassB, rank: 8, onHost: true, durable: true, leased: true, conflictsWith: []string{"drain_self"}},
	"drain_self": {class: ClassB, rank: 9, onHost: true, durable: true, conflictsWith: []string{"claim"}},
}

// Times and counts that rules cannot configure.
const (
	settleTime              = 5 * time.Second  // how long after an action its side effects are ignored
	stablePeriod            = time.Minute      // how long a target must stay healthy before its back-off is reset
	evaluateInterval        = time.Second      // how often a condition is re-evaluated while its "for" or "clear_for" time runs
	defaultCooldown         = time.Minute      // the least time between two actions of a level-triggered rule on one target
	firstBackoff            = time.Second      // the wait before the second action on a target; it doubles with each action
	maxBackoff              = time.Minute      // the longest wait between two actions on a target
	proposalTimeout         = 10 * time.Second // a proposed action that does not reach Engine.Permit in this time is proposed again
	exhaustedRepeatInterval = time.Minute      // time between two alerts that a rule has acted too often (Exhausted)
	offRepeatInterval       = 10 * time.Minute // time between two alerts that a rule has given up (Off)
	refusalRepeatInterval   = time.Minute      // minimum time between two reports that an action is refused for the same reason
	defaultTries            = 2                // after this many ineffective tries of a step, the rule escalates or turns off
	crashLoopThreshold      = 5                // exits of a copy in a row after which an operator is alerted
	peerDistrustDuration    = time.Minute      // how long a host distrusts its view of other hosts after its own process has stalled
	pauseThreshold          = 2 * time.Second  // a host that was paused for longer than this distrusts its view of other hosts
	announcementWait        = 2 * time.Second  // how long a mesh-wide action waits to hear whether other hosts want the same
	announceInterval        = 10 * time.Second // how often pending actions are announced to other hosts
	maxChainDepth           = 2                // maximum length of a chain of actions in which each triggers the next
	maxLimit                = 1000             // the most actions that a rule's limit may allow
)

// Rate limits: one per host for the disruptive actions of all rules together, and the defaults for a single rule.
var (
	hostLimit    = RateLimit{N: 20, Per: 10 * time.Minute}
	defaultLimit = RateLimit{N: 5, Per: 10 * time.Minute}
	repairLimit  = RateLimit{N: 6, Per: time.Hour}
	notifyLimit  = RateLimit{N: 30, Per: time.Minute}
)
