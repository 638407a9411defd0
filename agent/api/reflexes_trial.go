package api

import "github.com/ganglion-mesh/ganglion/intent"

// TrialRequest is the body of POST /v1/reflexes/try. The senses replace the declared ones of the same names.
type TrialRequest struct {
	Rules  []TrialRule    `json:"rules"`
	Senses []intent.Sense `json:"senses,omitempty"`
}

// TrialRule is a reflex to try.
type TrialRule struct {
	App    string        `json:"app,omitempty"` // the app that declares the reflex; empty for a top-level reflex
	Reflex intent.Reflex `json:"reflex"`
}

// Trial is the answer to a TrialRequest.
type Trial struct {
	Hosts   []HostTrial `json:"hosts"`
	Missing []string    `json:"missing,omitempty"` // the hosts that gave no answer
}

// HostTrial says what rules would do on one host.
type HostTrial struct {
	Host  string      `json:"host"`
	Rules []RuleTrial `json:"rules"` // without the rules of apps that have no copy on the host
}

// RuleTrial says what one rule would do on one host.
type RuleTrial struct {
	Rule    string        `json:"rule"`             // as RuleName returns it
	Unable  string        `json:"unable,omitempty"` // why the host cannot take the rule's actions, such as a missing consent
	Targets []TargetTrial `json:"targets"`
}

// TargetTrial says what a rule would do about one target.
type TargetTrial struct {
	Target  string       `json:"target"`
	Verdict TrialVerdict `json:"verdict"`
	Why     string       `json:"why,omitempty"` // what the host lacks, or why it would not act on this target
	Action  string       `json:"action"`        // the rule's first step
	Facts   []ReflexFact `json:"facts"`
}

// TrialVerdict is what a rule would do.
type TrialVerdict string

// The verdicts. With the last five, the condition holds.
const (
	VerdictNoTarget    TrialVerdict = "no-target"    // the host lacks the unit, or the app of the action
	VerdictAwaitsEvent TrialVerdict = "awaits-event" // the rule fires on single events, and the next one can make its condition hold
	VerdictUnknown     TrialVerdict = "unknown"      // a value of the condition is not known
	VerdictWell        TrialVerdict = "well"         // the condition does not hold
	VerdictObserves    TrialVerdict = "observes"     // the rule is in observe mode
	VerdictUnable      TrialVerdict = "unable"       // the rule would only notify; see RuleTrial.Unable
	VerdictFrozen      TrialVerdict = "frozen"       // a freeze holds the action back
	VerdictNotHere     TrialVerdict = "not-here"     // the rule has once = true, and the leader acts or has acted
	VerdictActs        TrialVerdict = "acts"         // the rule would act, once the condition has held for its "for"
)
