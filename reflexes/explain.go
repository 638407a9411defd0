package reflexes

import (
	"cmp"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
)

// Explanation is the state of a rule for a target, with the reasons for it.
type Explanation struct {
	Rule    string        `json:"rule"`
	Target  Target        `json:"target"`
	State   string        `json:"state"`
	For     time.Duration `json:"for"`               // the time spent in State
	Truth   string        `json:"truth"`             // the value of the condition: true, false or unknown
	Why     string        `json:"why,omitempty"`     // why the rule does not act, if it wants to
	Retry   time.Duration `json:"retry,omitempty"`   // the time until the action is tried again
	Muted   time.Duration `json:"muted,omitempty"`   // remaining time of a maintenance mute
	Next    string        `json:"next"`              // the next action
	Rung    int           `json:"rung"`              // index of the current step in the rule's escalation
	Tries   int           `json:"tries"`             // how often the current action has been tried without improvement
	Backoff time.Duration `json:"backoff,omitempty"` // the time until the target may be acted on
	Streak  int           `json:"streak,omitempty"`  // actions on the target since it was last stable
	Left    int           `json:"left,omitempty"`    // actions left within the rule's limit
	Limit   string        `json:"limit,omitempty"`
	Facts   []Seen        `json:"facts"`
	// NoTarget is set if the host lacks the rule's unit, and Unable if the rule may not act there. Why has the details.
	NoTarget bool `json:"no_target,omitempty"`
	Unable   bool `json:"unable,omitempty"`
}

// Seen is a value that a rule reads.
type Seen struct {
	Var    VarID         `json:"var"`
	Target Target        `json:"target"`
	Value  Value         `json:"value"` // null if unknown or expired
	Age    time.Duration `json:"age"`   // the time since the value was observed
}

// Explain returns the state of a rule for each target, or of all rules if rule is "".
func (e *Engine) Explain(now Uptime, rule string) []Explanation {
	now = max(now, e.now)
	var out []Explanation
	for _, s := range e.rules.list {
		if s.disabledReason != "" && (rule == "" || rule == s.rule.Name) {
			out = append(out, Explanation{Rule: s.rule.Name, State: "disabled", Truth: "unknown", Why: s.disabledReason, Next: s.rule.Rungs[0].text})
		}
	}

	for _, inst := range e.rules.instances {
		if rule == "" || rule == inst.rule.Name {
			x := inst.explain(now)
			if why, until := e.safeguards.mutes.findActiveMute(e.now, inst, inst.target); why == ReasonMuted {
				x.Muted = until - now
			}
			out = append(out, x)
		}
	}

	slices.SortFunc(out, func(a, b Explanation) int {
		return cmp.Or(cmp.Compare(a.Rule, b.Rule), cmp.Compare(a.Target.Scope, b.Target.Scope), cmp.Compare(a.Target.Name, b.Target.Name))
	})
	return out
}

func (inst *ruleInstance) explain(now Uptime) Explanation {
	inst.input.captureReadings(now)
	x := Explanation{
		Rule: inst.rule.Name, Target: inst.target, State: inst.state.String(), For: now - inst.stateSince, Truth: inst.truth.String(),
		Next: inst.currentStep().text, Rung: inst.step, Tries: inst.tries,
	}

	if inst.wantsToAct() && inst.refusal != ReasonNone {
		x.Why, x.Retry = inst.refusal.String(), max(inst.retryAt-now, 0)
		if inst.refusal == ReasonCorrelated {
			x.Why += " (" + inst.refusalDetail + ")"
		}
	}
	if inst.state == StateOff {
		x.Why = inst.reasonForOff().String()
	}
	if inst.rule.countsChecks() && !inst.isActive() {
		inst.explainChecks(now, &x)
	}
	if x.NoTarget = inst.input.lacksTarget() == expr.True; x.NoTarget {
		x.Why = inst.input.describeLack()
	}
	x.Why, x.Unable = cmp.Or(x.Why, inst.failure, inst.rule.cannotAct), inst.rule.cannotAct != ""
	if why := inst.reasonNotYetInForce(); why != "" {
		x.Why = cmp.Or(x.Why, ReasonStaged.String()+" ("+why+")")
	}
	if inst.rule.Observe {
		x.Why = cmp.Or(x.Why, ReasonObserve.String())
	}

	if inst.actionTarget != nil {
		x.Backoff, x.Streak = max(inst.actionTarget.nextAllowed-now, 0), inst.actionTarget.streak
	}
	if l := inst.rule.Limit(); l.N > 0 {
		x.Left, x.Limit = inst.shared.spent.remaining(l, now), l.String()
	}
	for _, f := range inst.input.readings {
		x.Facts = append(x.Facts, Seen{f.Var, f.Target, f.Value, now - f.At})
	}
	x.Facts = append(x.Facts, inst.input.senseFacts(now)...)
	return x
}

// VariableValues returns the values of a variable by target, as `reflex vars` shows them.
func (e *Engine) VariableValues(now Uptime, id VarID) []Seen {
	now = max(now, e.now)
	var out []Seen
	for k, c := range e.variables {
		if k.id != id || !c.value.Known() {
			continue
		}
		v := c.value
		if c.window != nil {
			v = Int(c.window.count(now))
		}
		if c.isExpired(now) {
			v = Value{}
		}
		out = append(out, Seen{id, stripLogPattern(id, k.target), v, now - c.observedAt})
	}
	slices.SortFunc(out, func(a, b Seen) int { return cmp.Compare(a.Target.Name, b.Target.Name) })
	return out
}
