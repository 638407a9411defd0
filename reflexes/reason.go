package reflexes

import "fmt"

// Reason is why something was not done, or is not decided.
type Reason uint8

// The reasons. Each has a text for people.
const (
	ReasonNone        Reason = iota
	ReasonRequested          // a user requested the change
	ReasonDeploying          // a deploy did it, or is going on
	ReasonOwnAct             // this rule itself did it, perhaps by way of others
	ReasonDepth              // the chain of causes already has two actions
	ReasonMuted              // maintenance
	ReasonSettling           // an action has just been taken on the target
	ReasonCooldown           // the rule's cooldown
	ReasonBackoff            // the target's back-off
	ReasonLimit              // the rule's limit
	ReasonHostLimit          // the host's limit
	ReasonBusy               // another action on the target is under way
	ReasonPriority           // another rule acts on the target
	ReasonNoEffect           // actions brought no improvement
	ReasonFrozen             // the mesh, or the app, is frozen
	ReasonDoubt              // self-doubt after a pause of this host
	ReasonCorrelated         // the same rule fires on many hosts, and its action has not helped
	ReasonGate               // too many hosts look unhealthy
	ReasonDeadMan            // no leader can be asked for a permit
	ReasonTokens             // the leader has denied the permit
	ReasonDisruption         // too few copies would be left
	ReasonLease              // the lease for it is not held
	ReasonUnknown            // a variable of the condition is not known
	ReasonOver               // the condition no longer holds
	ReasonGone               // the rule or its target is gone or has changed
	ReasonIncapable          // this host cannot do it
	ReasonMeaningless        // the condition cannot be evaluated for the current values
	ReasonObserve            // the rule only observes
	ReasonAsking             // a leader is being asked
	ReasonNeedless           // there is nothing to do
	ReasonListening          // other hosts may be about to say that they want the same
	ReasonStaged             // the rule is new, or was changed, and not in force on this host
	ReasonNotDone            // it was permitted, but blocked afterwards
	ReasonTurn               // the same rule fires on many hosts, and others act first
	ReasonAbsent             // the app of the action has no copy on this host
)

var reasonTexts = [...]string{
	ReasonNone:        "",
	ReasonRequested:   "it was asked for",
	ReasonDeploying:   "a deploy is at work",
	ReasonOwnAct:      "the rule's own action caused it",
	ReasonDepth:       "two acts already stand in the chain of causes",
	ReasonMuted:       "muted for maintenance",
	ReasonSettling:    "the target settles after an action",
	ReasonCooldown:    "the rule cools down",
	ReasonBackoff:     "the target's back-off",
	ReasonLimit:       "the rule's limit is used up",
	ReasonHostLimit:   "the host's limit is used up",
	ReasonBusy:        "an action on the target is under way",
	ReasonPriority:    "another rule acts on the target",
	ReasonNoEffect:    "its actions brought no improvement; a person has to look",
	ReasonFrozen:      "frozen",
	ReasonDoubt:       "this host did not run for a while and mistrusts itself",
	ReasonCorrelated:  "the same rule fires on other hosts: a common cause",
	ReasonGate:        "too many hosts look unhealthy",
	ReasonDeadMan:     "no leader has permitted it",
	ReasonTokens:      "no token of the mesh's budget is held",
	ReasonDisruption:  "too few ready copies would be left",
	ReasonLease:       "the lease for it is not held",
	ReasonUnknown:     "a variable is not known",
	ReasonOver:        "the condition no longer holds",
	ReasonGone:        "the rule or its target is gone or has changed",
	ReasonIncapable:   "this host cannot do it",
	ReasonMeaningless: "the condition has no meaning for the values there are",
	ReasonObserve:     "the rule only observes",
	ReasonAsking:      "a leader is being asked",
	ReasonListening:   "listening whether other hosts want the same",
	ReasonStaged:      "not yet in force on this host",
	ReasonNeedless:    "the action is already done or under way",
	ReasonNotDone:     "it could not be done",
	ReasonTurn:        "the same rule fires on other hosts, which act first",
	ReasonAbsent:      "this host has nothing to act on",
}

// String returns the reason for people.
func (r Reason) String() string {
	if int(r) < len(reasonTexts) {
		return reasonTexts[r]
	}
	return fmt.Sprintf("reason %d", uint8(r))
}

// OutcomeKind classifies an Outcome.
type OutcomeKind uint8

// The kinds of outcome. The first four become events of the same name. Undecided,
// Exhausted and Off become suppressed events; see also NeedsHuman.
const (
	Fired      OutcomeKind = iota + 1 // an action has begun
	Observed                          // a rule that only observes would have acted
	Suppressed                        // it wants to act and may not, for Reason
	Cleared                           // the incident has ended
	Undecided                         // the condition has been Unknown for long
	Exhausted                         // it goes on, slowly; a person has to look
	Off                               // it has stopped acting on the target; a person has to look
	Finished                          // an action has ended
)

var outcomeNames = [...]string{"", "fired", "observed", "suppressed", "cleared", "undecided", "exhausted", "off", "finished"}

// String returns the kind as it stands in a story.
func (k OutcomeKind) String() string { return outcomeNames[min(int(k), len(outcomeNames)-1)] }

// Outcome is an event of a rule and a target. Its slices are valid until the next call
// of the engine.
type Outcome struct {
	Kind   OutcomeKind
	Reason Reason // why the action was blocked, or for Observed would have been
	Rule   string
	Target Target // the rule's target
	Action string // "restart(\"web\")"; "" if none is meant
	Act    ActID  // of Fired and Finished, and of Suppressed with ReasonNotDone
	At     Boot
	Sensed Boot   // of Fired: when the last fact that led to it was seen
	Held   Boot   // of Cleared: for how long it had held
	Retry  Boot   // of Suppressed: when it is tried again; 0 if that depends on others
	Since  int    // of Suppressed: refusals for Reason since the last was emitted
	Facts  []Fact // the facts that the rule read
	Var    VarID  // of Undecided: the unknown variable
	OK     bool   // of Finished
	Lost   bool   // of Finished: the result is unknown
	Detail string // of Finished: the error; of ReasonNotDone: the obstacle; of ReasonPriority: the other rule; of ReasonTokens: the leader's answer; of ReasonStaged: the stage
	Stage  uint64 // Staging.ID of the rule
	Chain  string // rules whose actions led to it and, last, Rule, with commas between
}

// NeedsHuman reports whether the outcome calls for a person.
func (o *Outcome) NeedsHuman() bool {
	return o.Kind == Exhausted || o.Kind == Off
}
