package reflexes

import "fmt"

// Reason says why an action was not taken, or why a condition cannot be decided.
type Reason uint8

// The reasons. reasonTexts has the text that users see for each.
const (
	ReasonNone        Reason = iota
	ReasonRequested          // a user requested the change
	ReasonDeploying          // a deploy caused the change, or is under way
	ReasonOwnAct             // this rule's own action caused the change, perhaps through other rules
	ReasonDepth              // the trigger came from two rules acting in a row, and a third may not follow
	ReasonMuted              // an operator has muted the rule or its target for maintenance
	ReasonSettling           // an action has just been taken on the target
	ReasonCooldown           // the rule's cooldown has not passed
	ReasonBackoff            // the target's back-off has not passed
	ReasonLimit              // the rule's rate limit is used up
	ReasonHostLimit          // the host's rate limit is used up
	ReasonBusy               // another action on the target is under way
	ReasonPriority           // another rule acts on the target
	ReasonNoEffect           // actions brought no improvement
	ReasonFrozen             // the mesh, or the app, is frozen
	ReasonDoubt              // this host was paused, and distrusts its view of the mesh
	ReasonCorrelated         // the same rule fires on many hosts, and its action has not helped
	ReasonGate               // too many hosts look unhealthy
	ReasonDeadMan            // no leader is reachable to approve the action
	ReasonTokens             // the leader refused the action, for example because of the mesh-wide rate limit
	ReasonDisruption         // too few copies would be left
	ReasonLease              // this host does not hold the lease that the action needs
	ReasonUnknown            // a variable of the condition is not known
	ReasonOver               // the condition no longer holds
	ReasonGone               // the action is stale: its rule or target was changed or removed after it was proposed
	ReasonIncapable          // this host cannot run the rule
	ReasonMeaningless        // the condition cannot be evaluated for the current values
	ReasonObserve            // the rule only observes
	ReasonAsking             // this host is still waiting for the leader's answer
	ReasonNeedless           // the action's goal is already met, or under way
	ReasonListening          // this host waits briefly to hear whether other hosts plan the same action
	ReasonStaged             // the rule is new or changed, and its staged rollout has not reached this host
	ReasonNotDone            // the action was permitted, but blocked afterwards
	ReasonTurn               // the same rule fires on many hosts, and others act first
	ReasonAbsent             // the app of the action has no copy on this host, or the host lacks its unit
	ReasonTurnMissed         // the incident ended while other hosts acted first
	ReasonUnsettled          // the rule's sense has had an event within the time of "for"
	ReasonPaced              // the rule's reactions run one at a time, and at most one a second
	ReasonLoop               // the rule's command keeps setting the rule off
	ReasonNotLeader          // the rule has once = true, and this host does not lead
	ReasonHandled            // the rule has once = true, and has acted on this incident
	ReasonReporting          // gossip calls the peer failed, but the leader has lately had its report
	ReasonMutedByRule        // another rule has the action mute(), and an incident on the unit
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
	ReasonTurnMissed:  "the condition ended before this host had its turn",
	ReasonUnsettled:   "the sense has not settled",
	ReasonPaced:       "the rule waits after its last run",
	ReasonLoop:        "its command keeps setting it off; a person has to look",
	ReasonNotLeader:   "only the leader acts",
	ReasonHandled:     "the rule has acted on this incident",
	ReasonReporting:   "the host may still be reporting to the leader",
	ReasonMutedByRule: "another rule mutes the unit",
}

// String returns the text that users see for the reason.
func (r Reason) String() string {
	if int(r) < len(reasonTexts) {
		return reasonTexts[r]
	}
	return fmt.Sprintf("reason %d", uint8(r))
}

// OutcomeKind classifies an Outcome.
type OutcomeKind uint8

// The kinds of outcome. Fired, Observed, Suppressed and Cleared each have an event type of their own. Undecided, Exhausted
// and Off do not: users see them as "suppressed" events. See also Outcome.NeedsHuman.
const (
	Fired      OutcomeKind = iota + 1 // an action has begun
	Observed                          // a rule that only observes would have acted
	Suppressed                        // the rule wants to act, but may not; see Outcome.Reason
	Cleared                           // the incident has ended
	Undecided                         // the condition could not be evaluated for a long time
	Exhausted                         // the rule has acted too often; it is now rate-limited, and needs an operator's attention
	Off                               // the rule has stopped acting on the target, and needs an operator's attention
	Finished                          // an action has ended
)

var outcomeNames = [...]string{"", "fired", "observed", "suppressed", "cleared", "undecided", "exhausted", "off", "finished"}

// String returns the kind as Replay prints it.
func (k OutcomeKind) String() string { return outcomeNames[min(int(k), len(outcomeNames)-1)] }

// Outcome is an event in the life of a rule for one target. Its slices are valid until the next call of the engine.
type Outcome struct {
	Kind   OutcomeKind
	Reason Reason // why the action was blocked; in a dry run, why it would have been blocked
	Rule   string
	Target Target   // the rule's target
	Action string   // the action as written, such as restart("web"); empty if there is none
	Act    ActionID // the action's ID; set for Fired, Finished, and Suppressed with ReasonNotDone
	At     Uptime
	Sensed Uptime    // when the triggering reading was taken; set if Kind is Fired
	Held   Uptime    // how long the rule was active; set if Kind is Cleared
	Retry  Uptime    // when a suppressed action is tried again; 0 if no time is known
	Since  int       // how many times the action has been refused since the previous report
	Facts  []Reading // the readings that the rule's condition used
	Var    VarID     // for Undecided: the unknown variable
	Sense  string    // for Undecided: the sense of Var, if the condition names one
	OK     bool      // for Finished, Exhausted and Off: the last action succeeded
	Lost   bool      // for Finished: the result is unknown
	// Detail is explanatory text. For a failed action it is the error message. For a blocked action it says what is in the
	// way, such as the name of a competing rule or the leader's answer.
	Detail string
	Stage  uint64 // identifies the staged rollout of the rule's version (Staging.ID)
	Chain  string // comma-separated rules that triggered one another, ending with the one reported here
}

// NeedsHuman reports whether the outcome needs an operator's attention.
func (o *Outcome) NeedsHuman() bool {
	return o.Kind == Exhausted || o.Kind == Off
}

// VarName returns the name of Var as the condition has it.
func (o *Outcome) VarName() string { return variableRef{o.Var, o.Sense}.String() }
