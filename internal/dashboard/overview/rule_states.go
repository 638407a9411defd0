package overview

import (
	"cmp"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// RuleStates is the present state of one rule on all hosts.
type RuleStates struct {
	Text    string        `json:"text"`    // such as "It is blocked on h3. It watches on h1 and h2."
	Targets []TargetState `json:"targets"` // the most urgent first
}

// TargetState is the state of a rule for one target on one host.
type TargetState struct {
	Host   string         `json:"host"`
	Target string         `json:"target,omitempty"` // empty for the host itself
	State  RuleActivity   `json:"state"`
	Level  troubles.Level `json:"level"`
	Why    string         `json:"why,omitempty"`
	Values string         `json:"values,omitempty"`
}

// RuleActivity is what a rule does about a target.
type RuleActivity string

// The activities, as they stand before "on HOST".
const (
	RuleIsBlocked    RuleActivity = "is blocked"
	RuleCannotWork   RuleActivity = "cannot work"   // the host lacks the target, or cannot compile the rule or take its action
	RuleCannotDecide RuleActivity = "cannot decide" // the value of the condition is not known
	RuleActs         RuleActivity = "acts"          // an action is under way, or has ended and its effect is not known yet
	RuleHolds        RuleActivity = "holds"         // the condition holds, but not for long enough, or the rule only observes
	RuleWatches      RuleActivity = "watches"       // the condition does not hold
)

// ruleActivities has the most urgent activity first.
var ruleActivities = []RuleActivity{RuleIsBlocked, RuleCannotWork, RuleCannotDecide, RuleActs, RuleHolds, RuleWatches}

// truthUnknown is the api.ReflexTarget.Truth of a condition that is neither true nor false.
const truthUnknown = "unknown"

// DescribeRuleStates puts the answers of the hosts about one rule into words.
func DescribeRuleStates(rule string, answer api.ReflexesOfHosts) RuleStates {
	out := RuleStates{Targets: []TargetState{}}
	_, app := admit.SplitRule(rule)
	for _, h := range answer.Hosts {
		for _, r := range h.Reflexes {
			if r.App != app { // a name without an app also selects the rules of apps
				continue
			}
			if r.Error != "" && len(r.Targets) == 0 {
				out.Targets = append(out.Targets, TargetState{Host: h.Host, State: RuleCannotWork, Level: troubles.Warning, Why: r.Error})
			}
			for _, t := range r.Targets {
				out.Targets = append(out.Targets, newTargetState(h.Host, r, t))
			}
		}
	}

	slices.SortStableFunc(out.Targets, func(a, b TargetState) int {
		return cmp.Or(slices.Index(ruleActivities, a.State)-slices.Index(ruleActivities, b.State), phrase.CompareNames(a.Host, b.Host))
	})
	for _, activity := range ruleActivities {
		var hosts []string
		for _, t := range out.Targets {
			if t.State == activity {
				hosts = append(hosts, t.Host)
			}
		}
		if len(hosts) > 0 {
			out.Text = phrase.JoinSentences(out.Text, "It "+string(activity)+" on "+phrase.List(slices.Compact(hosts))+".")
		}
	}
	if out.Text == "" {
		out.Text = "No host that answers has anything for it to watch."
	}
	if len(answer.Missing) > 0 {
		out.Text += " " + phrase.FormatHostList(answer.Missing) + " gave no answer."
	}
	return out
}

func newTargetState(host string, r api.LocalReflex, t api.ReflexTarget) TargetState {
	s := TargetState{Host: host, State: RuleIsBlocked, Level: troubles.Warning, Why: t.Why}
	if !isWholeHost(t.Target) {
		s.Target = t.Target
	}
	is := func(state reflexes.State) bool { return t.State == state.String() }
	switch {
	case r.Error != "":
		s.State, s.Why = RuleCannotWork, r.Error
	case t.Truth == truthUnknown && (is(reflexes.StateInactive) || is(reflexes.StatePending)):
		s.State, s.Why = RuleCannotDecide, cmp.Or(s.Why, "the value of its condition is not known")
	case is(reflexes.StateInactive):
		s.State, s.Level = RuleWatches, troubles.Well
	case is(reflexes.StatePending):
		s.State, s.Level, s.Why = RuleHolds, troubles.Notice, cmp.Or(s.Why, "not yet for long enough")
	case r.Mode == intent.ModeObserve:
		s.State, s.Level = RuleHolds, troubles.Notice
	case is(reflexes.StateCooling):
		s.State, s.Level, s.Why = RuleActs, troubles.Notice, cmp.Or(s.Why, "it has acted, and waits for the condition to end")
	case is(reflexes.StateActing), is(reflexes.StateFiring) && s.Why == "":
		s.State, s.Level = RuleActs, troubles.Notice
	}

	var values []string
	for _, fact := range t.Facts {
		values = append(values, describeFact(fact))
	}
	s.Values = strings.Join(append(values, t.Holds...), ", ")
	return s
}

func isWholeHost(target string) bool { return target == "" || target == reflexes.Host().String() }

func describeFact(f api.ReflexFact) string {
	if !f.Value.Known() {
		return f.Var + " is not known"
	}
	if id, ok := reflexes.Lookup(f.Var); ok && id.Info().Unit == "bytes" && f.Value.AsInt() > 0 {
		return f.Var + " = " + bytesize.Binary(f.Value.AsInt())
	}
	return f.Var + " = " + f.Value.String()
}
