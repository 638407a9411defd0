package reflexes

import (
	"cmp"
	"slices"
	"time"
)

// Explanation is the state of a rule for a target, with the reasons for it.
type Explanation struct {
	Rule    string        `json:"rule"`
	Target  Target        `json:"target"`
	State   string        `json:"state"`
	For     time.Duration `json:"for"`               // time in that state
	Truth   string        `json:"truth"`             // of the condition: true, false, unknown
	Why     string        `json:"why,omitempty"`     // why it does not act, if it would
	Retry   time.Duration `json:"retry,omitempty"`   // until it is tried again
	Muted   time.Duration `json:"muted,omitempty"`   // remaining time of a maintenance mute
	Next    string        `json:"next"`              // the next action
	Rung    int           `json:"rung"`              // index of the current step
	Tries   int           `json:"tries"`             // actions of that step without improvement
	Backoff time.Duration `json:"backoff,omitempty"` // until the target may be acted on
	Streak  int           `json:"streak,omitempty"`  // actions on the target since it was last stable
	Left    int           `json:"left,omitempty"`    // actions left within the rule's limit
	Limit   string        `json:"limit,omitempty"`
	Facts   []Seen        `json:"facts"`
}

// Seen is a value that a rule reads.
type Seen struct {
	Var    VarID         `json:"var"`
	Target Target        `json:"target"`
	Value  Value         `json:"value"` // null if not known, or too old
	Age    time.Duration `json:"age"`   // since it was seen
}

// Explain returns the state of a rule for each target, or of all rules if rule is "".
func (e *Engine) Explain(now Boot, rule string) []Explanation {
	now = max(now, e.now)
	var out []Explanation
	for _, s := range e.rules.list {
		if s.why != "" && (rule == "" || rule == s.rule.Name) {
			out = append(out, Explanation{Rule: s.rule.Name, State: "disabled", Truth: "unknown", Why: s.why, Next: s.rule.Rungs[0].text})
		}
	}
	for _, in := range e.rules.instances {
		if rule == "" || rule == in.rule.Name {
			x := in.explain(now)
			if why, until := e.safeguards.mutes.find(e.now, in, in.target); why == ReasonMuted {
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

func (in *instance) explain(now Boot) Explanation {
	in.view.remember(now)
	x := Explanation{
		Rule: in.rule.Name, Target: in.target, State: in.state.String(), For: now - in.since, Truth: in.truth.String(),
		Next: in.rung().text, Rung: in.step, Tries: in.tries,
	}
	if in.wantsToAct() && in.refused != ReasonNone {
		x.Why, x.Retry = in.refused.String(), max(in.retry-now, 0)
		if in.refused == ReasonCorrelated {
			x.Why += " (" + in.lacks + ")"
		}
	}
	if in.state == StateOff {
		x.Why = ReasonNoEffect.String()
	}
	if why := in.staged(); why != "" {
		x.Why = cmp.Or(x.Why, ReasonStaged.String()+" ("+why+")")
	}
	if in.rule.Observe {
		x.Why = cmp.Or(x.Why, ReasonObserve.String())
	}
	if in.on != nil {
		x.Backoff, x.Streak = max(in.on.ready-now, 0), in.on.streak
	}
	if l := in.rule.limit; l.N > 0 {
		x.Left, x.Limit = in.shared.spent.left(l, now), l.String()
	}
	for _, f := range in.view.seen {
		x.Facts = append(x.Facts, Seen{f.Var, f.Target, f.Value, now - f.At})
	}
	return x
}

// Known returns the values of a variable by target, as `reflex vars` shows them.
func (e *Engine) Known(now Boot, id VarID) []Seen {
	now = max(now, e.now)
	var out []Seen
	for k, c := range e.cells {
		if k.id != id || !c.value.Known() {
			continue
		}
		v := c.value
		if c.window != nil {
			v = Int(c.window.count(now))
		}
		if c.expired(now) {
			v = Value{}
		}
		out = append(out, Seen{id, subjectOf(id, k.t), v, now - c.at})
	}
	slices.SortFunc(out, func(a, b Seen) int { return cmp.Compare(a.Target.Name, b.Target.Name) })
	return out
}
