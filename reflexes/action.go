package reflexes

import (
	"fmt"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Class is the reach of an action, which decides the safeguards that apply.
type Class uint8

// The classes. ClassTell only notifies. ClassA is a local action and needs only this
// host's limits. ClassB is a mesh-wide action and needs all safeguards.
const (
	ClassTell Class = iota + 1
	ClassA
	ClassB
)

var classNames = [...]string{"", "tell", "A", "B"}

// String returns "tell", "A" or "B".
func (c Class) String() string { return classNames[min(int(c), len(classNames)-1)] }

// MarshalText implements encoding.TextMarshaler.
func (c Class) MarshalText() ([]byte, error) { return []byte(c.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (c *Class) UnmarshalText(b []byte) error {
	for i, n := range classNames {
		if n == string(b) {
			*c = Class(i)
			return nil
		}
	}
	return fmt.Errorf("class %.20q: want tell, A or B", b)
}

// operation holds the properties of one kind of action.
type operation struct {
	class Class
	rank  uint8 // how disruptive it is; on one target the lower rank goes first
	// against are operations that undo this one, or that it undoes.
	against []string
	onApp   bool // its target is an app, a copy or a unit
	onHost  bool // it acts on the whole host
	durable bool // its record has to be on disk before it starts
	// leased marks an action that needs a lease and lasts until the incident ends. Only a
	// free resource can be leased, so the action disrupts nothing and costs no token. If
	// several hosts want the lease, one gets it.
	leased bool
}

var operations = map[string]operation{
	"emit":       {class: ClassTell},
	"webhook":    {class: ClassTell, rank: 1},
	"cordon":     {class: ClassTell, rank: 1}, // it only states that the host is unfit; see Engine.Cordons
	"signal":     {class: ClassA, rank: 2, onApp: true},
	"throttle":   {class: ClassA, rank: 3, onApp: true},
	"run":        {class: ClassA, rank: 4, durable: true},
	"restart":    {class: ClassA, rank: 5, onApp: true, against: []string{"stop", "evict"}},
	"stop":       {class: ClassA, rank: 6, onApp: true, against: []string{"restart"}},
	"evict":      {class: ClassB, rank: 7, onApp: true, durable: true, against: []string{"restart"}},
	"claim":      {class: ClassB, rank: 8, onHost: true, durable: true, leased: true, against: []string{"drain_self"}},
	"drain_self": {class: ClassB, rank: 9, onHost: true, durable: true, against: []string{"claim"}},
}

// Rung is one step of a rule: at most one action that changes something, and the
// notifications that go with it.
type Rung struct {
	Tell []intent.Action
	Do   intent.Action // Op is "" if the step only notifies
	op   operation
	text string
	// revives is the result of Revives.
	revives bool
	// app is the app or copy to act on, if that is not the rule's own target.
	app string
	// unit is the unit that the action names itself, as in restart("unit:nginx.service").
	unit string
}

// Class returns the class of the step's action.
func (r *Rung) Class() Class { return r.op.class }

// Leased reports whether the step needs a lease. Its action then lasts until the
// incident ends or Engine.Lapsed is called.
func (r *Rung) Leased() bool { return r.op.leased }

// occupies reports whether the step needs its target exclusively. Notifications and
// leased actions do not.
func (r *Rung) occupies() bool { return r.op.class != ClassTell && !r.op.leased }

// String prints the step as users write it: restart("web").
func (r *Rung) String() string { return r.text }

// rungsOf groups the actions of a rule into steps. A notification joins the next action
// that changes something, or forms a last step of its own.
func rungsOf(list []intent.Action) []Rung {
	var out []Rung
	var tell []intent.Action
	for _, a := range list {
		op := operations[a.Op]
		if op.class == ClassTell {
			tell = append(tell, a)
			continue
		}
		out = append(out, Rung{Tell: tell, Do: a, op: op})
		tell = nil
	}
	if tell != nil {
		out = append(out, Rung{Tell: tell, op: operations["emit"]})
	}
	for i := range out {
		out[i].text = out[i].describe()
	}
	return out
}

func (r *Rung) describe() string {
	var words []string
	for _, a := range r.Tell {
		words = append(words, actionText(a))
	}
	if r.Do.Op != "" {
		words = append(words, actionText(r.Do))
	}
	return strings.Join(words, " + ")
}

func actionText(a intent.Action) string {
	s := a.Op + "("
	if a.Target != "" {
		s += `"` + a.Target + `"`
	}
	return s + ")"
}

// targetFor returns the target of the step's action when the rule fires for t.
func (r *Rung) targetFor(t Target) Target {
	switch {
	case r.op.onHost:
		return Host()
	case r.unit != "":
		return Target{ScopeUnit, r.unit}
	case !r.op.onApp || r.app == "":
		return t
	case strings.Contains(r.app, "/"):
		return Target{ScopeCopy, r.app}
	case t.app() == r.app:
		return t
	}
	return Target{ScopeApp, r.app}
}

// Times and counts that rules cannot configure.
const (
	settle         = 5 * time.Second  // how long after an action its side effects are ignored
	resetAfter     = time.Minute      // the stable period: this much observed health resets a back-off
	lookEvery      = time.Second      // how often a condition is evaluated during for and clear_for
	firstBackoff   = time.Second      // wait before the second action on a target, doubling …
	maxBackoff     = time.Minute      // … up to this
	unanswered     = 10 * time.Second // a firing that is not passed to Permit in this time fires again
	exhaustedEvery = time.Minute      // how often Exhausted is repeated
	offEvery       = 10 * time.Minute // how often Off is repeated
	refusalEvery   = time.Minute      // how often the same refusal is repeated
	noEffect       = 2                // actions of one step without improvement, before the next step or off
	manyTries      = 5                // exits of a copy in a row after which a person is called
	doubtFor       = time.Minute      // how long self-doubt lasts
	gapDoubt       = 2 * time.Second  // a longer pause of the host causes self-doubt
	listen         = 2 * time.Second  // how long a mesh-wide action waits to hear whether other hosts want the same
	announceEvery  = 10 * time.Second // how often pending actions are announced to other hosts
	maxDepth       = 2                // actions in a chain of causes
	maxLimit       = 1000             // actions that a limit may allow
)

// The limit of a host for the disruptive actions of all rules, and the default limits of a rule.
var (
	hostLimit    = Limit{N: 20, Per: 10 * time.Minute}
	defaultLimit = Limit{N: 5, Per: 10 * time.Minute}
	notifyLimit  = Limit{N: 30, Per: time.Minute}
)
